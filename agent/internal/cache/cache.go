// Package cache holds the objects that the API serves, and defines the writes that change them. The loop fills the cache, and the API and
// the managers read it.
package cache

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/conversion"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/utils/third_party/forked/golang/btree"
)

// CountBits is the number of low bits of a resourceVersion that count changes. The next 16 bits identify the issuing agent, so that a
// client that switches agents must list again. The 11 highest bits are zero, because JavaScript clients compare versions as numbers, which
// are exact only up to 53 bits.
const CountBits = 37

// Cache holds the objects that the API serves: the newest state of each, and the recent changes for watches. The agent fills it.
// Objects in it are shared with readers and never change. It is safe for concurrent use.
type Cache struct {
	next  func() uint64
	kinds map[schema.GroupResource]schema.GroupVersionKind

	mu sync.RWMutex
	// last is the newest resourceVersion issued. first is the version at creation; earlier changes are unknown.
	last, first uint64
	stores      map[schema.GroupResource]*resourceStore
}

// New returns an empty cache. next issues resourceVersions, which must be strictly increasing and keep the same agent ID for the life
// of the cache. It is called with the cache locked. Set gives the objects of a resource their kind from kinds.
func New(next func() uint64, kinds map[schema.GroupResource]schema.GroupVersionKind) *Cache {
	now := next()
	return &Cache{next: next, kinds: kinds, last: now, first: now, stores: map[schema.GroupResource]*resourceStore{}}
}

// resourceStore holds the objects of one resource and its recent changes.
type resourceStore struct {
	entries *btree.BTree[Entry] // sorted by namespace and name
	bytes   int                 // size of the objects
	history history
	// changed is closed at the next change; nil while there are no waiters.
	changed chan struct{}
	// local receives every change; nil for other resources than pods.
	local *localPods
	// observer is called for every change; nil if there is none.
	observer func(types.NamespacedName, Object)
	supplyState
}

func newEntries() *btree.BTree[Entry] { return btree.New(16, Entry.less) }

func (c *Cache) storeFor(gr schema.GroupResource) *resourceStore {
	s, ok := c.stores[gr]
	if !ok {
		s = &resourceStore{entries: newEntries(), history: history{floor: c.first}}
		c.stores[gr] = s
	}
	return s
}

// Set adds or replaces an object, gives it a resourceVersion and wakes its watchers. It returns the cached object. The caller must
// not use obj afterwards. An object equal to the cached one changes nothing.
func (c *Cache) Set(gr schema.GroupResource, obj Object) Object {
	if kind, ok := c.kinds[gr]; ok {
		obj.GetObjectKind().SetGroupVersionKind(kind)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.storeFor(gr)
	known, _ := s.entries.Get(Entry{named: obj})
	if old, ok := known.named.(Object); ok {
		if old == obj {
			return old
		}
		obj.SetResourceVersion(old.GetResourceVersion())
		if !differsInStatus(old, obj) && sameContent.DeepEqual(old, obj) {
			return old
		}
		shareUnchanged(obj, old)
	}
	c.last = c.next()
	obj.SetResourceVersion(FormatVersion(c.last))
	s.put(Entry{obj, c.last})
	return obj
}

// sameContent is Kubernetes' semantic equality, which by itself compares bytes one by one through reflection.
var sameContent = func() conversion.Equalities {
	e := apiequality.Semantic.Copy()
	utilruntime.Must(e.AddFunc(bytes.Equal))
	return e
}()

func (s *resourceStore) put(e Entry) {
	previous, exists := s.entries.ReplaceOrInsert(e)
	kind := watch.Added
	if exists {
		kind = watch.Modified
	}
	s.recordChange(Change{Version: e.version, Kind: kind, Current: e, Previous: previous})
}

// Delete removes an object. It returns its last state, with the resourceVersion of the deletion; nil when there was none.
func (c *Cache) Delete(gr schema.GroupResource, namespace, name string) Object {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.storeFor(gr)
	old, exists := s.entries.Get(Entry{named: Key{namespace, name}})
	if !exists {
		return nil
	}
	return c.removeLocked(s, old).Object()
}

// removeLocked removes an entry, and returns it with the resourceVersion of the deletion.
func (c *Cache) removeLocked(s *resourceStore, old Entry) Entry {
	c.last = c.next()
	s.entries.Delete(old)
	final := old.WithVersion(c.last)
	s.recordChange(Change{Version: c.last, Kind: watch.Deleted, Current: final, Previous: old})
	return final
}

// Get returns one object. It must not be changed.
func (c *Cache) Get(gr schema.GroupResource, namespace, name string) (Object, bool) {
	e, found := c.findEntry(gr, Key{namespace, name})
	if !found {
		return nil, false
	}
	return e.Object(), true
}

// List returns the selected objects of a namespace ("" is all), sorted by namespace and name. Nil selectors select everything.
// The objects must not be changed.
func (c *Cache) List(gr schema.GroupResource, namespace string, label labels.Selector, field fields.Selector) []Object {
	sel := Selection{Resource: gr, Namespace: namespace, Labels: label, Fields: field}
	return ObjectsOf(c.Snapshot(c.SourceOf(sel)).SelectEntries(sel))
}

// Observe sets the only observer of a resource; nil removes it. The observer gets the key of each changed entry with its object, which is
// nil for a deletion or a Recipe. It is called with the cache locked, so it must not block or use the cache.
func (c *Cache) Observe(gr schema.GroupResource, observer func(key types.NamespacedName, current Object)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.storeFor(gr).observer = observer
}

// Len returns how many objects of a resource the cache holds.
func (c *Cache) Len(gr schema.GroupResource) int {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if s, ok := c.stores[gr]; ok {
		return s.entries.Len()
	}
	return 0
}

func (c *Cache) Snapshot(gr schema.GroupResource) Snapshot {
	s := c.lockFilledStore(gr)
	defer c.mu.Unlock()
	return Snapshot{s.entries.Clone(), c.last}
}

// SnapshotAt returns the state of a resource at a resourceVersion, by undoing later changes. It fails as changesSince does.
func (c *Cache) SnapshotAt(gr schema.GroupResource, version uint64) (Snapshot, error) {
	s := c.lockFilledStore(gr)
	changes, err := c.changesSinceLocked(s, version)
	changes = slices.Clone(changes)
	state := Snapshot{s.entries.Clone(), version}
	c.mu.Unlock()
	if err != nil {
		return Snapshot{}, err
	}
	for _, ch := range slices.Backward(changes) {
		if ch.Previous.named == nil {
			state.entries.Delete(ch.Current)
		} else {
			state.entries.ReplaceOrInsert(ch.Previous)
		}
	}
	return state, nil
}

func (c *Cache) CurrentVersion() uint64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.last
}

// NextVersion issues a resourceVersion that belongs to no object.
func (c *Cache) NextVersion() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = c.next()
	return c.last
}

// maxChangesPerRead bounds the changes returned at once, because a watch holds them in memory while it sends them.
const maxChangesPerRead = 512

// ChangesSince returns the changes of a resource after a resourceVersion, the resulting version, and a channel that is closed at the next
// change. It fails with 410 Expired if some changes were dropped or another agent issued the resourceVersion.
func (c *Cache) ChangesSince(gr schema.GroupResource, version uint64) ([]Change, uint64, <-chan struct{}, error) {
	s := c.lockFilledStore(gr)
	defer c.mu.Unlock()
	changes, err := c.changesSinceLocked(s, version)
	if err != nil {
		return nil, 0, nil, err
	}
	if len(changes) > maxChangesPerRead {
		more := make(chan struct{})
		close(more)
		return slices.Clone(changes[:maxChangesPerRead]), changes[maxChangesPerRead-1].Version, more, nil
	}
	return slices.Clone(changes), max(version, c.last), s.nextChange(), nil
}

// nextChange returns a channel that is closed at the next change.
func (s *resourceStore) nextChange() <-chan struct{} {
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.changed
}

// VersionAndNextChange returns the newest resourceVersion and a channel that is closed at the next change of a resource.
func (c *Cache) VersionAndNextChange(gr schema.GroupResource) (version uint64, more <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last, c.storeFor(gr).nextChange()
}

// changesSinceLocked returns the changes after a version. The result is valid only while the caller holds the lock.
func (c *Cache) changesSinceLocked(s *resourceStore, version uint64) ([]Change, error) {
	if err := c.CheckVersion(version); err != nil {
		return nil, err
	}
	if version > c.last { // issued by an earlier store with the same ID; it might never be reached
		return nil, errForeignVersion(version)
	}
	if version < s.history.floor {
		return nil, errTooOld(version, s.history.floor)
	}
	return s.history.changesAfter(version), nil
}

// CheckVersion refuses versions with a different agent ID: they come from another agent, or from before the store was replaced.
func (c *Cache) CheckVersion(version uint64) error {
	if version>>CountBits != c.first>>CountBits {
		return errForeignVersion(version)
	}
	return nil
}

// FormatVersion returns a resourceVersion as clients see it.
func FormatVersion(v uint64) string { return strconv.FormatUint(v, 10) }

// Await waits until done accepts the cached object, which is nil if there is none, or until the timeout. It returns that object.
func (c *Cache) Await(ctx context.Context, timeout time.Duration, gr schema.GroupResource, key Key, done func(Object) bool) Object {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for {
		_, more := c.VersionAndNextChange(gr)
		cached, _ := c.Get(gr, key.Namespace, key.Name)
		if done(cached) {
			return cached
		}
		select {
		case <-more:
		case <-ctx.Done():
			return cached
		}
	}
}

// errTooOld refuses a watch that has fallen behind the history; clients list again.
func errTooOld(version, floor uint64) error {
	return apierrors.NewResourceExpired(fmt.Sprintf("too old resource version: %d (%d)", version, floor))
}

// errForeignVersion refuses a resourceVersion from another agent, or from before the store was replaced; clients list again.
func errForeignVersion(version uint64) error {
	return apierrors.NewResourceExpired(fmt.Sprintf("too old resource version: %d was not issued by this host", version))
}
