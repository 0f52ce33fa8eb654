package api

import (
	"bytes"
	"slices"
	"strconv"
	"sync"

	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/conversion"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/utils/third_party/forked/golang/btree"

	"github.com/picketd/picket/agent/api/internal/response"
)

// CountBits is the number of low bits of a resourceVersion that count changes. The next 16 bits identify the issuing agent, so that a
// client that switches agents must list again. The 11 highest bits are zero, because JavaScript clients compare versions as numbers, which
// are exact only up to 53 bits.
const CountBits = 37

// Cache holds the objects that the API serves: the newest state of each, and the recent changes for watches. The agent fills it.
// Objects in it are shared with readers and never change. It is safe for concurrent use.
type Cache struct {
	next func() uint64

	mu sync.RWMutex
	// last is the newest resourceVersion issued. first is the version at creation; earlier changes are unknown.
	last, first uint64
	stores      map[schema.GroupResource]*resourceStore
}

// NewCache returns an empty cache. next issues resourceVersions, which must be strictly increasing and keep the same agent ID for the life
// of the cache. It is called with the cache locked.
func NewCache(next func() uint64) *Cache {
	now := next()
	return &Cache{next: next, last: now, first: now, stores: map[schema.GroupResource]*resourceStore{}}
}

// resourceStore holds the objects of one resource and its recent changes.
type resourceStore struct {
	entries *btree.BTree[entry] // sorted by namespace and name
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

func newEntries() *btree.BTree[entry] { return btree.New(16, entry.less) }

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
	if r := lookupGroupResource(gr); r != nil {
		obj.GetObjectKind().SetGroupVersionKind(r.GroupVersionKind())
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.storeFor(gr)
	known, _ := s.entries.Get(entry{named: obj})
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
	obj.SetResourceVersion(formatVersion(c.last))
	s.put(entry{obj, c.last})
	return obj
}

// sameContent is Kubernetes' semantic equality, which by itself compares bytes one by one through reflection.
var sameContent = func() conversion.Equalities {
	e := apiequality.Semantic.Copy()
	utilruntime.Must(e.AddFunc(bytes.Equal))
	return e
}()

func (s *resourceStore) put(e entry) {
	previous, exists := s.entries.ReplaceOrInsert(e)
	kind := watch.Added
	if exists {
		kind = watch.Modified
	}
	s.recordChange(change{version: e.version, kind: kind, current: e, previous: previous})
}

// Delete removes an object. It returns its last state, with the resourceVersion of the deletion; nil when there was none.
func (c *Cache) Delete(gr schema.GroupResource, namespace, name string) Object {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.storeFor(gr)
	old, exists := s.entries.Get(entry{named: objectKey{namespace, name}})
	if !exists {
		return nil
	}
	return c.removeLocked(s, old).object()
}

// removeLocked removes an entry, and returns it with the resourceVersion of the deletion.
func (c *Cache) removeLocked(s *resourceStore, old entry) entry {
	c.last = c.next()
	s.entries.Delete(old)
	final := old.withVersion(c.last)
	s.recordChange(change{version: c.last, kind: watch.Deleted, current: final, previous: old})
	return final
}

// Get returns one object. It must not be changed.
func (c *Cache) Get(gr schema.GroupResource, namespace, name string) (Object, bool) {
	e, found := c.findEntry(gr, objectKey{namespace, name})
	if !found {
		return nil, false
	}
	return e.object(), true
}

// List returns the selected objects of a namespace ("" is all), sorted by namespace and name. Nil selectors select everything.
// The objects must not be changed.
func (c *Cache) List(gr schema.GroupResource, namespace string, label labels.Selector, field fields.Selector) []Object {
	sel := selection{resource: lookupGroupResource(gr), namespace: namespace, labels: label, fields: field}
	if sel.resource == nil {
		return nil
	}
	return objectsOf(c.snapshot(c.sourceOf(sel)).selectEntries(sel))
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

func (c *Cache) snapshot(gr schema.GroupResource) snapshot {
	s := c.lockFilledStore(gr)
	defer c.mu.Unlock()
	return snapshot{s.entries.Clone(), c.last}
}

// snapshotAt returns the state of a resource at a resourceVersion, by undoing later changes. It fails as changesSince does.
func (c *Cache) snapshotAt(gr schema.GroupResource, version uint64) (snapshot, error) {
	s := c.lockFilledStore(gr)
	changes, err := c.changesSinceLocked(s, version)
	changes = slices.Clone(changes)
	state := snapshot{s.entries.Clone(), version}
	c.mu.Unlock()
	if err != nil {
		return snapshot{}, err
	}
	for _, ch := range slices.Backward(changes) {
		if ch.previous.named == nil {
			state.entries.Delete(ch.current)
		} else {
			state.entries.ReplaceOrInsert(ch.previous)
		}
	}
	return state, nil
}

func (c *Cache) currentVersion() uint64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.last
}

// nextVersion issues a resourceVersion that belongs to no object.
func (c *Cache) nextVersion() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last = c.next()
	return c.last
}

// maxChangesPerRead bounds the changes returned at once, because a watch holds them in memory while it sends them.
const maxChangesPerRead = 512

// changesSince returns the changes of a resource after a resourceVersion, the resulting version, and a channel that is closed at the next
// change. It fails with 410 Expired if some changes were dropped or another agent issued the resourceVersion.
func (c *Cache) changesSince(gr schema.GroupResource, version uint64) ([]change, uint64, <-chan struct{}, error) {
	s := c.lockFilledStore(gr)
	defer c.mu.Unlock()
	changes, err := c.changesSinceLocked(s, version)
	if err != nil {
		return nil, 0, nil, err
	}
	if len(changes) > maxChangesPerRead {
		more := make(chan struct{})
		close(more)
		return slices.Clone(changes[:maxChangesPerRead]), changes[maxChangesPerRead-1].version, more, nil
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

// versionAndNextChange returns the newest resourceVersion and a channel that is closed at the next change of a resource.
func (c *Cache) versionAndNextChange(gr schema.GroupResource) (version uint64, more <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last, c.storeFor(gr).nextChange()
}

// changesSinceLocked returns the changes after a version. The result is valid only while the caller holds the lock.
func (c *Cache) changesSinceLocked(s *resourceStore, version uint64) ([]change, error) {
	if err := c.checkVersion(version); err != nil {
		return nil, err
	}
	if version > c.last { // issued by an earlier store with the same ID; it might never be reached
		return nil, response.ErrForeignVersion(version)
	}
	if version < s.history.floor {
		return nil, response.ErrTooOld(version, s.history.floor)
	}
	return s.history.changesAfter(version), nil
}

// checkVersion refuses versions with a different agent ID: they come from another agent, or from before the store was replaced.
func (c *Cache) checkVersion(version uint64) error {
	if version>>CountBits != c.first>>CountBits {
		return response.ErrForeignVersion(version)
	}
	return nil
}

func formatVersion(v uint64) string { return strconv.FormatUint(v, 10) }
