package rollout

import (
	"context"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

// checkWave runs the check of the open wave, if this host is a door. next is the stage that the planner allows. It returns next if the
// check allows that stage too, and otherwise 0.
func (m *Manager) checkWave(ctx context.Context, name types.NamespacedName, d *specs.Entry, next uint, now time.Time) uint {
	wave, stage, c := d.CheckedWave(), d.Common.Stage, &d.Check
	// The waves end at once when all hosts are updated, but a protected canary must pass even if it is the only host.
	hasCanaryPod := d.HasProtectedCanary() && d.Object.Status.DesiredNumberScheduled > 0
	skipsStages := next > stage.Number+1 && !hasCanaryPod
	if wave == 0 || skipsStages || !d.IsPending() {
		*c = specs.WaveCheck{}
		return next
	}

	// A round is valid only for the plan and the stage in which it ran.
	plan := d.PlanOf()
	if c.Plan != plan || c.Stage != stage.Number {
		*c = specs.WaveCheck{Plan: plan, Stage: stage.Number}
	}
	if next == 0 {
		c.Soaked = time.Time{}
	} else if c.Soaked.IsZero() {
		c.Soaked = now
	}

	if !m.isActiveDoor() {
		noteOverdue(d, now)
		return 0
	}
	// No result could end a failed or paused wave.
	if stage.Failed || daemonset.Paused(d.Object) {
		return 0
	}
	if c.Round.FailsRevision {
		m.failWave(name, d, now)
		return 0
	}

	w := m.checkedWave(d, wave)
	setCheckedPods(d, w)
	switch checkPhaseOf(c, now) {
	case checkPassed:
		return next
	case checkDue:
		m.startRound(ctx, d, w, now)
	case checkBetweenRounds:
		d.WakeUpBy(nextRoundAt(c))
	case checkRunning, checkAwaitsPods: // the result, or a status, will cause the next plan
	}
	return 0
}

// checkPhase is the state of a door's check of the open wave.
type checkPhase int

const (
	checkAwaitsPods    checkPhase = iota // the wave has no pod to check yet
	checkDue                             // a round must start
	checkRunning                         // a round waits for Prometheus
	checkBetweenRounds                   // the last round has not ended the wave, and the next round is not due
	checkPassed                          // a recent round has passed that began after the wave could have ended
)

func checkPhaseOf(c *specs.WaveCheck, now time.Time) checkPhase {
	isSoaked := !c.Soaked.IsZero()
	switch {
	case c.Running:
		return checkRunning
	case len(c.Pods) == 0 && !isSoaked:
		return checkAwaitsPods
	case !now.Before(nextRoundAt(c)):
		return checkDue
	case !isSoaked || c.Round.Outcome != wavecheck.Passed:
		return checkBetweenRounds
	case c.Round.At.Before(c.Soaked):
		return checkDue // the round has not covered the end of the soak time, so it is repeated at once
	}
	return checkPassed
}

func nextRoundAt(c *specs.WaveCheck) time.Time {
	if c.Round.Early {
		return c.Round.At.Add(wavecheck.EarlyInterval)
	}
	return c.Round.At.Add(wavecheck.Interval)
}

// setCheckedPods records which pods must pass. If they have changed, it discards the last round: a promotion must not rely on a round
// for other pods.
func setCheckedPods(d *specs.Entry, w wavecheck.Wave) {
	var pods []wavecheck.Target
	for _, p := range w.Pods() {
		pods = append(pods, p.Target)
	}
	c := &d.Check
	if slices.Equal(pods, c.Pods) {
		return
	}
	c.Pods, c.Round = pods, wavecheck.Round{}
	if len(pods) > 0 {
		c.Round = wavecheck.Round{Outcome: wavecheck.Unknown, Message: "the check is about to run for the new pods", Early: true}
	}
	d.StatusStale = true
}

// noteOverdue lets a host that runs no queries report a wave that the doors should have ended by now.
func noteOverdue(d *specs.Entry, now time.Time) {
	c := &d.Check
	due := c.Soaked.Add(wavecheck.Interval)
	switch {
	case c.Soaked.IsZero():
		c.Round = wavecheck.Round{}
	case now.Before(due):
		d.WakeUpBy(due)
	default:
		c.Round = wavecheck.Round{At: due, Outcome: wavecheck.Unknown, Message: "no door has passed the check; for its results, run picket why on a door"}
	}
}

// startRound queries Prometheus outside the loop.
func (m *Manager) startRound(ctx context.Context, d *specs.Entry, w wavecheck.Wave, now time.Time) {
	d.Check.Running = true
	began, query, prometheus := d.Check, d.CheckQuery(), m.Prometheus
	fleetNow := m.FleetNow() // the times of the pods are those of other hosts
	go func() {
		var round wavecheck.Round
		if err := m.WhyNotQuery(ctx, prometheus, query); err != nil {
			round = wavecheck.Summarize(now, nil, err)
		} else {
			round = w.Judge(fleetNow, prometheus.Asker(ctx, query, fleetNow, w.Step()))
		}
		round.At = now
		_ = m.Do(ctx, func() error { // fails only when the agent stops
			c := &d.Check
			isSameCheck := c.Running && c.Plan == began.Plan && c.Stage == began.Stage
			if !isSameCheck {
				return nil
			}
			c.Running = false
			// Any pod of the wave can fail the revision. Other outcomes count only for the pods that the round has checked.
			if round.FailsRevision || slices.Equal(c.Pods, began.Pods) {
				c.Round = round
			}
			d.MarkDirty()
			return nil
		})
	}()
}

// checkedWave selects the pods for a round. Unreachable hosts are checked only if the update has replaced no other pod of the wave.
func (m *Manager) checkedWave(d *specs.Entry, wave uint) wavecheck.Wave {
	w := wavecheck.Wave{First: wave == 1, Soak: d.Waves[wave-1].Soak, Hold: d.Waves[wave-1].Hold}
	w.Alone = d.Object.Status.UpdatedNumberScheduled == d.Object.Status.DesiredNumberScheduled
	w.MaxRestarts, w.MaxRestartsSet = daemonset.MaxRestarts(d.Object)
	if protect.IsOn(d.Object.Annotations) {
		w.MaxSilence, w.SilentSince = protect.ProgressDeadline(d.Object.Annotations), d.Check.Round.SilentSince
	}
	revision := specs.CurrentRevision(d.Revisions)
	var unreachable, old []wavecheck.Pod
	for _, s := range m.progress.StatusesOf(d) {
		if !s.Placed || !s.Available {
			continue
		}
		// A new pod is checked only in its own wave. The old pods of all waves serve as the baseline.
		isCurrent := s.Updated && s.Revision == revision
		if isCurrent && m.progress.WaveOf(d, s.Node) != wave {
			continue
		}
		isReplaced, isReachable := isCurrent && !s.Kept, s.Silent == ""
		var list *[]wavecheck.Pod
		switch {
		case isReplaced && isReachable:
			list = &w.Replaced
		case isReplaced:
			list = &unreachable
		case !isReachable:
			continue
		case isCurrent:
			list = &w.Kept
		default:
			list = &old
		}
		if len(*list) < wavecheck.MaxHosts {
			*list = append(*list, checkedPod(d.Object, s))
		}
	}
	if len(w.Replaced) == 0 {
		w.Replaced = unreachable
	}
	for _, p := range old {
		w.Old = append(w.Old, p.Target)
	}
	return w
}

// checkedPod returns the available pod of a status.
func checkedPod(ds *appsv1.DaemonSet, s daemonset.Status) wavecheck.Pod {
	p := wavecheck.Pod{
		Target:      wavecheck.Target{Host: s.Node, Namespace: ds.Namespace, Pod: daemonset.PodName(ds.Name, s.PodUID)},
		Began:       s.Created,
		Started:     s.Created.Add(time.Second), // a status has whole seconds
		Ready:       s.Since.Add(-time.Duration(ds.Spec.MinReadySeconds) * time.Second),
		Available:   s.Since,
		Disruptions: int(s.Trial.Disruptions),
	}
	first := s.Trial.Since
	if !first.IsZero() && first.Before(p.Began) { // an earlier pod of this attempt was disrupted
		p.Began = first
	}
	if s.LastRestart.After(p.Available) { // the pod stayed ready, but its soak time began again
		p.Ready, p.Available = s.LastRestart, s.LastRestart
	}
	if surges(ds) && !s.Kept { // the old pod runs until the new pod is available, and then has its grace period
		grace := ptr.Deref(ds.Spec.Template.Spec.TerminationGracePeriodSeconds, corev1.DefaultTerminationGracePeriodSeconds)
		p.Started = s.Since.Add(time.Duration(grace+1) * time.Second)
	}
	return p
}

func surges(ds *appsv1.DaemonSet) bool {
	update := ds.Spec.UpdateStrategy.RollingUpdate
	if update == nil {
		return false
	}
	surge, _ := intstr.GetScaledValueFromIntOrPercent(update.MaxSurge, 1, true) // 0 if it is not set
	return surge > 0
}

// failWave stores that the revision has failed its check. All hosts then halt, and a door rolls back if the DaemonSet asks for that.
func (m *Manager) failWave(name types.NamespacedName, d *specs.Entry, now time.Time) {
	d.WakeUpBy(now.Add(core.Tick))
	before, _ := m.Store.Get(objects.StageKey(name))
	stored := objects.Stage(before.Version)
	stage, ok := objects.NewFailedStage(d.Common, d.Check.Plan, d.Check.Stage, stored)
	isViewCurrent := ok && stored.Identity() == d.Common.Stage.Stored
	if !isViewCurrent || !m.Fleet.CatchUp.Has(cluster.InitialSync) {
		return // the loop is about to apply a later version or stage
	}
	if err := m.commitFailedCheck(name, d, stage.Write(name)); err != nil {
		m.ReportFailure(reasons.WaveNotFailed, fmt.Errorf("cannot record that DaemonSet %s has failed its check: %w", name, err))
		return
	}
	text := fmt.Sprintf("revision %s has failed in wave %d: %s", d.CurrentTitle(), d.CheckedWave(), d.Check.Round.Message)
	m.Log.Warn(text, "daemonset", name)
	m.Events.Record(d.Reference(), corev1.EventTypeWarning, reasons.CheckFailed, text)
}
