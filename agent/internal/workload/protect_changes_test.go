package workload

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// These tests have the situations that TestProtectionModel does not draw.

func (f *protectedFleet) hostsWithPods() (names []string) {
	for _, h := range f.Hosts {
		if len(h.Running()) > 0 {
			names = append(names, h.Config.Node.Name)
		}
	}
	return names
}

// expectPods checks which hosts have a pod after some time.
func (f *protectedFleet) expectPods(after time.Duration, want ...string) {
	f.T.Helper()
	f.door.After(after)
	if got := f.hostsWithPods(); !slices.Equal(got, want) {
		f.T.Fatalf("%v have pods, want %v: %s", got, want, f.door.Why().Rollout.Message)
	}
}

func (f *protectedFleet) expectMessage(host, want string) {
	f.T.Helper()
	for _, h := range f.door.Why().Hosts {
		if h.Host == host && !strings.Contains(h.Message, want) {
			f.T.Fatalf("%s reports %q, want %q", host, h.Message, want)
		}
	}
}

func closedWindow() string {
	text, _ := agenttest.WindowIn(6*time.Hour, time.Hour)
	return text
}

func TestANewDaemonSetIgnoresTheWindowOnlyOnce(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		window := closedWindow()
		f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn) + webInWindow("busybox:1", window, ""))
		f.expectPods(90*time.Second, "host-03")
		f.expectMessage("host-04", "no pod is running yet: this host is in wave 2 of 2")
		if problems := f.door.FleetStatus().Problems; len(problems) != 1 || problems[0].Reason != "Progressing" {
			t.Errorf("while hosts wait for their wave, the problems are %v", problems)
		}
		f.awaitImage("busybox:1")
		f.door.After(time.Minute)
		f.door.Apply(webInWindow("busybox:2", window, ""))
		awaitWindow(f.Fleet)
	})
}

// Clients stop waiting when a DaemonSet is stalled, so it must not be stalled while its rollback is still to come.
func TestAFailedUpdateIsStalledAfterItsLastStep(t *testing.T) {
	for name, c := range map[string]struct {
		isNew             bool
		annotations, want string
	}{
		"a first revision": {true, "", "HostStuck"},
		"a halt":           {false, "picket.io/on-failure: Halt", "HostStuck"},
		"a rollback":       {false, "", "RolledBack"},
	} {
		t.Run(name, func(t *testing.T) {
			withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
				if !c.isNew {
					f.install(agenttest.WebOf("busybox:1", ""))
				}
				f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn) + agenttest.WebUpdating("busybox:2", "1", c.annotations))
				canary, isStalled := f.Named("host-03"), func() bool { return report.IsStalled(f.door.DaemonSet("web")) }
				f.Within(time.Minute, "the DaemonSet is stalled", func() bool {
					if running := canary.Running(); len(running) > 0 && canary.Runs("busybox:2") {
						canary.Fake.Exit(running[0].ID, 2)
					}
					return isStalled()
				})
				problems := f.door.FleetStatus().Problems
				isFinal := slices.ContainsFunc(problems, func(p report.Problem) bool { return p.Final })
				if got := report.ConditionOf(f.door.DaemonSet("web"), "Stalled").Reason; got != c.want || !isFinal {
					t.Errorf("the reason is %s, want %s and a final problem: %+v", got, c.want, problems)
				}
				if f.door.Apply(agenttest.WebUpdating("busybox:3", "1", c.annotations)); isStalled() {
					t.Error("the correction is stalled before it has run")
				}
			})
		})
	}
}

func TestAReplacedDaemonSetIsNotNew(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.install(agenttest.WebOf("busybox:1", ""))
		f.Must(f.door.Delete(objects.ResourceDaemonSets, "default", "web"))
		f.door.After(time.Second)
		f.door.Apply(agenttest.WebOf("busybox:1", ""))
		f.expectPods(20*time.Second, "host-01", "host-02", "host-03", "host-04")
		f.Must(f.door.Delete(objects.ResourceDaemonSets, "default", "web"))
		f.expectPods(time.Minute)
		f.door.Apply(agenttest.WebOf("busybox:1", ""))
		f.expectPods(time.Minute, "host-03")
	})
}

func TestAPausedUpdateAddsNoPod(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn) + agenttest.WebUpdating("busybox:1", "1", `picket.io/paused: "true"`))
		f.expectPods(5 * time.Minute)
		f.door.Apply(agenttest.WebUpdating("busybox:1", "1", ""))
		f.expectPods(time.Minute, "host-03")
	})
}

func TestAHostThatKeepsItsPodKeepsItsGrants(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		selecting := func(role string) string {
			return strings.Replace(agenttest.WebWithSecret("busybox:1"), "hostNetwork", "nodeSelector: {role: "+role+"}\n      hostNetwork", 1)
		}
		for _, name := range agenttest.NamesOf(f.Hosts) {
			labelHost(f.Fleet, name, "role", "web")
		}
		f.install(agenttest.SecretOf("used", "one") + "\n---\n" + selecting("web"))
		mayRead := func() bool { return f.door.Loop.Fleet.Grants("host-04", "Secret/default/used") }
		f.expectSameContainers(func() { f.door.Apply(selecting("typo")) })
		f.expectMessage("host-04", "in the last wave")
		if err := report.RolloutError(f.door.DaemonSet("web")); !strings.Contains(fmt.Sprint(err), "from 4 of 4 hosts") || !mayRead() {
			t.Fatalf("apply --wait returns %v; the host may read its Secret: %t", err, mayRead())
		}
		labelHost(f.Fleet, "host-02", "role", "db")
		f.expectPods(10*time.Second, "host-01", "host-03", "host-04")
		_, err := f.door.Promote(false)
		f.Must(err)
		if f.expectPods(30 * time.Second); mayRead() {
			t.Error("a host may still read the Secret after its pod was removed")
		}
	})
}

func TestARemovalWaitsForTheWindow(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		for _, name := range []string{"host-01", "host-02", "host-03"} {
			labelHost(f.Fleet, name, "role", "web")
		}
		f.install(agenttest.WebOf("busybox:1", ""))
		narrowed := func(annotations string) string {
			return strings.Replace(agenttest.WebUpdating("busybox:1", "1", annotations), "hostNetwork", "nodeSelector: {role: web}\n      hostNetwork", 1)
		}
		f.door.Apply(narrowed(""))
		f.door.After(time.Minute)
		f.door.Apply(narrowed(fmt.Sprintf("picket.io/window: %q", closedWindow())))
		f.expectPods(10*time.Minute, "host-01", "host-02", "host-03", "host-04")
		awaitWindow(f.Fleet)
		f.door.Apply(narrowed(""))
		f.expectPods(time.Minute, "host-01", "host-02", "host-03")
	})
}

func TestAnEarlierTemplateWaitsForTheWindowButAnUndoDoesNot(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.install(agenttest.WebOf("busybox:1", ""))
		f.door.Apply(agenttest.WebOf("busybox:2", ""))
		f.awaitImage("busybox:2")
		window := closedWindow()
		f.door.Apply(webInWindow("busybox:1", window, ""))
		awaitWindow(f.Fleet)
		onlyOn(f.Fleet, time.Minute, "busybox:1")
		f.door.Apply(webInWindow("busybox:2", window, ""))
		f.awaitImage("busybox:2")

		f.door.Apply(agenttest.WebOf("busybox:3", ""))
		f.awaitImage("busybox:3")
		undoWeb(f.door.Host)
		f.Within(30*time.Second, "the undo has reached all hosts", func() bool { return allRunImage(f.Fleet, "busybox:2") })
	})
}

func TestOnlyAChangeThatTookAPodDownIsRefused(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		const quick = `picket.io/progress-deadline: "30"`
		f.install(agenttest.WebUpdating("busybox:1", "1", quick))
		fail := func(call, text string) {
			canary := f.Named("host-03")
			canary.Fake.SetFail(call, errors.New("broken"))
			f.Must(f.door.TryApply(text))
			f.Within(3*time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(f.door.DaemonSet("web")) })
			canary.Fake.SetFail(call, nil)
			f.door.After(time.Minute)
		}
		fail("image", agenttest.WebUpdating("busybox:2", "1", quick))
		fail("start", agenttest.WebUpdating("busybox:2", "1", quick))
		if err := f.door.TryApply(agenttest.WebUpdating("busybox:2", "1", quick)); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "failed on host-03") {
			t.Errorf("the same change gets %v", err)
		}
		f.Must(f.door.TryApply(agenttest.WebUpdating("busybox:2", "1", quick+`, picket.io/max-restarts: "9"`)))
	})
}

func TestACanaryWithoutContactKeepsItsPreviousPodAcrossAReboot(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(shipConfig("a") + webWithConfig("busybox:1", ""))
		canary := f.Named("host-03")
		f.door.After(4 * time.Minute) // until then, a plain host keeps all contents
		f.door.Apply(shipConfig("b"))
		expectConfig(canary.Host, "1/b/b")
		f.door.After(70 * time.Second) // a plain host has dropped what its pods do not read
		f.Isolate("host-03")
		f.door.After(9 * time.Minute)
		expectConfig(canary.Host, "1/b/b")
		f.door.After(time.Minute)
		expectConfig(canary.Host, "1/a/a")
		canary.Kill()
		canary.Fake.Reboot()
		canary.Boot()
		f.door.After(3 * time.Minute)
		expectConfig(canary.Host, "1/a/a")
		if reason := canary.Own().Reason; !strings.Contains(reason, "lost contact") {
			t.Errorf("the canary reports %q", reason)
		}
		f.Net.Heal()
		f.door.After(6 * time.Minute)
		expectConfig(f.Named("host-04").Host, "1/b/b")
	})
}

// The contact returns when the container has ended, so a door may ask for the cause before or after its pod is removed.
func TestTheSignalThatEndsABlackHoleIsNotTheCause(t *testing.T) {
	for _, slowRemoval := range []bool{false, true} {
		withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
			f.install(agenttest.WebUpdating("busybox:1", "1", ""))
			canary := f.Named("host-03")
			f.door.Apply(agenttest.WebUpdating("busybox:2", "1", ""))
			f.Within(time.Minute, "the canary is updated", func() bool { return canary.Runs("busybox:2") })
			f.door.After(5 * time.Second) // the previous pod leaves the API
			log := pod.LogPath(canary.Config.Runtime.PodLogs, canary.OwnPod(), "web", 0)
			f.Must(errors.Join(os.MkdirAll(filepath.Dir(log), 0o700), os.WriteFile(log, []byte("2000-01-01T00:00:00Z stdout F adds routes\n"), 0o600)))
			canary.Fake.SetHang("teardown", slowRemoval)
			f.Isolate("host-03")
			f.Within(11*time.Minute, "the canary stops its pod", func() bool { return !canary.Runs("busybox:2") })
			f.Net.Heal()
			f.Within(2*time.Minute, "the failure is stored", func() bool { return f.door.Why().Failure != nil })
			canary.Fake.SetHang("teardown", false)
			f.door.After(time.Minute)
			got := f.door.Why().Failure
			e, err := canary.Loop.Rollout.Evidence(t.Context(), agenttest.Web, got.Revision)
			if got.Reason != reasons.CutOff || got.Pod == "" || err != nil || e.Log != "adds routes\n" {
				t.Errorf("slow removal %t: the failure is %q of pod %q, with the log %q, %v", slowRemoval, got, got.Pod, e.Log, err)
			}
		})
	}
}

// secretSnapshots returns the snapshots of Secrets whose contents any host has.
func (f *protectedFleet) secretSnapshots() (keys []string) {
	for _, h := range f.Hosts {
		for _, o := range h.Loop.Store.All() {
			if strings.Contains(o.Key, "/secret:") && !o.Withheld {
				keys = append(keys, o.Key)
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

func TestEarlierContentsOfASecretDoNotStay(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		expect := func(after time.Duration, want int, when string) {
			f.door.After(after)
			if got := f.secretSnapshots(); len(got) != want {
				t.Fatalf("%s, the snapshots are %q, want %d", when, got, want)
			}
		}
		f.install(agenttest.SecretOf("used", "one") + "\n---\n" + agenttest.WebWithSecret("busybox:1"))
		f.door.Apply(agenttest.SecretOf("used", "two"))
		expect(10*time.Minute, 2, "while the pods are watched")
		expect(6*time.Minute, 1, "after the watch")
		first := f.door.Entries()[agenttest.Web].Revisions[0]
		if warning := revisionmeta.NotRestored(first); !strings.Contains(warning, "Secret used cannot be restored") {
			t.Errorf("an undo warns %q", warning)
		}
		f.door.Apply(agenttest.SecretOf("used", "three"))
		f.door.After(time.Minute)
		f.Must(f.door.Delete(objects.ResourceSecrets, "default", "used"))
		expect(9*time.Minute, 2, "nine minutes after the deletion")
		expect(3*time.Minute, 0, "twelve minutes after the deletion")
	})
}

func TestEndOfProtectionAfterASecretWasLabeled(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		daemon := strings.Replace(agenttest.WebWithSecret("busybox:1"), "{name: web}", `{name: web, annotations: {picket.io/restart-on-config: "true"}}`, 1)
		f.install(agenttest.SecretOf("used", "one") + "\n---\n" + daemon)
		f.expectSameContainers(func() {
			f.door.Apply(strings.Replace(agenttest.SecretOf("used", "one"), "name: used", "name: used, labels: {chart: next}", 1))
			f.door.After(time.Minute)
			f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOff))
		})
	})
}

// The CLI of every release encrypts or omits the objects of a backup whose keys begin with "Secret/".
func TestABackupTreatsTheSnapshotOfASecretAsASecret(t *testing.T) {
	var saved []backup.Object
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(agenttest.SecretOf("used", "good-value") + "\n---\n" + agenttest.WebWithSecret("busybox:1"))
		f.Named("host-03").Fake.SetFail("start", errors.New("bad password"))
		f.door.Apply(agenttest.SecretOf("used", "bad-value"))
		f.Within(time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(f.door.DaemonSet("web")) })
		saved = f.door.Backup().Objects
		for _, o := range saved {
			if strings.Contains(string(o.Body), "Z29vZC12YWx1ZQ") && !strings.HasPrefix(o.Key, "Secret/") {
				t.Errorf("%s has the value of a Secret", o.Key)
			}
		}
	})
	for _, want := range []string{"good-value", "recreated", "created-first"} {
		withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
			isOmitted := func(o backup.Object) bool { return want != "good-value" && strings.HasPrefix(o.Key, "Secret/") }
			if want == "created-first" {
				f.door.Apply(agenttest.SecretOf("used", want))
			}
			if _, refused := f.door.Restore(slices.DeleteFunc(slices.Clone(saved), isOmitted), backup.Options{}); refused != "" {
				t.Fatal(refused)
			}
			if want == "recreated" {
				f.door.Apply(agenttest.SecretOf("used", want))
			}
			f.expectPods(time.Minute, "host-01", "host-02", "host-03", "host-04")
			h := f.Named("host-04")
			if env := h.Fake.Config(h.Running()[0].ID).Env; !slices.Contains(env, "value="+want) {
				t.Errorf("the restored pod has %q, want %s", env, want)
			}
		})
	}
}

// failOnCanary applies a change whose containers do not start on host-03, until the update is rolled back.
func (f *protectedFleet) failOnCanary(text string) {
	f.T.Helper()
	canary := f.Named("host-03")
	canary.Fake.SetFail("start", errors.New("broken"))
	f.door.Apply(text)
	f.Within(3*time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(f.door.DaemonSet("web")) })
	canary.Fake.SetFail("start", nil)
	f.door.After(time.Minute)
}

func TestTheRollbackOfANewDaemonSetFollowsTheWaves(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn) + agenttest.WebOf("busybox:1", ""))
		f.door.After(30 * time.Second)
		f.Named("host-03").Fake.SetFail("start", errors.New("broken"))
		f.door.Apply(agenttest.WebOf("busybox:2", ""))
		f.expectPods(5 * time.Minute)
		f.door.Apply(agenttest.WebOf("busybox:2", "nodeName: host-04")) // only the canary loses a pod, so nothing is held
		f.expectPods(time.Minute, "host-04")
		if err := report.RolloutError(f.door.DaemonSet("web")); err != nil {
			f.T.Error(err)
		}
	})
}

func TestAnEarlierRollbackDoesNotExcuseAnEarlierTemplate(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.install(agenttest.WebOf("busybox:1", ""))
		f.failOnCanary(agenttest.WebOf("busybox:2", ""))
		patch := func(text string) { patchWeb(f.Fleet, pki.Admin, types.StrategicMergePatchType, "edit", text) }
		const image = `{"spec": {"template": {"spec": {"containers": [{"name": "web", "image": %q}]}}}}`
		patch(`{"metadata": {"annotations": {"picket.io/update-failed": null}}}`)
		patch(fmt.Sprintf(image, "busybox:2"))
		f.awaitImage("busybox:2")
		patch(fmt.Sprintf(image, "busybox:1"))
		f.expectOnly("busybox:1", "host-03")
	})
}

func TestASecondChangeKeepsARemovalHeld(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.Named("host-01").Fake.SetFail("start", errors.New("broken")) // so the first revision never runs on all hosts
		f.door.Apply(agenttest.WebOf("busybox:1", ""))
		f.door.After(time.Minute)
		f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn))
		for _, image := range []string{"busybox:2", "busybox:3"} {
			f.door.Apply(agenttest.WebUpdating(image, "2", "") + "      nodeName: host-03\n")
			f.expectPods(15*time.Minute, "host-02", "host-03", "host-04")
		}
	})
}

func TestAnUndoDoesNotGetASecretThatHasFailed(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(agenttest.SecretOf("used", "good") + "\n---\n" + agenttest.WebWithSecret("busybox:1"))
		f.door.Apply(agenttest.WebWithSecret("busybox:2"))
		f.awaitImage("busybox:2")
		f.failOnCanary(agenttest.SecretOf("used", "bad"))
		history := f.door.Entries()[agenttest.Web].Revisions
		if first, restored := revisionmeta.ContentsOf(history[0]), revisionmeta.ContentsOf(history[len(history)-1]); !maps.Equal(first, restored) {
			t.Errorf("the first revision has the contents %v, want %v", first, restored)
		}
	})
}

func TestAHeldCanaryKeepsItsPodInALaterOutage(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.install(agenttest.WebOf("busybox:1", ""))
		f.door.Apply(agenttest.WebUpdating("busybox:2", "1", "picket.io/wave-soak: Hold"))
		f.door.After(12 * time.Minute)
		f.expectSameContainers(func() {
			f.Isolate("host-03")
			f.door.After(12 * time.Minute)
			f.Net.Heal()
		})
	})
}
