//go:build realhost

package dashboard_test

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/history"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/wavecheck"
)

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// setZone sets the time zone of the browser.
func (b *browser) setZone(name string) {
	b.t.Helper()
	if _, err := chromedp.Call(b, emulation.SetTimezoneOverride, emulation.SetTimezoneOverrideParams{TimezoneID: name}); err != nil {
		b.t.Fatal(err)
	}
}

func TestDeadlinesOfAnUpdateAreRelative(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	s := simulate(t, 4, 2, []string{"web"})
	s.Backend.OnWhy = func(name types.NamespacedName) (*whyinfo.Why, error) {
		why, err := s.why(name)
		if err == nil {
			r := wavecheck.Result{Host: "host-0002", Outcome: wavecheck.Recovering, FailedAt: now.Add(-20 * time.Second), Until: now.Add(40 * time.Second)}
			r.Message = "the query returned 0 at " + stamp(r.FailedAt) + ", and must pass until " + stamp(r.Until)
			why.Check = new(wavecheck.Summarize(now, []wavecheck.Result{r}, nil))
		}
		return why, err
	}
	s.update(t, "web", zoneA, 1)
	s.change("web", s.updated("web"), 0, 1)
	s.change("web", func(told *daemonset.Status) {
		told.Ready, told.Available, told.Code = false, false, daemonset.CodeNotReady
		told.Trial.Since, told.Trial.FailsAt = now.Add(-time.Minute), now.Add(5*time.Minute+3*time.Second)
	}, 0)
	s.change("web", func(told *daemonset.Status) {
		told.Available, told.Code, told.Detail = false, daemonset.CodeMinReady, stamp(now.Add(45*time.Second))
	}, 1)
	s.change("web", func(told *daemonset.Status) {
		told.SilentSince = now.Add(-25 * time.Minute)
		told.Silent = "unreachable since " + stamp(told.SilentSince)
	}, 3)
	set := s.sets["web"]
	outlook, _ := daemonset.OutlookOf(set.object, set.history, set.told, set.course, now)
	shown := set.object.DeepCopy()
	shown.Status = set.judgment.Status(daemonset.Display{})
	shown.Status.Conditions = append(shown.Status.Conditions, appsv1.DaemonSetCondition{Type: failure.ConditionAtRisk, Status: corev1.ConditionTrue, Message: outlook.Message})
	s.Cache.Set(apitest.DaemonSets, shown)

	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.setClock(now)
	b.reads("It fails in 5m3s unless it becomes available")
	b.look("#/daemonset/default/web")
	b.reads("It fails in 5m3s unless", "counts as available in 45s", "unreachable for 25m", "returned 0 20s ago, and must pass until 40s from now")
	b.holds("no time of day", `!/\d:\d\d:\d\d/.test(document.body.innerText)`)

	// The sentences are in the present tense, so they cannot put a deadline in the past.
	b.setClock(now.Add(6 * time.Minute))
	b.reads("It fails now unless", "counts as available now", "unreachable for 31m", "must pass until now")
}

// Only the values of fields are relative. A date in the text of another program is evidence, and must stay as it is.
func TestTimesOfAHostAreRelative(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	shutDownAt := now.Add(-25 * time.Minute)
	const expired = "x509: current time 2027-01-15T08:00:00Z is after 2026-12-01T00:00:00Z"
	s := simulate(t, 2, 1, nil)
	node := s.nodes["host-0002"].DeepCopy()
	node.Status.Conditions = []corev1.NodeCondition{{
		Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: "NodeDown", Message: "the host shut down at " + stamp(shutDownAt),
		LastHeartbeatTime: metav1.NewTime(shutDownAt), LastTransitionTime: metav1.NewTime(shutDownAt.Add(5 * time.Second)),
	}, {Type: "BackendRefuses", Status: corev1.ConditionTrue, Message: expired}}
	s.Cache.Set(apitest.Nodes, node)

	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.setClock(now)
	b.reads("the host shut down 25m ago")
	b.look("#/host/host-0002")
	b.hasText(".status p:not(.badge)", "the host shut down 25m ago")
	b.hasText(`td[data-column="Message"]`, "the host shut down 25m ago|"+expired)
}

func TestDeadlinesOfAJobAreRelative(t *testing.T) {
	now := time.Now().Truncate(time.Second)
	end := metav1.NewTime(now.Add(90 * time.Second))
	kernel := jobReports()["kernel"]
	kernel.Message, kernel.Waves[0].Until = "wave 1 ends at "+stamp(end.Time), &end
	kernel.Hosts[0].Message, kernel.Hosts[0].Until = "its wave lasts at least until "+stamp(end.Time), end
	s := simulate(t, 3, 1, nil, func(o *api.Options) {
		o.JobReport = func(context.Context, types.NamespacedName) (*job.Report, error) { return kernel, nil }
	})
	s.reboot(1, false)

	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.reads("which must be back by")
	b.holds("no time of day", `!/\d:\d\d:\d\d/.test(document.body.innerText)`)
	b.setClock(now)
	b.look("#/job/default/kernel")
	b.reads("wave 1 ends in 90s", "its wave lasts at least until 90s from now")
}

func TestLogAndHistoryHaveTheSameZone(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	const local = "2026-01-01 23:34:05-03:30"
	s := simulate(t, 1, 1, []string{"web"}, func(o *api.Options) {
		o.NodeName = "host-0001"
		o.History = func(context.Context) (history.List, error) {
			return history.List{Changes: []history.Change{{Time: at, Changed: []string{"created"}}}}, nil
		}
	})
	pod := s.podOf("web", 0)
	s.Cache.Set(apitest.Pods, pod)
	s.Backend.OnLogs = func(_ context.Context, _ *corev1.Pod, _ *corev1.PodLogOptions, w io.Writer) error {
		_, err := fmt.Fprintln(w, stamp(at), "started")
		return err
	}

	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.setZone("America/St_Johns")
	b.look("#/pod/default/" + pod.Name)
	b.hasText(".line", local+" started")
	b.look("#/history")
	b.hasText(`tbody [data-column="Time"]`, local)
}
