package rollout

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/events"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/internal/workload/unchanged"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/runtime"
)

const (
	// digestTimeout is how long an otherwise unchanged pod waits for a door to resolve the revision's tags. A new pod waits as long.
	digestTimeout = 40 * time.Second
	digestPoll    = 250 * time.Millisecond
)

func revisionOf(p *corev1.Pod) string { return p.Labels[appsv1.ControllerRevisionHashLabelKey] }

// relabelUnchanged gives the current revision to a pod that this revision does not change, which needs no turn. It runs before every
// plan, so that the planner never replaces such a pod. See "Unchanged pods" in docs/design/rollouts.md.
func (m *Manager) relabelUnchanged(ctx context.Context, name types.NamespacedName, d *specs.Entry, now time.Time) {
	if len(d.Revisions) == 0 {
		return
	}
	all := m.localPods.Pods.ByOwner.Of(name)
	for _, h := range all {
		h.Compared.Undecided = false
	}
	live := slices.DeleteFunc(all, func(h *pods.Pod) bool { return h.StopRequest() != nil || pods.IsFinished(h.Pod) })

	// A host keeps only one pod, so no other pod is relabeled once a pod has the current revision.
	current := specs.CurrentRevision(d.Revisions)
	for _, h := range live {
		if revisionOf(h.Pod) == current {
			m.followConfig(d, h)
			return
		}
	}

	for _, h := range live {
		m.refreshComparison(ctx, d, h)
		next := h.Compared.Next
		if next == nil || !daemonset.Place(d.Object, m.Node.Current).ShouldContinue {
			continue
		}
		// The spec is unchanged, but a tag may refer to another image now. The planner leaves an undecided pod alone.
		if h.Compared.Local == nil {
			h.Compared.Undecided = true // until lookUpLocalImages has ended
			continue
		}
		switch compareImages(m.tags.Digests.Digest, h.Compared.Local, h.Pod, next) {
		case imagesSame:
			m.relabel(d, h, next, now)
			return
		case imagesUnresolved:
			if now.Before(d.ChangedAt.Add(digestTimeout)) {
				h.Compared.Undecided = true
				d.WakeUpBy(now.Add(digestPoll))
			}
		case imagesChanged: // the update replaces the pod
		}
	}
}

// refreshComparison sets h.Compared to the result of unchanged.Next for the current revision and Node, unless it has that result already.
// A pod whose revision is unknown counts as changed.
func (m *Manager) refreshComparison(ctx context.Context, d *specs.Entry, h *pods.Pod) {
	c, to := &h.Compared, d.Revisions[len(d.Revisions)-1]
	if c.Revision == daemonset.RevisionHash(to) && c.Node == m.Node.Current {
		return
	}
	*c = pods.Comparison{Revision: daemonset.RevisionHash(to), Node: m.Node.Current}
	from, err := specs.RevisionNamed(d.Revisions, revisionOf(h.Pod))
	if err == nil {
		c.Next, err = unchanged.Next(d.Object, from, to, h.Pod, m.Node.Current)
	}
	if err != nil {
		m.Log.Info("cannot compare a pod with the current revision, so the update replaces it", "pod", h.Pod.Name, "error", err)
	}
	if c.Next != nil {
		m.lookUpLocalImages(ctx, d, h)
	}
}

// relabel relabels a pod. If its record cannot be saved, the pod stays old: the host cannot save the start of a turn either, and abstains.
func (m *Manager) relabel(d *specs.Entry, h *pods.Pod, next *corev1.Pod, now time.Time) {
	before := revisionmeta.Title(d.Revisions, revisionOf(h.Pod))
	if err := m.localPods.Pods.Relabel(h, unchanged.Relabeled(h.Pod, next)); err != nil {
		m.ReportFailure(reasons.FailedRelabel, fmt.Errorf("cannot relabel pod %s for revision %s: %w", h.Pod.Name, d.CurrentTitle(), err))
		d.WakeUpBy(now.Add(core.Tick))
		return
	}
	message := fmt.Sprintf("The pod of revision %s keeps running as revision %s, which does not change it", before, d.CurrentTitle())
	m.Log.Info(message, "reason", reasons.Relabeled, "pod", h.Pod.Namespace+"/"+h.Pod.Name)
	m.Events.Record(events.ReferenceTo("v1", "Pod", h.Pod), corev1.EventTypeNormal, reasons.Relabeled, message)
}

// followConfig marks a pod as kept when a ConfigMap or Secret of any override has changed. If the pod uses that object, it is replaced.
// Otherwise it must not count as a trial of the change.
func (m *Manager) followConfig(d *specs.Entry, h *pods.Pod) {
	config := d.RestartConfig()
	isNewConfig := config != "" && config != h.SeenConfig
	if !isNewConfig || !overrides.Used(d.Object.Spec.Template.Annotations) {
		return
	}
	if h.SeenConfig != "" { // the first config of a pod is no change
		h.Kept = true
	}
	h.SeenConfig = config
	if err := m.localPods.Pods.Records.Save(h.Record, false); err != nil {
		m.Log.Warn("cannot save the version of the DaemonSet's ConfigMaps and Secrets in the pod's record", "pod", h.Pod.Name, "error", err)
	}
}

// imageMatch is whether a new pod would run the same images as the running pod.
type imageMatch int

const (
	imagesSame       imageMatch = iota
	imagesChanged               // at least one image differs, or may differ after a pull
	imagesUnresolved            // no image differs so far, but the lookup of a tag has not ended
)

// compareImages compares the images that the tags of next refer to with those of a running pod that has the same spec. digestOf is
// pod.Tags.Digest, and local is the result of localImages.
func compareImages(digestOf func(*corev1.Pod, string) (string, bool), local map[string]runtime.ResolvedImage, running, next *corev1.Pod) imageMatch {
	runs := map[string]string{}
	for _, c := range pods.ContainerStatuses(running) {
		if _, digest, ok := strings.Cut(c.ImageID, "@"); ok {
			runs[c.Image] = digest
		}
	}
	match := imagesSame
	for _, i := range taggedImages(next) {
		ref, own := i.Reference, local[i.Reference]
		digest, resolved := digestOf(next, ref)

		// In these cases a new pod would get the host's own image.
		isNeverPulled := own.Imported || i.PullPolicy == corev1.PullNever
		isUnpinned := resolved && digest == ""
		prefersOwn := isUnpinned && i.PullPolicy != corev1.PullAlways
		if isNeverPulled || prefersOwn {
			if own.Digest != "" && own.Digest != runs[ref] {
				return imagesChanged
			}
			continue
		}

		current := runs[ref]
		if current == "" { // an image volume, or a container without an image yet
			current, _ = digestOf(running, ref)
		}
		switch {
		case !resolved:
			match = imagesUnresolved
		case isUnpinned: // with policy Always, only a pull can show what the tag refers to
			return imagesChanged
		case digest != current:
			return imagesChanged
		}
	}
	return match
}
