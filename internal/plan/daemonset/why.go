package daemonset

import (
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/stopped"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/protect"
)

// NewWhy returns the Why of a judged DaemonSet with its history. statuses are in the order of the hosts' turns; nodes are keyed by name.
func NewWhy(j Judgment, history []*appsv1.ControllerRevision, statuses []Status, nodes map[string]*corev1.Node, course WaveProgress) *whyinfo.Why {
	ds := j.DaemonSet
	if course.Window.Closed {
		statuses = slices.Clone(statuses)
		course.addWindow(statuses)
	}
	b := whyBuilder{ds: ds, judgment: j, history: history, statuses: statuses, nodes: nodes, course: course, sets: map[string]*overrides.Set{}}
	why := &whyinfo.Why{ObjectMeta: metav1.ObjectMeta{Namespace: ds.Namespace, Name: ds.Name, UID: ds.UID, Generation: ds.Generation}, Rollout: b.describeRollout()}
	why.Window = course.Window
	why.Check = course.Check
	why.Failure = course.Failure
	why.Settings = protect.Settings(ds.Annotations)
	why.Hosts = slices.Grow(why.Hosts, len(statuses))
	for _, w := range statuses {
		why.Hosts = append(why.Hosts, b.describeHost(w, nodes[w.Node]))
	}
	if why.Rollout.State == reasons.NoHosts || (why.Rollout.State == reasons.Unavailable && why.Rollout.Desired == 0) {
		why.Rollout.Message, why.Rollout.Command = b.noHosts(why.Hosts)
	}
	b.addWaves(why)
	return why
}

// whyBuilder holds the arguments of one call of NewWhy.
type whyBuilder struct {
	ds       *appsv1.DaemonSet
	judgment Judgment
	history  []*appsv1.ControllerRevision
	statuses []Status
	nodes    map[string]*corev1.Node
	course   WaveProgress
	sets     map[string]*overrides.Set // by revision, see overridesOf
}

// currentRevision returns the revision that the pods should have; its hash is "" if there is none.
func (b whyBuilder) currentRevision() (hash string, number int64) {
	if len(b.history) == 0 {
		return "", 0
	}
	last := b.history[len(b.history)-1]
	return RevisionHash(last), last.Revision
}

func (b whyBuilder) revisionNumber(hash string) int64 { return revisionNumber(b.history, hash) }

// revisionNumber returns a revision's number, 0 if it is not in the history.
func revisionNumber(history []*appsv1.ControllerRevision, hash string) int64 {
	for _, r := range history {
		if RevisionHash(r) == hash {
			return r.Revision
		}
	}
	return 0
}

func (b whyBuilder) describeHost(w Status, node *corev1.Node) whyinfo.Host {
	h := whyinfo.Host{Host: w.Node, State: stateOf(w)}
	h.Placed, h.Guess, h.By = b.hostPlacement(w, node)
	if w.HasPod {
		current, _ := b.currentRevision()
		h.Pod = PodName(b.ds.Name, w.PodUID)
		h.RevisionHash = w.Revision
		mayBeUpdated := w.Updated || w.Unheard // in a status for an earlier generation, only the revision counts
		h.Current = w.Revision == current && mayBeUpdated
		h.Revision = b.revisionNumber(w.Revision)
	}
	b.addOverride(&h, w, node)
	since := w.Since
	if w.Silent != "" {
		since = w.SilentSince
	}
	if !h.Placed && node != nil {
		h.Stop = stopped.On(node).Of(b.ds.Namespace, b.ds.Name)
	}
	if h.State == reasons.NotPlaced && h.Stop != nil {
		since = h.Stop.Since
	}
	if h.State == reasons.NotPlaced && w.Code == CodeStopped { // the status may arrive before the Node
		h.State = reasons.Stopped
	}
	h.Since = timeOrNil(since)
	h.LastStop = w.LastStop
	h.TurnSeconds = w.LastTurn.Seconds()
	h.Until = timeOrNil(w.waitEnd())
	h.FailsAt = timeOrNil(w.Trial.FailsAt)
	h.Reason, h.Message = b.hostReason(w)
	h.Disruptions = int(w.Trial.Disruptions)
	h.Compared = w.Trial.Health.Has(trial.Compared)
	h.Anomaly = w.isAnomalous()
	if w.isUnstable() && !w.Code.isError() { // a container's error is more specific
		h.Reason, h.Message = reasons.Unstable, unstableText(h.Pod, failsRepeatedly, w.Restarts)+withPrefix("; ", h.Message)
		h.Since = nil // the status has only the time of the last change of readiness
	}
	troubled := h.State == reasons.NotReady || h.State == reasons.Failed || h.Reason == reasons.Unstable
	if troubled && !w.Trial.Since.IsZero() {
		h.Since = &metav1.Time{Time: w.Trial.Since} // a restart does not begin the problem again
	}
	return h
}

func timeOrNil(t time.Time) *metav1.Time {
	if t.IsZero() {
		return nil
	}
	return &metav1.Time{Time: t}
}

func (b whyBuilder) addOverride(h *whyinfo.Host, w Status, node *corev1.Node) {
	var set *overrides.Set
	h.LabelsChanged = w.LabelsChanged
	if w.Override > 0 {
		set = b.overridesOf(w.Revision)
		h.Override = int(w.Override)
	} else if !w.HasPod && h.Placed && node != nil {
		set = overrides.Of(&b.ds.Spec.Template)
		h.Override = set.Match(node.Labels)
	}
	h.OverrideName, h.OverrideNodes = set.Name(h.Override), set.Selector(h.Override)
}

// overridesOf returns the overrides of a revision; nil if it is not in the history.
func (b whyBuilder) overridesOf(hash string) *overrides.Set {
	set, known := b.sets[hash]
	if known {
		return set
	}
	i := slices.IndexFunc(b.history, func(r *appsv1.ControllerRevision) bool { return RevisionHash(r) == hash })
	if i >= 0 {
		if template, err := Template(b.history[i]); err == nil {
			set = overrides.Of(template)
		}
	}
	b.sets[hash] = set
	return set
}

// hostPlacement returns whether the DaemonSet is placed on the host, whether that is a guess, and which label or taint decides. For a host
// that has sent no status yet it evaluates the Node, as the host itself will do.
func (b whyBuilder) hostPlacement(w Status, node *corev1.Node) (placed, guess bool, by string) {
	placed, guess = w.Placed, w.Unheard
	var here Placement
	if guess || !placed { // too expensive for every host of a large fleet
		here = Place(b.ds, node)
	}
	if guess {
		placed = here.ShouldRun
	}
	switch {
	case placed:
		by = chosenBy(&b.ds.Spec.Template.Spec, node)
	case !here.ShouldRun:
		by = here.Reason // not truncated, unlike the host's status
	default:
		by = w.Explain(b.ds.Name)
	}
	return placed, guess, by
}

// chosenBy returns the node's labels that the pod's template refers to, and the taints that it tolerates.
func chosenBy(spec *corev1.PodSpec, node *corev1.Node) string {
	keys := sortedKeys(spec.NodeSelector)
	a := spec.Affinity
	if a != nil && a.NodeAffinity != nil && a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution != nil {
		for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
			for _, r := range term.MatchExpressions {
				keys = append(keys, r.Key)
			}
		}
	}
	slices.Sort(keys)
	var by []string
	for _, key := range slices.Compact(keys) {
		if value, ok := node.Labels[key]; ok {
			by = append(by, key+"="+value)
		}
	}
	for _, t := range node.Spec.Taints {
		if t.Effect != corev1.TaintEffectPreferNoSchedule {
			by = append(by, "tolerates "+t.ToString())
		}
	}
	return strings.Join(by, ", ")
}

func stateOf(w Status) string {
	switch {
	case w.isAwayForReboot():
		return reasons.Rebooting
	case w.Silent != "":
		return reasons.Silent
	case w.Stuck:
		return reasons.Failed
	case w.Updating && !w.newPodFails():
		return reasons.Updating
	case !w.HasPod && !w.Placed && !w.Unheard:
		return reasons.NotPlaced
	case !w.HasPod:
		return reasons.NoPod
	case w.Terminating:
		return reasons.Terminating
	case w.Available:
		return reasons.Available
	case w.Ready:
		return reasons.Ready
	}
	return reasons.NotReady
}

// isAwayForReboot reports whether a reboot explains why a host is unreachable or has no available pod.
func (s *Status) isAwayForReboot() bool {
	if !s.HostRebooting || s.Stuck {
		return false
	}
	// The host has not reported since it went down.
	if s.Silent != "" || s.Unheard {
		return true
	}
	// The host is back, but its pod is not.
	expectsPod := s.Placed || s.HasPod
	return expectsPod && !s.Available
}

// newPodFails reports whether the pod of the current revision fails to start. A slow start is not a failure.
func (s Status) newPodFails() bool {
	hasCurrentPod := s.HasPod && s.Updated && !s.Unheard
	isStarting := !s.Terminating && !s.Ready
	hasError := s.Code.isError() || s.Restarts > 0
	return hasCurrentPod && isStarting && hasError
}

const rebootingMessage = "the host is rebooting"

// hostReason returns why the host is not available or not up to date, and which hosts it waits for.
func (b whyBuilder) hostReason(w Status) (reason, message string) {
	statusIsStale := w.Silent != "" || w.Unheard
	switch {
	case w.isAwayForReboot() && statusIsStale:
		return "", rebootingMessage
	case w.isAwayForReboot():
		return "", rebootingMessage + withPrefix("; ", w.Explain(b.ds.Name))
	case w.Silent != "":
		return "", w.Silent
	case isBehind(b.ds, &w):
		return "", behindMessage
	case !w.Placed && !w.HasPod:
		return "", "" // By has the reason
	case !w.Placed && !w.Terminating:
		return "", "the existing pod keeps running, but no new pod would be created on this host"
	case w.Code != CodeNone:
		reason = w.Code.String()
	}

	if wave := w.reportedWave(); w.Code == CodeWave && wave <= uint(len(b.course.Empty)) {
		number, all := b.course.shownNumber(wave)
		w.Detail, w.Reason = fmt.Sprintf("%d/%d", number, all), ""
	}
	return reason, w.Explain(b.ds.Name)
}
