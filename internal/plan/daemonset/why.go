package daemonset

import (
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/overrides"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/wavecheck"
	"github.com/picketd/picket/internal/spec/window"
)

// Why describes a DaemonSet's rollout and the state of each host, as the responding host knows them. `picket why` prints it.
type Why struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata"` // namespace, name, uid and generation of the DaemonSet
	Rollout           WhyRollout        `json:"rollout"`
	// Waves are those of the annotation picket.io/waves; none if the DaemonSet has no waves.
	Waves []WhyWave `json:"waves,omitempty"`
	// Settings are those of a protected DaemonSet, with their sources.
	Settings []protect.Setting `json:"settings,omitempty"`
	// Window is the maintenance window. Check is the responding host's last result of the open wave's check.
	Window window.State     `json:"window,omitzero"`
	Check  *wavecheck.Round `json:"check,omitempty"`
	// Failure is the stored failure of an update, until it is corrected or accepted.
	Failure *failure.Failure `json:"failure,omitempty"`
	// Images are the tagged images of the current revision.
	Images []WhyImage `json:"images,omitempty"`
	Hosts  []WhyHost  `json:"hosts"` // in the order of their turns
	// Omitted is how many hosts OmitWell has left out.
	Omitted int `json:"omitted,omitempty"`
}

// OmitWell removes the hosts whose pod is available and up to date, which are nearly all hosts of a large fleet.
func (w *Why) OmitWell() {
	all := len(w.Hosts)
	w.Hosts = slices.DeleteFunc(w.Hosts, func(h WhyHost) bool {
		isNotable := h.Reason != "" || h.LabelsChanged || h.Anomaly
		isDone := h.Placed && h.Current && h.State == reasons.Available
		return isDone && !isNotable
	})
	w.Omitted = all - len(w.Hosts)
}

// WhyRollout describes the rollout as a whole.
type WhyRollout struct {
	// State is Complete, Progressing, Blocked, Held, Paused, WaitingForDelete, NoHosts, WaitingForWindow, WaitingForReboot or RolledBack,
	// from package reasons.
	State   string `json:"state"`
	Message string `json:"message"` // one sentence
	// Command is a command that lets the rollout continue, if there is one.
	Command      string `json:"command,omitempty"`
	Revision     int64  `json:"revision"` // the current one, as `rollout history` numbers it
	RevisionHash string `json:"revisionHash"`
	Desired      int32  `json:"desired"`
	Updated      int32  `json:"updated"`
	Available    int32  `json:"available"`
	// Files names the manifest files that made the last change, if files made it.
	Files string `json:"files,omitempty"`
}

// WhyImage is the digest that all hosts use for a tag.
type WhyImage struct {
	Reference string `json:"reference"`
	// Digest is the digest of the manifest or index. It is empty if the lookup failed, so that each host follows its pull policy.
	Digest string `json:"digest,omitempty"`
	// Reason and Message are set if the lookup has failed. Reason is one of ConditionImages.
	Reason  string `json:"reason,omitempty"`
	Message string `json:"message,omitempty"`
}

// WhyHost describes one host of the fleet.
type WhyHost struct {
	Host   string `json:"host"`
	Placed bool   `json:"placed"`
	// Wave is the number of the host's wave, from 1; 0 if there are no waves, or if the DaemonSet is not placed on the host.
	Wave int `json:"wave,omitempty"`
	// Guess: the host has sent no status for this generation. Placed and By are then derived from its labels and taints.
	Guess bool `json:"guess,omitempty"`
	// By is the label or taint that decides; empty if the DaemonSet requires none.
	By           string `json:"by,omitempty"`
	Pod          string `json:"pod,omitempty"`
	Revision     int64  `json:"revision,omitempty"` // 0 if it is no longer in the history
	RevisionHash string `json:"revisionHash,omitempty"`
	Current      bool   `json:"current"`
	// State is Available, Ready, NotReady, Updating, Terminating, Failed, Silent, NoPod, NotPlaced or Rebooting, from package reasons.
	State string `json:"state"`
	// Since is when that state began, as far as is known.
	Since *metav1.Time `json:"since,omitempty"`
	// Until is when the host's soak time, minReadySeconds or back-off ends. FailsAt is when its new pod fails unless it becomes available.
	Until   *metav1.Time `json:"until,omitempty"`
	FailsAt *metav1.Time `json:"failsAt,omitempty"`
	// Message is why the host is not available or not up to date. Reason is the host's code for that, such as CrashLoopBackOff.
	Reason  string `json:"reason,omitempty"`
	Message string `json:"message,omitempty"`
	// Disruptions counts the disruptions of the current revision's pod to which picket.io/max-restarts applies.
	Disruptions int `json:"disruptions,omitempty"`
	// Compared: the host compares its new pod with its old pod now. Anomaly: that shows an anomaly, or did so at the end of its wave.
	Compared bool `json:"compared,omitempty"`
	Anomaly  bool `json:"anomaly,omitempty"`
	// Override is the number of the override in the revision of the host's pod, or of the override that a new pod would get; 0 for none.
	// OverrideNodes is its selector. OverrideName is its name, or its selector if it has no name.
	Override      int    `json:"override,omitempty"`
	OverrideName  string `json:"overrideName,omitempty"`
	OverrideNodes string `json:"overrideNodes,omitempty"`
	// LabelsChanged: the pod was created for other labels. Another override matches now, or a value that was copied from the Node differs.
	LabelsChanged bool `json:"labelsChanged,omitempty"`
}

// NewWhy returns the Why of a DaemonSet with its history. statuses are in the order of the hosts' turns; nodes are keyed by name.
func NewWhy(ds *appsv1.DaemonSet, history []*appsv1.ControllerRevision, statuses []Status, nodes map[string]*corev1.Node, course WaveProgress) *Why {
	if course.Window.Closed {
		statuses = slices.Clone(statuses)
		course.addWindow(statuses)
	}
	b := whyBuilder{ds: ds, history: history, statuses: statuses, nodes: nodes, course: course, sets: map[string]*overrides.Set{}}
	why := &Why{ObjectMeta: metav1.ObjectMeta{Namespace: ds.Namespace, Name: ds.Name, UID: ds.UID, Generation: ds.Generation}, Rollout: b.describeRollout()}
	why.Window = course.Window
	why.Check = course.Check
	why.Failure = course.Failure
	why.Settings = protect.Settings(ds.Annotations)
	why.Hosts = slices.Grow(why.Hosts, len(statuses))
	for _, w := range statuses {
		why.Hosts = append(why.Hosts, b.describeHost(w, nodes[w.Node]))
	}
	if why.Rollout.State == reasons.NoHosts {
		why.Rollout.Message, why.Rollout.Command = b.noHosts(why.Hosts)
	}
	b.addWaves(why)
	return why
}

// whyBuilder holds the arguments of one call of NewWhy.
type whyBuilder struct {
	ds       *appsv1.DaemonSet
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

// revisionNumber returns a revision's number, 0 if it is not in the history.
func (b whyBuilder) revisionNumber(hash string) int64 {
	for _, r := range b.history {
		if RevisionHash(r) == hash {
			return r.Revision
		}
	}
	return 0
}

func (b whyBuilder) describeHost(w Status, node *corev1.Node) WhyHost {
	h := WhyHost{Host: w.Node, State: stateOf(w)}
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
	h.Since = timeOrNil(since)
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

func (b whyBuilder) addOverride(h *WhyHost, w Status, node *corev1.Node) {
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
	return reason, w.Explain(b.ds.Name)
}
