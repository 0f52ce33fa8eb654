package report

import (
	"fmt"
	"slices"
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// Progress returns one line about a rollout, for a log. It has no countdown, so it changes only when the rollout does.
func Progress(why *whyinfo.Why) string {
	r := why.Rollout
	if r.State == reasons.Complete {
		return countedProgress(DaemonSetLine{Namespace: why.Namespace, Name: why.Name, Desired: r.Desired, Updated: r.Updated, Available: r.Available})
	}
	return why.Namespace + "/" + why.Name + ": " + r.Message
}

// describeErrors returns the causes of the pods' errors, to follow Progress. A failing container gets a fixed text, because its
// diagnosis changes with each restart.
func (s *Status) describeErrors(why *whyinfo.Why, now time.Time) (text string) {
	for _, g := range GroupHosts(why.Hosts) {
		if !HasError(g.First, now) {
			continue
		}
		cause := g.First.Message
		i := slices.IndexFunc(s.Problems, func(p Problem) bool {
			return p.DaemonSet == why.Namespace+"/"+why.Name && p.Reason == ReasonOf(g.First)
		})
		switch kind := kindOf(g.First); {
		case kind == reasons.CrashLoopBackOff:
			cause = "a container has failed"
		case kind == reasons.ReadinessProbe:
			cause = "the readiness probe fails"
		case i >= 0:
			cause = s.Problems[i].Message
		}
		text += "; " + daemonset.Named(g.Names) + ": " + cause
	}
	return text
}

// NextCommand returns a line with the command of a rollout.
func NextCommand(r whyinfo.Rollout) string { return CommandLabel(r) + ": " + r.Command }

// CommandLabel introduces the command of a rollout. The command of a failed update does not continue that update.
func CommandLabel(r whyinfo.Rollout) string {
	switch r.State {
	case reasons.NoHosts:
		return "To check the hosts, run"
	case reasons.Blocked, reasons.RolledBack:
		return "Suggested command"
	}
	return "To continue, run"
}

func countedProgress(d DaemonSetLine) string {
	return fmt.Sprintf("%s/%s: %d of %d pods are updated, %d available", d.Namespace, d.Name, d.Updated, d.Desired, d.Available)
}
