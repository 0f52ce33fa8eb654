package progress

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/metrics"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

func (m *Manager) stageOf(name types.NamespacedName, d *specs.Entry) daemonset.Stage {
	s := daemonset.Stage{Waves: uint(len(d.Waves))}
	if o, ok := m.Store.Get(objects.StageKey(name)); s.Waves > 0 && ok {
		stored := objects.Stage(o.Version)
		s.Number, s.Failed, s.Stored = stored.Number(d.PlanOf()), stored.HasFailed(d.PlanOf()), stored.Identity()
		s.Inherited = s.Number > 0 && !objects.Exclusion(stored).IsFrom(d.Common)
	}
	return s
}

// WaveOf returns the wave of a host by its labels; 0 if it is not known.
func (m *Manager) WaveOf(d *specs.Entry, node string) uint {
	n, ok := m.Cache.Get(nodes.Resource, "", node)
	if !ok {
		return 0
	}
	return daemonset.WaveOf(d.Waves, n.GetLabels())
}

// CourseOf returns the waves of a DaemonSet's update, its stage and its gates. It requests a plan for when Recent ends.
func (m *Manager) CourseOf(d *specs.Entry) daemonset.WaveProgress {
	recent := len(d.Waves) > 0 && m.Now().Before(lateAt(d))
	if recent {
		d.WakeUpBy(lateAt(d))
	}
	return daemonset.WaveProgress{
		Waves: d.Waves, Stage: d.Common.Stage, Untried: d.Stage.Untried, Window: d.Window(m.Now()), Check: d.LastCheck(),
		Recent: recent, Update: d.Update, Empty: m.emptyWaves(d),
	}
}

// ApplyStage records that the stored stage of an update has changed.
func (m *Manager) ApplyStage(name types.NamespacedName) {
	if d, ok := m.specs.Entries[name]; ok {
		m.announceStage(name, d)
		d.InvalidateView()
		d.StatusStale = true
	}
}

// announceStage records the event for a new stage. Several doors may write the same stage, so the first door that is alive reports it.
func (m *Manager) announceStage(name types.NamespacedName, d *specs.Entry) {
	isFirstDoor := m.Fleet.SelfIsDoor() && m.hosts.Doors.Rank(m.Node.Name, "") == 0
	if !isFirstDoor || !m.localPods.Adopted || d.Object == nil {
		return
	}
	stage := m.stageOf(name, d)
	hasAdvanced := stage.Number > 0 && stage.Number < 2*stage.Waves && stage.Number != d.Common.Stage.Number
	if hasAdvanced && !stage.Failed {
		stored, _ := m.Store.Get(objects.StageKey(name))
		m.Events.Record(d.Reference(), corev1.EventTypeNormal, reasons.Wave, m.CourseOf(d).Entered(stage.Number)+", by "+cmp.Or(stored.Author, "picketd"))
	}
}

// wavePositions has the positions of the current updates in waves. Scrapes read it without waiting for the loop.
type wavePositions struct {
	mu  sync.Mutex
	all map[types.NamespacedName]metrics.Wave
}

func (w *wavePositions) Set(name types.NamespacedName, at daemonset.Position, check *wavecheck.Round) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if at.Wave == 0 {
		delete(w.all, name)
		return
	}
	if w.all == nil {
		w.all = map[types.NamespacedName]metrics.Wave{}
	}
	w.all[name] = metrics.Wave{Namespace: name.Namespace, DaemonSet: name.Name, Position: at, Check: check}
}

func (w *wavePositions) List() []metrics.Wave {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Values(w.all))
}
