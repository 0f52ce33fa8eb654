package endpoints

import (
	"cmp"
	"hash/crc32"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/picketd/picket/agent/internal/cache"
)

// shardCount is the number of shards into which the hosts are divided. It is fixed, so that an endpoint never moves to another slice when
// the fleet grows. Among 5,000 hosts, a slice has about 80 endpoints.
const shardCount = 64

// shardSet has a bit for each shard.
type shardSet uint64

const allShards = ^shardSet(0)

func shardOf(host string) int { return int(crc32.ChecksumIEEE([]byte(host)) % shardCount) }

// service has the targets of a Service, and the recipes that are published for it.
type service struct {
	object  *corev1.Service
	targets [shardCount][]*target // sorted; recipes share the lists, so they are replaced and never changed
	changed shardSet              // since the last publication

	slices      [shardCount][]cache.Recipe
	omitted     [shardCount]int
	placeholder []cache.Recipe // at most one
	endpoints   []cache.Recipe // at most one
}

// setTargets replaces the targets on a host.
func (s *service) setTargets(host string, targets []*target) {
	shard := shardOf(host)
	list := s.targets[shard]
	from, _ := slices.BinarySearchFunc(list, host, func(t *target, host string) int { return cmp.Compare(t.host, host) })
	to := from
	for to < len(list) && list[to].host == host {
		to++
	}
	if !slices.EqualFunc(list[from:to], targets, sameTarget) {
		s.targets[shard] = slices.Concat(list[:from], targets, list[to:])
		s.changed |= 1 << shard
	}
}

func sameTarget(a, b *target) bool { return a == b || *a == *b }

// publish updates the changed objects of the resources that clients read.
func (s *service) publish(cache *cache.Cache, active map[schema.GroupResource]bool) {
	if s.changed == 0 {
		return
	}
	if active[ResourceSlices] {
		s.publishSlices(cache)
	}
	if active[Resource] {
		s.endpoints = replace(cache, Resource, s.endpoints, &endpointsRecipe{recipe{s.object, s.object.Name}, s.targets})
	}
	s.changed = 0
}

// publishSlices updates the slices of the changed shards. A slice without endpoints exists if there is no other slice, as in Kubernetes,
// and if addresses are omitted.
func (s *service) publishSlices(cached *cache.Cache) {
	count, omitted := 0, 0
	for shard := range shardCount {
		if s.changed&(1<<shard) != 0 {
			var recipes []cache.Recipe
			recipes, s.omitted[shard] = groupIntoSlices(s.object, shard, s.targets[shard])
			s.slices[shard] = replace(cached, ResourceSlices, s.slices[shard], recipes...)
		}
		count, omitted = count+len(s.slices[shard]), omitted+s.omitted[shard]
	}
	var placeholder []cache.Recipe
	if count == 0 || omitted > 0 {
		placeholder = append(placeholder, newPlaceholder(s.object, omitted))
	}
	s.placeholder = replace(cached, ResourceSlices, s.placeholder, placeholder...)
}

// withdraw deletes all objects of the Service.
func (s *service) withdraw(cache *cache.Cache) {
	replace(cache, Resource, s.endpoints)
	replace(cache, ResourceSlices, append(slices.Concat(s.slices[:]...), s.placeholder...))
}

// replace replaces cached recipes, and returns the new ones as they are cached. It deletes last, so that a watcher does not miss an
// endpoint that moves to another slice.
func replace(cache *cache.Cache, resource schema.GroupResource, before []cache.Recipe, now ...cache.Recipe) []cache.Recipe {
	for i, r := range now {
		now[i] = cache.SetRecipe(resource, r)
	}
	for _, r := range before {
		if !slices.Contains(now, r) {
			cache.DeleteRecipe(resource, r)
		}
	}
	return now
}
