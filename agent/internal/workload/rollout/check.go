package rollout

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster"
	"github.com/picketd/picket/internal/wavecheck"
)

// holdGrace is how long the failures of a new pod do not count in a held wave. Prometheus returns samples of that age.
const holdGrace = 5 * time.Minute

// checkWave runs the check of the open wave, if this host is a door. next is the stage that the planner allows. It returns next if the
// check allows that stage too, and otherwise 0.
func (m *Manager) checkWave(ctx context.Context, name types.NamespacedName, d *specs.Entry, next uint, now time.Time) uint {
	wave, stage, c := d.CheckedWave(), d.Common.Stage, &d.Check
	if wave == 0 || next > stage.Number+1 || !d.IsPending() {
		*c = specs.WaveCheck{}
		return next
	}
	if plan := d.PlanOf(); c.Plan != plan || c.Stage != stage.Number {
		*c = specs.WaveCheck{Plan: plan, Stage: stage.Number}
	}
	if next == 0 {
		c.Soaked = time.Time{}
	} else if c.Soaked.IsZero() {
		c.Soaked = now
	}
	due := c.Round.At.Add(wavecheck.Interval)
	confirms := next != 0 && c.Round.Outcome == wavecheck.Passed
	switch {
	case m.CheckWritable(core.AnyKey) != nil:
		noteOverdue(d, now)
	case stage.Failed, daemonset.Paused(d.Object), c.Running:
	case c.Failures >= wavecheck.MaxFailures:
		m.failWave(name, d, now)
	case confirms && !c.Round.At.Before(c.Soaked) && now.Before(due):
		return next
	case confirms, !now.Before(due):
		m.startRound(ctx, d, wave, now)
	default:
		d.WakeUpBy(due)
	}
	return 0
}

// noteOverdue lets a host that runs no queries report a wave that the doors should have ended by now.
func noteOverdue(d *specs.Entry, now time.Time) {
	c := &d.Check
	switch due := c.Soaked.Add(wavecheck.Interval); {
	case c.Soaked.IsZero():
		c.Round = wavecheck.Round{}
	case now.Before(due):
		d.WakeUpBy(due)
	default:
		c.Round = wavecheck.Round{At: due, Outcome: wavecheck.Unknown, Message: "no door has passed the check; for its results, run picket why on a door"}
	}
}

// startRound queries Prometheus outside the loop.
func (m *Manager) startRound(ctx context.Context, d *specs.Entry, wave uint, now time.Time) {
	t := m.checkTargets(d, wave, now)
	if len(t.replaced)+len(t.kept) == 0 && d.Check.Soaked.IsZero() {
		return // a status will cause the next plan
	}
	d.Check.Running = true
	began, query, prometheus := d.Check, d.CheckQuery(), m.Prometheus
	go func() {
		results, err := prometheus.Run(ctx, query, slices.Concat(t.replaced, t.kept))
		round := wavecheck.Summarize(now, results, err)
		replaced := wavecheck.Round{Hosts: results[:min(len(results), len(t.replaced))]}
		blames := replaced.Blames(wave == 1, func(host string) bool { return t.settled[host] })
		if blames {
			round = round.Against(prometheus.Run(ctx, query, t.old))
		}
		_ = m.Do(ctx, func() error { // fails only when the agent stops
			if c := &d.Check; c.Running && c.Plan == began.Plan && c.Stage == began.Stage {
				if c.Running, c.Round, c.Failures = false, round, 0; blames && round.Outcome == wavecheck.Failed {
					c.Failures = began.Failures + 1
				}
				d.MarkDirty()
			}
			return nil
		})
	}()
}

// roundTargets are the pods that one round queries.
type roundTargets struct {
	replaced []wavecheck.Target
	// kept are the wave's unchanged pods. They must pass, because they may have a change of an earlier revision that the later waves lack.
	// Their failure says nothing against this revision.
	kept    []wavecheck.Target
	old     []wavecheck.Target // the update has not reached them
	settled map[string]bool    // the hosts that are in the second half of their soak time
}

// checkTargets selects the pods for a round. Unreachable hosts are checked only if the update has replaced no other pod of the wave.
func (m *Manager) checkTargets(d *specs.Entry, wave uint, now time.Time) roundTargets {
	grace, revision := d.Waves[wave-1].Soak/2, specs.CurrentRevision(d.Revisions)
	if d.Waves[wave-1].Hold {
		grace = holdGrace
	}
	var unreachable []wavecheck.Target
	t := roundTargets{settled: map[string]bool{}}
	for _, s := range m.progress.StatusesOf(d) {
		list := &t.replaced
		switch current := s.Updated && s.Revision == revision; {
		case !s.Placed || !s.Available || current && m.progress.WaveOf(d, s.Node) != wave || (!current || s.Kept) && s.Silent != "":
			continue
		case !current:
			list = &t.old
		case s.Kept:
			list = &t.kept
		case s.Silent != "":
			list = &unreachable
		}
		if len(*list) < wavecheck.MaxHosts {
			*list = append(*list, wavecheck.Target{Host: s.Node, Namespace: d.Object.Namespace, Pod: daemonset.PodName(d.Object.Name, s.PodUID)})
			t.settled[s.Node] = !now.Before(s.Since.Add(grace))
		}
	}
	if len(t.replaced) == 0 {
		t.replaced = unreachable
	}
	return t
}

// failWave stores that the revision has failed its check. All hosts then halt, and a door rolls back if the DaemonSet asks for that.
func (m *Manager) failWave(name types.NamespacedName, d *specs.Entry, now time.Time) {
	d.WakeUpBy(now.Add(core.Tick))
	before, _ := m.Store.Get(objects.StageKey(name))
	stored := objects.Stage(before.Version)
	stage, ok := objects.NewFailedStage(d.Common, d.Check.Plan, d.Check.Stage, stored)
	if !ok || stored.Identity() != d.Common.Stage.Stored || !m.Fleet.CatchUp.Has(cluster.InitialSync) {
		return // the loop is about to apply a later version or stage
	}
	if err := m.commitFailedCheck(name, d, stage.Write(name)); err != nil {
		m.ReportFailure("WaveNotFailed", fmt.Errorf("cannot record that DaemonSet %s has failed its check: %w", name, err))
		return
	}
	text := fmt.Sprintf("revision %s has failed in wave %d: %s", specs.CurrentRevision(d.Revisions), d.CheckedWave(), d.Check.Round.Message)
	m.Log.Warn(text, "daemonset", name)
	m.Events.Record(d.Reference(), corev1.EventTypeWarning, wavecheck.ReasonFailed, text)
}
