package image

import (
	"context"
	"sync"
)

// keyedMutex is a set of cancellable locks, by key. containerd's client locks a key for each blob and snapshot that it unpacks.
type keyedMutex struct {
	mu    sync.Mutex
	byKey map[string]*keyLock
}

type keyLock struct {
	users int           // goroutines that hold the lock or wait for it
	free  chan struct{} // holds a value while the key is unlocked
}

// Lock locks a key, or returns ctx's error.
func (l *keyedMutex) Lock(ctx context.Context, key string) error {
	l.mu.Lock()
	k := l.byKey[key]
	if k == nil {
		k = &keyLock{free: make(chan struct{}, 1)}
		k.free <- struct{}{}
		if l.byKey == nil {
			l.byKey = map[string]*keyLock{}
		}
		l.byKey[key] = k
	}
	k.users++
	l.mu.Unlock()
	select {
	case <-k.free:
		return nil
	case <-ctx.Done():
		l.dropUser(key)
		return ctx.Err()
	}
}

// Unlock unlocks a key.
func (l *keyedMutex) Unlock(key string) { l.dropUser(key).free <- struct{}{} }

func (l *keyedMutex) dropUser(key string) *keyLock {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.byKey[key]
	k.users--
	if k.users == 0 {
		delete(l.byKey, key)
	}
	return k
}
