// Package comparison measures the pods of DaemonSets, and lets package anomaly compare each soaking pod with the pod that it has replaced.
// The loop only says which pods matter, and reads the results. Measure does all I/O, outside the loop.
package comparison

import (
	"cmp"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/localpods"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/progress"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/anomaly"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/trial"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/sys/chans"
)

// maxAge is how long a result without an anomaly lets a wave end.
const maxAge = 3 * anomaly.Interval

// Manager connects the loop and Measure.
type Manager struct {
	*core.Env
	specs     *specs.Manager
	localPods *localpods.Manager
	progress  *progress.Manager

	// Wake asks for a call of Measure, because the log of a replaced pod is about to expire.
	Wake chan struct{}
	// PressureWanted asks for a measurement of the host's resources, and a call of ObservePressure.
	PressureWanted chan struct{}

	pressure nodes.PressureSample // owned by the loop

	mu       sync.Mutex
	subjects map[types.NamespacedName]subject // written by the loop
	results  map[types.NamespacedName]result  // written by Measure

	watches map[types.NamespacedName]*watch // owned by Measure
}

// phase is the part that a pod has in an update.
type phase uint8

const (
	phaseWaiting  phase = iota // no update has reached the pod, or its wave has not begun
	phaseCompared              // the pod is new, and its wave is open
	phasePassed                // its wave has ended
)

// subject is the pod of a DaemonSet on this host, as the last plan has seen it.
type subject struct {
	owner             corev1.ObjectReference
	pod               types.UID // "" if there is none, or it is terminating
	podName, revision string
	available, works  bool
	kept              bool // see daemonset.Pod
	phase             phase
	soak              time.Duration
	isDue             bool   // the comparison can end, so it must not wait for the next interval
	ran               string // see ranEverywhere
	pressure          anomaly.Signal
}

type result struct {
	pod              types.UID
	loaded, unproven bool
	anomaly.Result
}

// New returns a Manager.
func New(env *core.Env, specs *specs.Manager, localPods *localpods.Manager, progress *progress.Manager) *Manager {
	return &Manager{
		Env: env, specs: specs, localPods: localPods, progress: progress,
		Wake: make(chan struct{}, 1), PressureWanted: make(chan struct{}, 1),
		subjects: map[types.NamespacedName]subject{}, results: map[types.NamespacedName]result{}, watches: map[types.NamespacedName]*watch{},
	}
}

func (m *Manager) isCompared(d *specs.Entry) bool {
	hasWaves := d.Object != nil && len(d.Waves) > 0
	return hasWaves && protect.AnomalyPolicy(d.Object.Annotations) != protect.AnomalyIgnore
}

// Follow passes the result of a plan to Measure. It runs in the loop.
func (m *Manager) Follow(name types.NamespacedName, d *specs.Entry) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.isCompared(d) {
		delete(m.subjects, name)
		return
	}
	s := m.subjectOf(d)
	r := m.results[name]
	s.isDue = r.pod == s.pod && !r.End.IsZero() && !m.Now().Before(r.End)
	if s != m.subjects[name] && s.pod != "" {
		chans.Signal(m.Wake)
	}
	// A measurement between two pods shows which of them has caused a pressure.
	if s.pod != m.subjects[name].pod {
		chans.Signal(m.PressureWanted)
	}
	m.subjects[name] = s
}

func (m *Manager) subjectOf(d *specs.Entry) subject {
	s, own := subject{owner: d.Reference(), ran: ranEverywhere(d.Revisions)}, d.OwnStatus
	h := m.localPods.Pods.ByUID[own.PodUID]
	if h == nil || own.Terminating {
		return s
	}
	s.pod, s.podName, s.revision, s.available, s.works = own.PodUID, h.Pod.Name, own.Revision, own.Available, works(own)
	s.kept = own.Kept
	s.pressure = anomaly.JudgePressure(d.Memory.Pressure.NewConditions())
	switch {
	case own.Trial.Health.Has(trial.Compared):
		s.phase, s.soak = phaseCompared, anomaly.SoakOf(d.Waves[m.waveOf(d)-1].Soak)
	case own.Updated && m.isWaveOver(d):
		s.phase = phasePassed
	}
	return s
}

func (m *Manager) waveOf(d *specs.Entry) uint {
	return daemonset.WaveOf(d.Waves, m.Node.Current.Labels)
}

func (m *Manager) isWaveOver(d *specs.Entry) bool {
	return d.Common.Stage.HasEnded(m.waveOf(d)) || d.Common.Stage.IsReleased()
}

// StateOf returns the planner's fact about the pods of a DaemonSet on this host. It runs in the loop.
func (m *Manager) StateOf(name types.NamespacedName, d *specs.Entry, pods []daemonset.Pod) anomaly.State {
	if !m.isCompared(d) {
		return anomaly.Ignored
	}
	r := m.resultOf(name)
	hasResult := r.isAboutOneOf(pods)
	isKept := len(pods) == 1 && pods[0].Kept
	isOnTrial := hasResult && r.unproven
	switch {
	case isKept && r.loaded && !isOnTrial: // a revision that only relabels a pod neither begins a trial nor ends one
		return anomaly.Ignored
	case !hasResult:
		return anomaly.Pending
	case r.hasFindings() && protect.AnomalyPolicy(d.Object.Annotations) == protect.AnomalyWarn:
		// With Hold, the planner gets only an anomaly that can hold. See ReportWarning.
		return anomaly.Anomalous
	}
	return r.stateAt(m.Now())
}

// NameAnomaly adds to this host's status which anomaly holds its wave, if one does. It runs in the loop.
func (m *Manager) NameAnomaly(name types.NamespacedName, d *specs.Entry, s *daemonset.Status) {
	if s.Code.String() != reasons.Anomaly {
		return
	}
	pressure := anomaly.JudgePressure(m.currentPressureWatch(d).NewConditions()) // the result may not have it yet
	s.Detail = cmp.Or(pressure.Brief, m.resultOf(name).Brief())
	s.Reason = ""
	s.Reason = s.Explain(name.Name)
}

// ReportWarning adds to this host's status an anomaly that only warns, although the DaemonSet has Hold. It leaves it out during the waves
// between the first and the last, which would take it for an accepted anomaly. It runs in the loop.
func (m *Manager) ReportWarning(name types.NamespacedName, d *specs.Entry, s *daemonset.Status) {
	r, stage := m.resultOf(name), d.Common.Stage
	isOfNewPod := r.pod == s.PodUID && s.Updated && !s.Kept
	isUnambiguous := stage.OpenWave() == 1 || stage.IsReleased()
	if isOfNewPod && isUnambiguous && r.hasFindings() {
		s.Trial.Health |= trial.Anomalous
	}
}

// EndOf returns daemonset.Observed.ComparisonEnd.
func (m *Manager) EndOf(name types.NamespacedName, pods []daemonset.Pod) time.Time {
	if r := m.resultOf(name); r.isAboutOneOf(pods) {
		return r.End
	}
	return time.Time{}
}

func (r result) isAboutOneOf(pods []daemonset.Pod) bool {
	return slices.ContainsFunc(pods, func(p daemonset.Pod) bool { return p.UID == string(r.pod) && !p.Terminating })
}

func (r result) hasFindings() bool { return len(r.Findings()) > 0 }

// plansLike reports whether the loop derives the same status from both results.
func (r result) plansLike(other result, now time.Time) bool {
	hasSameFindings := r.hasFindings() == other.hasFindings() && r.Brief() == other.Brief()
	return r.stateAt(now) == other.stateAt(now) && r.End.Equal(other.End) && hasSameFindings
}

func (r result) stateAt(now time.Time) anomaly.State {
	if r.State() == anomaly.Unnoticed && now.Sub(r.At) > maxAge {
		return anomaly.Pending
	}
	return r.State()
}

func (m *Manager) resultOf(name types.NamespacedName) result {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.results[name]
}

// Result returns the last comparison of a DaemonSet's pod; zero if there is none. It is safe for concurrent use.
func (m *Manager) Result(name types.NamespacedName) anomaly.Result { return m.resultOf(name).Result }
