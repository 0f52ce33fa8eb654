package cache

import (
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/runtime/schema"
)

// Supply provides the recipes of a resource, which the cache holds only while clients read them. It must be safe for concurrent use. The
// cache calls it without holding its lock.
type Supply interface {
	// Fill adds all recipes to the cache (Cache.Add). Until Cache.Release succeeds, the Supply keeps them up to date.
	Fill()
	// Find adds the recipe of one object, if it exists. It may add other recipes too.
	Find(namespace, name string)
}

// supplyState is the state of a resource with a Supply.
type supplyState struct {
	supply     Supply // nil: everything is in the cache
	fillMu     sync.Mutex
	complete   bool         // all recipes are in the cache
	lastAccess atomic.Int64 // time of the last read, in Unix nanoseconds
}

// Supply sets the Supply of a resource. Call it before the cache is used.
func (c *Cache) Supply(gr schema.GroupResource, s Supply) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.storeFor(gr).supply = s
}

// lockFilledStore fills a resource's store if necessary, and returns it with the cache locked.
func (c *Cache) lockFilledStore(gr schema.GroupResource) *resourceStore {
	for {
		c.mu.Lock()
		s := c.storeFor(gr)
		s.lastAccess.Store(time.Now().UnixNano())
		if s.supply == nil || s.complete {
			return s
		}
		c.mu.Unlock()
		c.fillFromSupply(s)
	}
}

// fillFromSupply completes a store. It resets the history, because earlier changes were not recorded.
func (c *Cache) fillFromSupply(s *resourceStore) {
	s.fillMu.Lock()
	defer s.fillMu.Unlock()
	c.mu.RLock()
	complete := s.complete
	c.mu.RUnlock()
	if complete { // another request was faster
		return
	}
	s.supply.Fill()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = c.next()
	s.complete, s.history = true, history{floor: c.last}
}

// findEntry returns an entry. On a cache miss it consults the resource's Supply.
func (c *Cache) findEntry(gr schema.GroupResource, key Key) (Entry, bool) {
	for asked := false; ; asked = true {
		c.mu.RLock()
		s, ok := c.stores[gr]
		if !ok {
			c.mu.RUnlock()
			return Entry{}, false
		}
		e, found := s.entries.Get(Entry{named: key})
		complete := s.supply == nil || s.complete
		c.mu.RUnlock()
		if _, isRecipe := e.named.(Recipe); isRecipe || (!found && !complete) {
			s.lastAccess.Store(time.Now().UnixNano())
		}
		if found || complete || asked {
			return e, found
		}
		s.supply.Find(key.Namespace, key.Name)
	}
}

// Add adds recipes that were not cached because no client had read them. Their objects are not new, so watches get no events. Existing
// entries are not replaced.
func (c *Cache) Add(gr schema.GroupResource, recipes []Recipe) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.storeFor(gr)
	c.last = c.next()
	for _, r := range recipes {
		e := Entry{r, c.last}
		if other, taken := s.entries.ReplaceOrInsert(e); taken {
			s.entries.ReplaceOrInsert(other)
		} else {
			s.bytes += e.Size()
		}
	}
}

// SetRecipe is Set for a Recipe: it returns the cached one. It never replaces a pod of this host that has the same name.
func (c *Cache) SetRecipe(gr schema.GroupResource, r Recipe) Recipe {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.storeFor(gr)
	known, _ := s.entries.Get(Entry{named: r})
	if old, ok := known.named.(Recipe); ok && old.Same(r) {
		return old
	}
	if s.local != nil && s.local.includes(known) {
		return r
	}
	c.last = c.next()
	s.put(Entry{r, c.last})
	return r
}

// DeleteRecipe removes a cached Recipe, unless another entry has replaced it.
func (c *Cache) DeleteRecipe(gr schema.GroupResource, r Recipe) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.storeFor(gr)
	if old, _ := s.entries.Get(Entry{named: r}); old.named == named(r) {
		c.removeLocked(s, old)
	}
}

// Release drops a resource's recipes if no client has read them for the given duration. It reports whether it did.
func (c *Cache) Release(gr schema.GroupResource, unasked time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.storeFor(gr)
	if time.Since(time.Unix(0, s.lastAccess.Load())) < unasked {
		return false
	}
	kept := newEntries()
	s.bytes = 0
	s.entries.Ascend(func(e Entry) bool {
		if _, isRecipe := e.named.(Recipe); !isRecipe {
			kept.ReplaceOrInsert(e)
			s.bytes += e.Size()
		}
		return true
	})
	s.entries, s.complete, s.history = kept, false, history{floor: c.last}
	return true
}

// Stored returns the cached objects of a resource, excluding recipes.
func (c *Cache) Stored(gr schema.GroupResource) (list []Object) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	s, ok := c.stores[gr]
	if !ok {
		return nil
	}
	s.entries.Ascend(func(e Entry) bool {
		if obj, ok := e.named.(Object); ok {
			list = append(list, obj)
		}
		return true
	})
	return list
}
