package workload

import (
	"errors"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/internal/workload/rollout"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/window"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/runtime"
)

func TestCauseOutlastsTheRollback(t *testing.T) {
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		f.Door.Apply(agenttest.LateWeb("busybox:2", "1", agenttest.LateRollback+agenttest.LateSoak))
		f.CrashCanary(139, f.Wants("busybox:1"))
		if err := report.RolloutError(f.Door.DaemonSet("web")); err == nil || !strings.Contains(err.Error(), "exited with code 139") {
			t.Errorf("a client that waits gets the error %v", err)
		}
		f.Completes("busybox:1")
		f.Reboot(f.Door)
		f.Reboot(f.Canary)
		joined := f.Add("host-04", true)
		f.Within(time.Minute, "a new door runs the restored revision", func() bool { return joined.Runs("busybox:1") })
		got := f.ExpectFailure(reasons.RolledBack, "revision 2 failed on host-02: container web exited with code 139 (signal 11)")

		path := route.FailureLog.Path(got.Host, "default", "web", strconv.FormatInt(got.Revision, 10))
		log, err := f.Client(f.Door, pki.Viewer).RESTClient().Get().AbsPath(path).DoRaw(t.Context())
		if err != nil || string(log) != "cannot parse\n" {
			t.Errorf("the log is %q, %v", log, err)
		}
		for _, o := range f.Door.Loop.Store.All() {
			if strings.Contains(string(o.Body), "cannot parse") {
				t.Errorf("all hosts receive the log in %s", o.Key)
			}
		}

		patchWeb(f.Fleet, pki.Admin, "application/merge-patch+json", "user", `{"metadata":{"annotations":{"`+revisionmeta.AnnotationFailed+`":null}}}`)
		f.Within(10*time.Second, "an accepted failure is not reported", f.ReportsNoFailure)
		f.Door.DeleteWeb()
		f.Within(5*time.Minute, "the failure is deleted with its DaemonSet", func() bool {
			evidence, _ := f.Canary.Loop.State.LoadEvidence(agenttest.Web.String())
			o, stored := f.Door.Loop.Store.Get(objects.FailuresKey(agenttest.Web))
			return evidence.Revision == 0 && (!stored || f.Door.Loop.Fleet.IsObsolete(o))
		})
	})
}

func TestCausesOfFailures(t *testing.T) {
	longtest.SkipIfShort(t)
	for name, tt := range map[string]struct {
		annotations, container string
		prepare                func(f *agenttest.LateFleet)
		state, want            string
	}{
		"pull error": {
			agenttest.LateRollback + agenttest.LateSoak, "", func(f *agenttest.LateFleet) {
				for _, h := range f.Hosts {
					h.Fake.SetFail("image busybox:2", errors.New("no such tag\nin the registry"))
				}
			},
			reasons.RolledBack, "no such tag in the registry",
		},
		"missing ConfigMap": {
			agenttest.LateRollback, "envFrom: [{configMapRef: {name: absent}}], ", func(*agenttest.LateFleet) {},
			reasons.RolledBack, `CreateContainerConfigError: configmap "absent" not found`,
		},
		"readiness": {
			agenttest.LateHalt + agenttest.LateSoak, "", func(f *agenttest.LateFleet) { f.Canary.ProbesExitWith(1) },
			reasons.Halted, "on host-02: the pod was not ready: readiness probe failed: container web",
		},
		"eviction": {
			agenttest.LateRollback + agenttest.LateSoak, "resources: {limits: {ephemeral-storage: 1Mi}}, ", func(f *agenttest.LateFleet) {
				f.Canary.Fake.SetOnStart(func(c runtime.ContainerConfig) { go f.Canary.Fake.SetLayer(c.ID, 2<<20) })
			},
			reasons.RolledBack, "on host-02: the pod was evicted: Pod ephemeral local storage usage exceeds",
		},
	} {
		t.Run(name, func(t *testing.T) {
			agenttest.WithLateFleet(t, func(_ *testing.T, f *agenttest.LateFleet) {
				tt.prepare(f)
				f.Door.Apply(strings.Replace(agenttest.LateWeb("busybox:2", "1", tt.annotations), "image:", tt.container+"image:", 1))
				f.ExpectFailure(tt.state, tt.want)
				f.Canary.ProbesExitWith(0)
				f.Door.Apply(agenttest.LateWeb("busybox:3", "1", tt.annotations))
				f.Within(10*time.Second, "a correction ends the failure", f.ReportsNoFailure)
			})
		})
	}
}

func TestCauseWithoutAnAnswerFromTheHost(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithLateFleet(t, func(_ *testing.T, f *agenttest.LateFleet) {
		f.Canary.PeerHandler = func(a *agent.Agent) http.Handler {
			mux := http.NewServeMux()
			mux.Handle("/", a.PeerHandler())
			mux.HandleFunc(string(rollout.PathCause), func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
			return mux
		}
		f.Reboot(f.Canary)
		f.Completes("busybox:1")
		f.Door.Apply(agenttest.LateWeb("busybox:2", "1", agenttest.LateRollback+agenttest.LateSoak))
		f.CrashCanary(78, f.Wants("busybox:1"))
		f.ExpectFailure(reasons.RolledBack, "revision 2 failed on host-02: a container exited with code 78")
	})
}

func TestCauseOfAFailedCheck(t *testing.T) {
	longtest.SkipIfShort(t)
	withChecks(t, func(_ *testing.T, f *checkedFleet) {
		f.report("0", "1")
		f.update("busybox:2", "2m", rollsBack)
		f.ExpectFailure(reasons.RolledBack, "revision 2 failed its check: the query returned 0 on host-03")
	})
}

func TestRetryDoesNotHideTheFailure(t *testing.T) {
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		hours, opens := agenttest.WindowIn(0, 3*time.Minute)
		annotations := agenttest.LateRollback + strings.Replace(agenttest.LateSoak, "10m", "30s", 1) + ", " + window.Annotation + ": " + strconv.Quote(hours)
		bad, ci := agenttest.LateWeb("busybox:2", "1", annotations), &webWriter{Fleet: f.Fleet}
		ci.clientSide(bad)
		f.CrashCanary(78, f.Wants("busybox:1"))
		f.Completes("busybox:1")
		time.Sleep(time.Until(opens.Add(4 * time.Minute)))

		ci.clientSide(bad)
		f.ExpectFailure(reasons.Retrying, "revision 2 failed on host-02: container web exited with code 78")
		time.Sleep(10 * time.Second)
		for _, h := range f.Hosts {
			if err := report.RolloutError(h.DaemonSet("web")); err == nil || !strings.Contains(err.Error(), "code 78") || h.FleetStatus().OK {
				t.Errorf("on %s, a client that waits gets the error %v, and the status is %+v", h.Config.Node.Name, err, h.FleetStatus())
			}
		}

		f.Door.Apply(agenttest.LateWeb("busybox:2", "1", agenttest.LateRollback+strings.Replace(agenttest.LateSoak, "10m", "30s", 1)))
		f.Until(time.Minute, "the canary is updated", func() bool { return f.Canary.Runs("busybox:2") })
		during(f, 20*time.Second, "the failure is reported, but clients wait for the canary", func() bool {
			return f.Door.Why().Failure != nil && report.RolloutError(f.Door.DaemonSet("web")) == nil
		})
		f.Completes("busybox:2")
		f.Canary.Kill()
		during(f, time.Minute, "the failure is over", f.ReportsNoFailure)
		if left := f.Door.Entries()[agenttest.Web].Failures; len(left) > 0 {
			t.Errorf("the failure is still stored: %v", left)
		}
	})
}

func TestOutlookOfAFailingCanary(t *testing.T) {
	outlook := func(h *agenttest.FleetHost) (found report.Problem) {
		for _, p := range h.FleetStatus().Problems {
			if p.Reason == string(failure.ConditionAtRisk) {
				found = p
			}
		}
		return found
	}
	const annotations = "picket.io/on-failure: Rollback" + agenttest.LateSoak
	t.Run("announces the rollback", func(t *testing.T) {
		agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
			f.Canary.ProbesExitWith(1)
			f.Door.Apply(agenttest.LateWeb("busybox:2", "1", annotations+`, picket.io/progress-deadline: "90"`))
			during(f, 20*time.Second, "a slow start is no trouble", func() bool { return outlook(f.Door).Message == "" })
			f.Until(20*time.Second, "all hosts say what happens next", func() bool {
				return f.Everywhere(func(h *agenttest.FleetHost) bool {
					return strings.Contains(outlook(h).Message, "rolls back to revision 1")
				})
			})
			announced, err := time.Parse(time.RFC3339, regexp.MustCompile(`\d{4}-\S+Z`).FindString(outlook(f.Door).Message))
			f.Must(err)
			f.Until(2*time.Minute, "the rollback", f.Wants("busybox:1"))
			if late := time.Since(announced); late < 0 || late > 10*time.Second {
				t.Errorf("the rollback comes %s after the announced time", late)
			}
		})
	})
	t.Run("keeps the age of the problem", func(t *testing.T) {
		agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
			began := time.Now()
			f.Canary.ProbesExitWith(1)
			f.Door.Apply(agenttest.LateWeb("busybox:2", "1", annotations))
			f.CrashCanary(78, func() bool { return time.Since(began) > 100*time.Second })
			time.Sleep(2 * time.Second)
			problems := f.Door.FleetStatus().Problems
			for _, p := range problems {
				if p.Since == nil || p.Since.Sub(began) > 10*time.Second {
					t.Errorf("%s has lasted since %v, want %v", p.Reason, p.Since, began)
				}
			}
			if len(problems) != 2 || !strings.Contains(outlook(f.Door).Message, "exit code 78") {
				t.Errorf("the problems are %+v", problems)
			}
		})
	})
	t.Run("names a crash during the soak time", func(t *testing.T) {
		longtest.SkipIfShort(t)
		agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
			f.Door.Apply(agenttest.LateWeb("busybox:2", "1", annotations))
			time.Sleep(time.Minute)
			f.Canary.Fake.Exit(f.Canary.Running()[0].ID, 3)
			time.Sleep(time.Minute)
			if got := outlook(f.Door).Message; !strings.Contains(got, "exit code 3") || !strings.Contains(got, "more than 5 disruptions (1 so far)") {
				t.Errorf("the outlook is %q", got)
			}
			time.Sleep(10 * time.Minute)
			f.Completes("busybox:2")
			f.Until(10*time.Second, "nothing is wrong", func() bool { return f.Door.FleetStatus().OK })
		})
	})
}

func TestEarlierContentsGetAWarning(t *testing.T) {
	agenttest.WithLateFleet(t, func(t *testing.T, f *agenttest.LateFleet) {
		f.Door.Apply("---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: conf}, data: {a: first}}\n---\n" +
			strings.Replace(agenttest.LateWeb("busybox:2", "1", agenttest.LateRollback+`, picket.io/restart-on-config: "true"`), "image:", "envFrom: [{configMapRef: {name: conf}}], image:", 1))
		for _, tt := range []struct {
			value    string
			warnings int
		}{{"second", 0}, {"first", 1}} {
			time.Sleep(20 * time.Second)
			f.Completes("busybox:2")
			result := f.Client(f.Door, pki.Admin).CoreV1().RESTClient().Patch("application/merge-patch+json").Namespace("default").
				Resource("configmaps").Name("conf").Body([]byte(`{"data":{"a":"` + tt.value + `"}}`)).Do(t.Context())
			if result.Error() != nil || len(result.Warnings()) != tt.warnings {
				t.Errorf("the value %s gets the warnings %v, and the error %v", tt.value, result.Warnings(), result.Error())
			}
		}
	})
}
