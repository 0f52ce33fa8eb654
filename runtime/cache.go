package runtime

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// containerCache holds the container state that containerd does not store, by container key.
type containerCache struct {
	mu    sync.Mutex
	byKey map[string]cachedContainer
}

type cachedContainer struct {
	id, podUID       string
	startedAt        time.Time // zero if not started yet, or started by a previous agent
	oomKilled        bool
	oomBaseline      int  // the value of cgroup.Host.OOMKills up to which kills are not reported
	hasLogWriter     bool // a picket-logger writes its output
	writerLost       bool // its picket-logger died
	isReaper         bool // it holds a shared process namespace and is not one of the pod's containers
	customRuntime    bool // only its runtime may start it: see shim.CanRelease
	shimUnresponsive bool // its shim did not respond when the agent listed it, so hasLogWriter is unknown
}

// get returns the entry of a container. For an unknown container only the ID is set.
func (k *containerCache) get(key string) cachedContainer {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c, ok := k.byKey[key]; ok {
		return c
	}
	return cachedContainer{id: key}
}

// add adds a container, or updates the identity and shim state of an existing entry.
func (k *containerCache) add(key string, entry cachedContainer) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c := k.byKey[key]
	c.id, c.podUID, c.hasLogWriter, c.shimUnresponsive = entry.id, entry.podUID, c.hasLogWriter || entry.hasLogWriter, entry.shimUnresponsive
	c.customRuntime = c.customRuntime || entry.customRuntime
	k.byKey[key] = c
}

func (k *containerCache) addReaper(key, podUID string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.byKey[key] = cachedContainer{id: key, podUID: podUID, isReaper: true}
}

func (k *containerCache) reaperPodUIDs() (podUIDs []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, c := range k.byKey {
		if c.isReaper {
			podUIDs = append(podUIDs, c.podUID)
		}
	}
	return podUIDs
}

// update modifies the entry of a container, unless it was removed.
func (k *containerCache) update(key string, change func(*cachedContainer)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c, ok := k.byKey[key]; ok {
		change(&c)
		k.byKey[key] = c
	}
}

func (k *containerCache) setStartedAt(key string, at time.Time) {
	k.update(key, func(c *cachedContainer) {
		if c.startedAt.IsZero() {
			c.startedAt = at
		}
	})
}

// setOOMBaseline sets oomBaseline for a container or, if pod is true, for all containers of its pod.
func (k *containerCache) setOOMBaseline(key string, kills int, pod bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for other, c := range k.byKey {
		if other == key || (pod && c.podUID == k.byKey[key].podUID) {
			c.oomBaseline = kills
			k.byKey[other] = c
		}
	}
}

func (k *containerCache) keys() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Collect(maps.Keys(k.byKey))
}

func (k *containerCache) remove(key string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.byKey, key)
}
