package dashboard

import (
	"cmp"
	"net/http"
	"slices"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/route"
)

func (w *watcher) replaceJobs(jobs []batchv1.Job) {
	w.jobs = map[string]batchv1.Job{}
	for i := range jobs {
		w.jobChanged(&jobs[i], false)
	}
}

func (w *watcher) jobChanged(j *batchv1.Job, deleted bool) {
	if key := j.Namespace + "/" + j.Name; deleted {
		delete(w.jobs, key)
	} else {
		w.jobs[key] = *j
	}
}

// orderJobs sorts the Jobs for the overview: those that are done come last, and newer Jobs first.
func orderJobs(lines []report.JobLine) []report.JobLine {
	rank := map[bool]int{true: 1}
	return slices.SortedStableFunc(slices.Values(lines), func(a, b report.JobLine) int {
		return cmp.Or(rank[a.IsDone()]-rank[b.IsDone()], b.Created.Compare(a.Created.Time))
	})
}

type jobPage struct {
	Report *job.Report `json:"report"` // Hosts is omitted if there are many
	Groups []jobGroup  `json:"groups"` // only if there are many hosts
	Events *eventList  `json:"events"`
}

// jobGroup holds hosts with the same state and reason.
type jobGroup struct {
	First job.Host `json:"first"`
	Names []string `json:"names"` // at most maxListedHosts
	Count int      `json:"count"`
}

func (u user) getJob(r *http.Request) (any, error) {
	namespace, name, err := parseObjectName(r.URL.Query())
	if err != nil {
		return nil, err
	}
	ctx, page := r.Context(), jobPage{Report: &job.Report{}}
	if err := u.api.get(ctx, route.JobWhy.Path(namespace, name), nil, page.Report); err != nil {
		return nil, err
	}
	if len(page.Report.Hosts) > report.ManyHosts {
		for _, g := range report.GroupJobHosts(page.Report.Hosts) {
			page.Groups = append(page.Groups, jobGroup{First: g.First, Names: g.Names[:min(len(g.Names), maxListedHosts)], Count: len(g.Names)})
		}
		page.Report.Hosts = nil
	}
	page.Events = u.listEvents(ctx, "Job", namespace, name)
	return page, nil
}

func jobPath(namespace, name string) string {
	return "/apis/batch/v1/namespaces/" + namespace + "/jobs/" + name
}
