package dashboard

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// This file describes an update for the overview: its canaries, and why it has stopped.

// isHeldByAnomaly reports whether an anomaly is what blocks the rollout. A single anomaly does not hold a large wave.
func isHeldByAnomaly(ds *appsv1.DaemonSet, why *whyinfo.Why) bool {
	return why.Rollout.State == reasons.Blocked && report.ConditionOf(ds, daemonset.ConditionBlocked).Reason == reasons.AnomalyHeld
}

func anomalousHosts(why *whyinfo.Why) (names []string) {
	for _, h := range why.Hosts {
		if h.Anomaly {
			names = append(names, h.Host)
		}
	}
	return names
}

// hostList has the first names of some hosts.
type hostList struct {
	Names []string `json:"names"`
	Count int      `json:"count"`
}

// newHostList returns nil if there are no hosts.
func newHostList(names []string) *hostList {
	if len(names) == 0 {
		return nil
	}
	return &hostList{Names: names[:min(len(names), maxListedHosts)], Count: len(names)}
}

// canariesOf returns the hosts of the first wave, until that wave has ended. It evaluates the labels, because the API's response omits a
// canary that is well. nodes are in the order of the row's cells.
func canariesOf(ds *appsv1.DaemonSet, why *whyinfo.Why, row *daemonSetRow, nodes []corev1.Node) (names []string) {
	waves := daemonset.WavesOf(ds)
	inFirstWave := len(why.Waves) > 0 && why.Waves[0].State != whyinfo.WaveDone
	if len(waves) == 0 || !inFirstWave {
		return nil
	}
	for i := range nodes {
		if row.Cells[i] != cellNone && daemonset.WaveOf(waves, nodes[i].Labels) == 1 {
			names = append(names, nodes[i].Name)
		}
	}
	return names
}

// leadWithCause rewrites the problem of an update that has failed or is held by an anomaly. The cause comes first, then the log line, and
// then the state of the rollout. Other problems are left as they are.
func (f *watchedSet) leadWithCause(p *problem) {
	ds, why := f.input.DaemonSet, f.input.Why
	if why == nil {
		return
	}
	failed, rollout := report.ConditionOf(ds, failure.ConditionFailed), why.Rollout
	switch {
	case p.Reason == reasons.RolledBack:
		p.Message, p.Details = failed.Message, slices.Concat(describeRollback(ds, why), p.Details)
	case p.Reason == reasons.Blocked && isHeldByAnomaly(ds, why):
		p.Title, p.Reason = "An anomaly holds the update", reasons.AnomalyHeld
		if hosts := newHostList(anomalousHosts(why)); hosts != nil {
			p.Hosts, p.Count = hosts.Names, hosts.Count
		}
		state := fmt.Sprintf("%d of %d pods are updated; the update continues by itself if the anomaly ends", rollout.Updated, rollout.Desired)
		p.Message, p.Details = strings.Join(f.evidence.findings, "; "), slices.Concat([]string{state}, p.Details)
	case p.Reason == reasons.Blocked && failed.Reason == reasons.Halted:
		p.Message, p.Details = failed.Message, slices.Concat([]string{rollout.Message}, p.Details)
	case p.Reason == reasons.Retrying && !f.evidence.subject.isAnomaly: // its message is the cause
	default:
		return
	}
	p.LogLine = f.evidence.logLine
}

// describeRollback returns how far a rollback has come, what stops it, and the advice that replaces a command.
func describeRollback(ds *appsv1.DaemonSet, why *whyinfo.Why) []string {
	r := why.Rollout
	lines := []string{fmt.Sprintf("%d of %d pods run the restored revision", r.RestoredPods(), r.Desired)}
	if daemonset.Paused(ds) {
		lines[0] += "; the rollout is paused"
	}
	for _, kind := range []appsv1.DaemonSetConditionType{daemonset.ConditionBlocked, failure.ConditionBothFail} {
		c := report.ConditionOf(ds, kind)
		if c.Status == corev1.ConditionTrue && c.Reason != reasons.RolledBack { // that reason would repeat the title
			lines = append(lines, c.Message)
		}
	}
	switch {
	case why.Failure != nil && why.Failure.MayBeHostFault():
		lines = append(lines, failure.HostAdvice)
	case r.Command == "" && r.Files != "":
		lines = append(lines, revisionmeta.CorrectFiles(r.Files))
	}
	return lines
}
