// Package bridge passes the fleet's pod ranges to the built-in pod network, and describes the pods that are outside the host's range.
package bridge

import (
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/manifest/clustercidr"
	"github.com/picketd/picket/internal/text/shortlist"
	"github.com/picketd/picket/runtime"
)

// Ranges reads the pod ranges from the API's cache. It is safe for concurrent use.
type Ranges struct {
	// Join returns the entries of cluster.join.
	Join func() []string

	env   atomic.Pointer[core.Env]
	seeds seedCache
}

// Loaded is called when the cache has the stored objects, before any pod starts.
func (r *Ranges) Loaded(env *core.Env) { r.env.Store(env) }

// Get implements runtime.Config.PodRanges.
func (r *Ranges) Get() (ranges runtime.PodRanges) {
	env := r.env.Load()
	ranges.Peers, ranges.Loading = r.peers, env == nil
	if ranges.Loading {
		return ranges
	}
	for _, o := range env.Cache.Stored(clustercidr.Resource) {
		ranges.Fleet = append(ranges.Fleet, o.(*clustercidr.ClusterCIDR).Prefixes()...)
	}
	if node := env.NodeObject(env.Node.Name); node != nil {
		for _, text := range node.Spec.PodCIDRs {
			if subnet, err := netip.ParsePrefix(text); err == nil { // doors validate it
				ranges.Host = append(ranges.Host, subnet.Masked())
			}
		}
	}
	return ranges
}

// maxListed limits the pods in a message, so that the command stays complete.
const maxListed = 5

// DescribeOutdated returns a message about those of the host's pods whose uids are in outdated, or "" if none of them runs.
func DescribeOutdated(own []*corev1.Pod, outdated []string) string {
	own = slices.DeleteFunc(slices.Clone(own), func(p *corev1.Pod) bool {
		return !slices.Contains(outdated, string(p.UID)) || p.DeletionTimestamp != nil || pods.IsFinished(p)
	})
	if len(own) == 0 {
		return ""
	}
	var names []string
	for _, p := range own {
		names = append(names, fmt.Sprintf("%s/%s (%s)", p.Namespace, p.Name, p.Status.PodIP))
	}
	list := shortlist.Sentence.Join(names, maxListed)
	return fmt.Sprintf("other hosts cannot reach the pods that started before this host got its current pod range: %s. Replace each pod, for "+
		"example with picket delete pod -n %s %s, or on all hosts with picket rollout restart", list, own[0].Namespace, own[0].Name)
}
