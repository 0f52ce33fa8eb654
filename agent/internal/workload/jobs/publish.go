package jobs

import (
	"errors"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/window"
)

func (r *run) report() *job.Report {
	report := job.Summarize(r.view(), r.m.Node.Current, r.OwnStatus)
	report.Generation = r.ShownGeneration
	return report
}

// publish puts the Job with its status into the cache.
func (r *run) publish() {
	shown := r.Job.Object.DeepCopy()
	if before, ok := r.m.Cache.Get(objects.ResourceJobs, shown.Namespace, shown.Name); ok && before.GetUID() == shown.UID {
		shown.Status = before.(*batchv1.Job).Status
	}
	shown.Generation = r.ShownGeneration
	r.report().ApplyTo(shown, r.m.Now())
	r.StatusStale = false
	r.m.Cache.Set(objects.ResourceJobs, shown)
}

// PublishAll publishes the Jobs that were loaded at startup.
func (m *Manager) PublishAll() {
	for _, r := range m.runs {
		if r.Job != nil {
			r.publish()
		}
	}
}

// publishStale publishes the Jobs whose status may have changed, limited by core.Pace. It returns how long the loop may sleep.
func (m *Manager) publishStale(now time.Time) time.Duration {
	began, soon := m.Now(), m.publishPace.NextRun(now)
	for _, r := range m.runs {
		if r.Job == nil || !r.StatusStale {
			continue
		}
		if now.Before(soon) || m.Now().Sub(began) > core.MaxRound/2 {
			return m.publishPace.NextRun(now).Sub(now)
		}
		r.publish()
		m.publishPace = m.PaceSince(began).AtLeast(core.BatchPause(len(m.hosts.Roster)))
	}
	return core.Tick
}

// find returns the run of a Job, or an API error.
func (m *Manager) find(name types.NamespacedName) (*run, error) {
	if r, ok := m.runs[objects.EntryName(name.Namespace, name.Name)]; ok && r.Job != nil {
		return r, nil
	}
	return nil, apierrors.NewNotFound(objects.ResourceJobs, name.Name)
}

// Report returns the state of a Job on each of its hosts, as far as this host knows.
func (m *Manager) Report(name types.NamespacedName) (*job.Report, error) {
	r, err := m.find(name)
	if err != nil {
		return nil, err
	}
	return r.report(), nil
}

// Promote ends the open wave of a Job, or all waves. It returns a message for the user.
func (m *Manager) Promote(name types.NamespacedName, p api.Promotion, author string) (string, error) {
	r, err := m.find(name)
	if err != nil {
		return "", err
	}
	if err := m.CheckWritable(core.AnyKey); err != nil {
		return "", apierrors.NewForbidden(objects.ResourceJobs, name.Name, err)
	}
	if p.Generation != 0 && p.Generation != r.ShownGeneration {
		return "", api.NewOtherGeneration(objects.ResourceJobs, name.Name, r.ShownGeneration, p.Generation)
	}
	m.progress.RefreshView(r.name, r.Entry)
	course := m.progress.CourseOf(r.Entry)
	why := course.Refusal(p.All, true)
	switch {
	case r.Job.Finish != nil:
		why = "the Job has finished"
	case len(r.Waves) == 0:
		why = "the Job has no waves"
	case why == "" && !p.All && r.report().Reason == reasons.WindowClosed:
		why = window.ErrUnfinishedWave.Error()
	}
	if why != "" {
		return "", apierrors.NewConflict(objects.ResourceJobs, name.Name, errors.New(why))
	}
	number, _ := r.Common.Stage.Promoted(p.All)
	if err := m.rollout.WriteStage(r.name, r.Entry, number, author); err != nil {
		return "", core.AsStatus(err)
	}
	r.publish() // so that the next request sees the new stage
	return course.Entered(number), nil
}
