package dashboard

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

const (
	// maxListedHosts limits the host names of a problem or group.
	maxListedHosts = 12
	// maxDetails limits the pods whose full diagnosis is requested, for the hosts and for each daemon set.
	maxDetails = 5
)

// summary is the health report in the form that browsers show.
type summary struct {
	Fleet    string            `json:"fleet,omitempty"` // its name
	OK       bool              `json:"ok"`
	Hosts    report.HostCounts `json:"hosts"`
	Problems []problem         `json:"problems"`
	Jobs     []report.JobLine  `json:"jobs,omitempty"`
	HasStops bool              `json:"hasStops,omitempty"` // a user has stopped a daemon on some host
	Notes    []note            `json:"notes"`
}

type problem struct {
	report.Problem
	Title   string   `json:"title"`
	Count   int      `json:"count"` // of hosts
	Pod     string   `json:"pod,omitempty"`
	Details []string `json:"details,omitempty"`
	LogLine string   `json:"logLine,omitempty"` // of the pod that has stopped an update
	Times   times    `json:"times,omitempty"`   // of the first host; the row of the DaemonSet has those of its update
}

// details caches the full diagnoses from the pods' own hosts. Hosts send each other only a truncated reason.
type details struct {
	byPod map[string]detail
	stale bool // the problems may have changed since the diagnoses were requested
}

type detail struct {
	problem report.Problem // the diagnosis applies only while the reason and message are unchanged
	report.Diagnosis
}

func (d detail) belongsTo(p report.Problem) bool {
	return d.problem.Reason == p.Reason && d.problem.Message == p.Message
}

// onlyFailingHosts returns a copy of why that has only the hosts with a problem, an anomaly or a note. Unlike in `picket status`, a
// starting pod is no problem.
func onlyFailingHosts(why *whyinfo.Why, now time.Time) *whyinfo.Why {
	failing := *why
	failing.Hosts = nil
	for _, h := range why.Hosts {
		isMisscheduled := h.Pod != "" && !h.Placed
		isKept := h.LabelsChanged || h.Anomaly || isMisscheduled
		if report.HasProblem(h) {
			isKept = cellOf(h, now) != cellChanging
		}
		if isKept {
			failing.Hosts = append(failing.Hosts, h)
		}
	}
	return &failing
}

// summarize converts the health report, and adds the cached diagnoses. It omits rollouts that are merely in progress, which the rows show.
func (w *watcher) summarize(ctx context.Context, status *report.Status) *summary {
	byDaemonSet := map[string][]report.Problem{} // "" has the problems of hosts and Jobs
	for _, p := range status.Problems {
		key := p.DaemonSet
		if f := w.sets[key]; f == nil || f.row == nil { // a host reports a problem of a daemon set that the report does not list
			key = ""
		}
		if !p.Consequence && (key == "" || !p.IsProgress()) {
			byDaemonSet[key] = append(byDaemonSet[key], p)
		}
	}
	problems := w.appendProblems(ctx, []problem{}, byDaemonSet[""], &w.details)
	for _, line := range status.DaemonSets {
		key := line.Namespace + "/" + line.Name
		f, first := w.sets[key], len(problems)
		problems = w.appendProblems(ctx, problems, byDaemonSet[key], &f.details)
		for i := first; i < len(problems); i++ {
			f.leadWithCause(&problems[i])
		}
	}
	return &summary{
		Fleet: w.fleet, OK: len(problems) == 0, Hosts: status.Hosts, Problems: problems, Jobs: orderJobs(status.Jobs),
		HasStops: len(status.Stopped) > 0, Notes: notesOf(status),
	}
}

// appendProblems appends problems with their cached diagnoses. If the cache is stale, it starts to refresh it.
func (w *watcher) appendProblems(ctx context.Context, list []problem, problems []report.Problem, cache *details) []problem {
	if cache.stale {
		w.refreshDetails(ctx, cache, problems)
	}
	for _, p := range problems {
		var node corev1.Node
		if len(p.Hosts) > 0 {
			node = w.nodes[p.Hosts[0]]
		}
		q := problem{Problem: p, Title: titleOf(p, &node), Count: len(p.Hosts), Pod: p.Pod, Details: p.Details, Times: timesOfHost(&node)}
		q.Times.addPast(timeOrZero(p.Since))
		if d := cache.byPod[p.Pod]; d.belongsTo(p) {
			q.ApplyDiagnosis(d.Diagnosis)
		}
		q.Hosts = p.Hosts[:min(len(p.Hosts), maxListedHosts)]
		list = append(list, q)
	}
	return list
}

// refreshDetails requests the diagnoses of the problems in the background. A cached diagnosis is kept until the pod's host responds.
func (w *watcher) refreshDetails(ctx context.Context, cache *details, problems []report.Problem) {
	old := cache.byPod
	*cache = details{byPod: map[string]detail{}}
	for _, p := range problems {
		if p.Pod == "" || len(cache.byPod) == maxDetails {
			continue
		}
		cache.byPod[p.Pod] = old[p.Pod]
		if !old[p.Pod].belongsTo(p) {
			cache.byPod[p.Pod] = detail{problem: p}
		}
		go func() {
			d := detail{p, report.Diagnose(podReader{w.api}, p.Namespace, p.Pod)}
			w.do(ctx, func() {
				if d.Message != "" && cache.byPod[p.Pod].belongsTo(p) {
					cache.byPod[p.Pod] = d
				}
			})
		}()
	}
}
