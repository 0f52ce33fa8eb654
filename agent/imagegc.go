package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/nodes"
	"github.com/picketd/picket/agent/internal/objects"
	"github.com/picketd/picket/runtime"
)

// imageGCEvery is the kubelet's period.
const imageGCEvery = 5 * time.Minute

// imageGCJob removes unused images when the disk is nearly full. It checks every few minutes, when disk pressure begins, and when a pull
// was refused because there was no room.
func (a *Agent) imageGCJob() job {
	failed := false
	return job{every: imageGCEvery, wake: [2]<-chan struct{}{a.loop.diskPressureBegan, a.runtime.ImageRoomWanted()}, run: func(ctx context.Context) error {
		if !a.loop.containerdUp.Load() {
			return nil
		}
		c, err := a.collectImages(ctx)
		a.metrics.Collected(c)
		a.recordCollection(c, err, failed)
		if failed && !gcPostponed(err) {
			a.reportResult(ctx, checkResult{nodes.ConditionImageGC, "ImageGCFailed", err})
		}
		failed = err != nil
		return nil
	}}
}

func (a *Agent) collectImages(ctx context.Context) (runtime.ImageCollection, error) {
	var pinned []string
	if err := a.loop.do(ctx, func() (err error) { pinned, err = a.loop.pinnedImages(); return err }); err != nil {
		return runtime.ImageCollection{}, err
	}
	return a.runtime.CollectImages(ctx, pinned)
}

// errNotAdopted prevents a collection before the agent knows which containers run.
var errNotAdopted = errors.New("what runs here is not known yet")

// gcPostponed reports whether a collection did not take place, which is not a failure of its own.
func gcPostponed(err error) bool {
	return errors.Is(err, errNotAdopted) || errors.Is(err, runtime.ErrUnavailable) || errors.Is(err, context.Canceled)
}

// pinnedImages returns the images that must stay even if no container uses them now: those of all pods here, and of the current and
// the previous revision of every DaemonSet that is placed here. Otherwise an update or a rollback would have to wait for a registry
// because the disk was full. What somebody has imported here stays too: no other host may have it.
func (l *loop) pinnedImages() ([]string, error) {
	if !l.adopted {
		return nil, errNotAdopted
	}
	pinned := map[string]bool{}
	for _, h := range l.pods.ByUID {
		addImages(pinned, &h.Pod.Spec)
	}
	for _, i := range l.digests.get(objects.Imports).Revisions {
		if i.Host == l.node.Name {
			pinned[i.Revision+"@"+i.Digests[i.Revision]] = true
		}
	}
	for name, d := range l.entries {
		if d.object == nil {
			continue
		}
		if p := daemonset.Place(d.object, l.node.Current); !p.ShouldRun && !p.ShouldContinue {
			continue
		}
		for _, r := range d.revisions[max(len(d.revisions)-2, 0):] {
			template, err := daemonset.Template(r)
			if err != nil {
				return nil, err // unknown images may be needed
			}
			addImages(pinned, &template.Spec)
			for ref, digest := range l.digests.get(name).Of(daemonset.RevisionHash(r)) {
				if objects.IsDigest(digest) {
					pinned[ref+"@"+digest] = true
				}
			}
		}
	}
	return slices.Sorted(maps.Keys(pinned)), nil
}

func addImages(to map[string]bool, pod *corev1.PodSpec) {
	for _, list := range [][]corev1.Container{pod.InitContainers, pod.Containers} {
		for _, c := range list {
			to[c.Image] = true
		}
	}
	for _, v := range pod.Volumes {
		if v.Image != nil {
			to[v.Image.Reference] = true
		}
	}
}

// recordCollection reports the result of a collection with the kubelet's messages. A failure is an event only if the collection before
// failed too.
func (a *Agent) recordCollection(c runtime.ImageCollection, err error, failedBefore bool) {
	l := a.loop
	if len(c.Removed) > 0 {
		l.log.Info("images that nothing uses were removed", "images", c.Removed, "freed", c.Freed, "wanted", c.Wanted)
	}
	switch {
	case gcPostponed(err):
	case err != nil && failedBefore:
		l.warn("ImageGCFailed", err)
	case err != nil:
		l.log.Warn("cannot remove images", "error", err)
	case c.Short():
		l.warn("FreeDiskSpaceFailed", fmt.Errorf("Insufficient free disk space on the node's image filesystem (%d%% of %s used). "+ //nolint:staticcheck // the kubelet's words
			"Failed to free sufficient space by deleting unused images (freed %d bytes). "+
			"Investigate disk usage, as it could be used by active images, logs, volumes, or other data.", c.UsedPercent, binarySize(c.Capacity), c.Freed))
	}
}

// binarySize formats a number of bytes for people, such as "10.0 GiB".
func binarySize(bytes int64) string {
	size, unit := float64(bytes), 0
	units := []string{"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"}
	for size >= 1024 && unit < len(units)-1 {
		size, unit = size/1024, unit+1
	}
	return fmt.Sprintf("%.1f %s", size, units[unit])
}
