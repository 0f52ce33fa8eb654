package image

import (
	"context"
	"sync"
)

// keyedMutex keep two goroutines from working on the same thing, which a key names. containerd's client takes one for each part of an image and for each
// snapshot that it unpacks.
type keyedMutex struct {
	mu    sync.Mutex
	byKey map[string]*keyLock
}

type keyLock struct {
	users int           // that have it or wait for it
	free  chan struct{} // holds a value while nobody has it
}

// Lock waits until nobody else has the key, or returns ctx's error.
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

// Unlock lets the next one have the key.
func (l *keyedMutex) Unlock(key string) { l.dropUser(key).free <- struct{}{} }

func (l *keyedMutex) dropUser(key string) *keyLock {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.byKey[key]
	if k.users--; k.users == 0 {
		delete(l.byKey, key)
	}
	return k
}
