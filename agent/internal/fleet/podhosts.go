package fleet

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// recentFor is how long a written object may still be on its way to a reachable host; maxRecent bounds their number in a request.
	recentFor = time.Minute
	maxRecent = 100
	// writesTimeout is how long a host waits for such objects, and writesInterval how often it checks.
	writesTimeout  = 5 * time.Second
	writesInterval = 5 * time.Millisecond
)

// PodHosts implements api.PodHosts. It does not use the loop, so any goroutine may call it.
type PodHosts struct{ Fleet *Connection }

// StatusOf returns the status that a host reports for a DaemonSet; zero if there is none, or if it is unreadable.
func (h PodHosts) StatusOf(node string, ds *appsv1.DaemonSet) (status daemonset.Status) {
	if st, ok := h.Fleet.Statuses.Get(node, types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name}.String()); ok {
		status, _ = daemonset.DecodeStatus(st.Body) // the loop reports the error
	}
	return status
}

// RecentWrites returns the latest writes of the objects that a pod uses. Each has the form "GENERATION KEY", followed by " deleted" for a
// deletion.
func (h PodHosts) RecentWrites(pod *corev1.Pod) (versions []string) {
	uses := usedBy(pod)
	recent := slices.DeleteFunc(h.Fleet.Store.All(), func(o cluster.Object) bool {
		return time.Since(o.Time).Abs() > recentFor || !uses(o.Key)
	})
	slices.SortStableFunc(recent, func(a, b cluster.Object) int { return b.Time.Compare(a.Time) })
	for _, o := range recent[:min(len(recent), maxRecent)] {
		version := fmt.Sprint(o.Version.Generation, " ", url.PathEscape(o.Key))
		if o.Deleted {
			version += " deleted"
		}
		versions = append(versions, version)
	}
	return versions
}

// usedBy returns a function that reports whether a pod uses the object with a key.
func usedBy(pod *corev1.Pod) func(key string) bool {
	spec := &pod.Spec
	refs := append(slices.Concat(podspec.Objects(pod.Namespace, spec), podspec.Configs(pod.Namespace, podspec.Debug(spec.EphemeralContainers...))),
		podspec.Ref{Kind: manifest.KindNamespace, Name: pod.Namespace},
		podspec.Ref{Kind: manifest.KindNode, Name: spec.NodeName},
	)
	imports := objects.ImagesKey(objects.Imports)
	links := ptr.Deref(spec.EnableServiceLinks, corev1.DefaultEnableServiceLinks)
	return func(key string) bool {
		ref, _ := objects.RefOf(key)
		linked := (ref.Kind == manifest.KindService && ref.Namespace == pod.Namespace) || ref.Kind == manifest.KindServiceCIDR
		return key == imports || (objects.IsUserKey(key) && ((links && linked) || slices.Contains(refs, podspec.Ref(ref))))
	}
}

// AwaitWrites waits until the store has the given versions or later ones.
func (h PodHosts) AwaitWrites(ctx context.Context, versions []string) error {
	ctx, cancel := context.WithTimeout(ctx, writesTimeout)
	defer cancel()
	for _, version := range versions {
		for key := h.missingKey(version); key != ""; key = h.missingKey(version) {
			if !chans.Sleep(ctx, writesInterval) {
				return fmt.Errorf("%s has not received the latest version of %s yet", h.Fleet.Settings.Node, key)
			}
		}
	}
	return nil
}

// missingKey returns the key of a version that the store does not have yet; "" if it has the version, or cannot parse it.
func (h PodHosts) missingKey(version string) string {
	number, rest, _ := strings.Cut(version, " ")
	escaped, deleted := strings.CutSuffix(rest, " deleted")
	generation, err := strconv.ParseUint(number, 10, 64)
	key, invalid := url.PathUnescape(escaped)
	o, stored := h.Fleet.Store.Get(key)
	if err != nil || invalid != nil || o.Version.Generation >= generation || (deleted && !stored) { // tombstones are compacted
		return ""
	}
	return key
}
