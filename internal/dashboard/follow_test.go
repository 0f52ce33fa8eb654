//go:build realhost

package dashboard_test

import (
	"context"
	"path"
	"sync/atomic"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/history"
)

// subject is what a page shows, with the changes that a test makes to it. The conditions are JavaScript.
type subject struct {
	fleet *simulated
	hash  string
	// shown is true before the change, changed after it, and gone after the removal.
	shown, changed, gone string
	change, remove       func()
	// yaml is a line that the change adds to the object; "" if the page has no YAML.
	yaml string
}

// A viewer stays on each kind of page while its subject is changed, cut off and deleted.
func TestPagesFollowTheirSubject(t *testing.T) {
	t.Parallel()
	tests := map[string]func(*testing.T){}
	for name, newSubject := range map[string]func(*testing.T) subject{
		"pod": podSubject, "host": hostSubject, "DaemonSet": daemonSetSubject, "Job": jobSubject, "history": historySubject,
		"large fleet": largeFleetSubject,
	} {
		tests[name] = func(t *testing.T) { follow(t, newSubject(t)) }
	}
	runTogether(t, tests)
}

func follow(t *testing.T, s subject) {
	config := s.fleet.Config(t, "ann", "picket:viewers")
	connection := plugIn(config)
	b := open(t, config)
	b.look(s.hash)
	b.until(s.shown)
	if s.yaml != "" {
		b.script(`document.querySelector(".yaml summary").click()`)
		b.keeps(hasTextIn(".yaml[open] pre", "apiVersion:"))
	}

	s.change()
	b.keeps(s.changed)
	if s.yaml != "" {
		b.keeps(hasTextIn(".yaml[open] pre", s.yaml))
	}

	// The page keeps its contents, and says that they may be outdated.
	isOutdated := `/Cannot update this page|Not connected for/.test(document.querySelector("main").innerText)`
	connection.cut()
	b.keeps(isOutdated)
	b.stay()
	b.picture("outdated-"+path.Base(t.Name()), 1280, 900)

	connection.mend()
	b.until("!" + isOutdated)

	s.remove()
	b.keeps(s.gone)
	b.stay()
	b.picture("gone-"+path.Base(t.Name()), 1280, 900)
}

// isDeleted returns the condition that a page says that its object is gone, and offers no action on it.
func isDeleted(noun string) string {
	return hasTextIn(".status", "This "+noun+" no longer exists.") + ` && !document.querySelector("main [data-action]")`
}

func podSubject(t *testing.T) subject {
	s := simulateShop(t)
	pod := s.podOf("web", 1)
	s.Cache.Set(apitest.Pods, pod.DeepCopy())
	hasLog := hasTextIn(".log", "the first line")

	return subject{
		fleet: s, hash: "#/pod/default/" + pod.Name, shown: hasLog,
		change: func() {
			pod.Labels["tier"] = "front"
			s.Cache.Set(apitest.Pods, pod)
		},
		changed: hasTextIn(".labels", "tier=front") + " && " + hasLog, yaml: "tier: front",
		remove: func() { s.Cache.Delete(apitest.Pods, "default", pod.Name) },
		gone:   isDeleted("pod") + " && " + hasLog,
	}
}

func hostSubject(t *testing.T) subject {
	s := simulateShop(t)
	node := s.nodes["host-0002"].DeepCopy()

	return subject{
		fleet: s, hash: "#/host/host-0002", shown: hasTextIn(".badge", "ready"),
		change: func() {
			node.Spec.Unschedulable = true
			s.Cache.Set(apitest.Nodes, node)
		},
		changed: hasTextIn(".badge", "cordoned"), yaml: "unschedulable: true",
		remove: func() { s.Cache.Delete(apitest.Nodes, "", node.Name) },
		gone:   isDeleted("host"),
	}
}

// The update adds a section above the YAML, and a revision above the revision whose changes are open.
func daemonSetSubject(t *testing.T) subject {
	s := simulate(t, 4, 2, []string{"web"})
	s.update(t, "web", "", 0)

	return subject{
		fleet: s, hash: "#/daemonset/default/web", shown: hasTextIn(".revisions details[open]", "Changes from revision 1"),
		change: func() {
			s.sets["web"].object.Spec.Template.Labels["tier"] = "front"
			s.update(t, "web", zoneA, 1)
		},
		changed: hasTextIn("main", "Waves") + " && " + hasTextIn(".revisions li:nth-child(2) details[open]", "Changes from revision 1"),
		yaml:    "tier: front",
		remove:  func() { s.Cache.Delete(apitest.DaemonSets, "default", "web") },
		gone:    isDeleted("DaemonSet"),
	}
}

func jobSubject(t *testing.T) subject {
	jobs := batchv1.Resource("jobs")
	var current atomic.Pointer[job.Report]
	s := simulate(t, 3, 1, nil, func(o *api.Options) {
		o.JobReport = func(_ context.Context, name types.NamespacedName) (*job.Report, error) {
			report := current.Load()
			if report == nil {
				return nil, apierrors.NewNotFound(jobs, name.Name)
			}
			return report, nil
		}
	})
	publish := func(report *job.Report) {
		report.Name = "kernel"
		current.Store(report)
		object := &batchv1.Job{ObjectMeta: report.ObjectMeta}
		report.ApplyTo(object, time.Now())
		s.Cache.Set(jobs, object)
	}
	publish(jobReports()["kernel"])

	return subject{
		fleet: s, hash: "#/job/default/kernel", shown: hasTextIn("main", "waiting for its turn"),
		change:  func() { publish(jobReports()["migrate"]) },
		changed: hasTextIn(".badge", "Failed"), yaml: "reason: " + job.ReasonBackoffLimitExceeded,
		remove: func() {
			current.Store(nil)
			s.Cache.Delete(jobs, "default", "kernel")
		},
		gone: isDeleted("Job"),
	}
}

// The history keeps the changes of a DaemonSet that was deleted.
func historySubject(t *testing.T) subject {
	var changes atomic.Pointer[[]history.Change]
	changes.Store(&[]history.Change{})
	s := simulate(t, 3, 1, []string{"web"}, func(o *api.Options) {
		o.History = func(context.Context) (history.List, error) {
			return history.List{Limit: 500, Changes: *changes.Load()}, nil
		}
	})
	hasChange := hasTextIn("main", "image web:1 -> web:2")

	return subject{
		fleet: s, hash: "#/history", shown: hasTextIn("main", "No changes yet."),
		change: func() {
			changes.Store(&[]history.Change{{
				Time: time.Now(), Revision: history.Revision{Namespace: "default", DaemonSet: "web", Number: 2},
				Changed: []string{"image web:1 -> web:2"},
			}})
		},
		changed: hasChange,
		remove:  func() { s.Cache.Delete(apitest.DaemonSets, "default", "web") },
		gone:    hasChange,
	}
}

// A promotion during a pause changes the waves, but not the DaemonSet. The fleet then loses a host and a DaemonSet.
func largeFleetSubject(t *testing.T) subject {
	s := simulate(t, 1000, 2, []string{"logs", "web"})
	s.update(t, "web", zoneA, 1)
	s.sets["web"].course.Waves[0].Hold = true
	s.sets["web"].object.Annotations[daemonset.AnnotationPaused] = "true"
	var firstZone []int
	for i := range 500 {
		firstZone = append(firstZone, i)
	}
	s.change("web", s.updated("web"), firstZone...)
	isDrawn := `document.querySelectorAll("canvas").length === 2`

	return subject{
		fleet: s, hash: "#/", shown: isDrawn + ` && document.querySelector(".waves .Held")`,
		change: func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.sets["web"].course.Stage.Number = 2
		},
		changed: isDrawn + ` && document.querySelector(".waves .Done")`,
		remove: func() {
			s.Cache.Delete(apitest.Nodes, "", "host-0007")
			s.Cache.Delete(apitest.DaemonSets, "default", "logs")
		},
		gone: isDrawn + " && " + hasTextIn(".verdict", "999 of 999 hosts ready · 1 DaemonSet ·"),
	}
}
