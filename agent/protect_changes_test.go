package agent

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

	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/pod"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// These tests have the situations that TestProtectionModel does not draw.

func (f *protectedFleet) hostsWithPods() (names []string) {
	for _, h := range f.hosts {
		if len(h.running()) > 0 {
			names = append(names, h.cfg.Node.Name)
		}
	}
	return names
}

// expectPods checks which hosts have a pod after some time.
func (f *protectedFleet) expectPods(after time.Duration, want ...string) {
	f.t.Helper()
	f.door.after(after)
	if got := f.hostsWithPods(); !slices.Equal(got, want) {
		f.t.Fatalf("%v have pods, want %v: %s", got, want, f.door.why().Rollout.Message)
	}
}

func (f *protectedFleet) expectMessage(host, want string) {
	f.t.Helper()
	for _, h := range f.door.why().Hosts {
		if h.Host == host && !strings.Contains(h.Message, want) {
			f.t.Fatalf("%s reports %q, want %q", host, h.Message, want)
		}
	}
}

func closedWindow() string {
	text, _ := windowIn(6*time.Hour, time.Hour)
	return text
}

func TestANewDaemonSetIgnoresTheWindowOnlyOnce(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		window := closedWindow()
		f.door.apply(defaultsOf(protectOn) + webInWindow("busybox:1", window, ""))
		f.expectPods(90*time.Second, "host-03")
		f.expectMessage("host-04", "no pod is running yet: this host is in wave 3 of 3")
		if problems := f.door.fleetStatus().Problems; len(problems) != 1 || problems[0].Reason != "Progressing" {
			t.Errorf("while hosts wait for their wave, the problems are %v", problems)
		}
		f.awaitImage("busybox:1")
		f.door.after(time.Minute)
		f.door.apply(webInWindow("busybox:2", window, ""))
		f.awaitWindow()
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
					f.install(webOf("busybox:1", ""))
				}
				f.door.apply(defaultsOf(protectOn) + webUpdating("busybox:2", "1", c.annotations))
				canary, isStalled := f.named("host-03"), func() bool { return report.IsStalled(f.door.daemonSet("web")) }
				f.within(time.Minute, "the DaemonSet is stalled", func() bool {
					if running := canary.running(); len(running) > 0 && canary.runs("busybox:2") {
						canary.fake.Exit(running[0].ID, 2)
					}
					return isStalled()
				})
				problems := f.door.fleetStatus().Problems
				isFinal := slices.ContainsFunc(problems, func(p report.Problem) bool { return p.Final })
				if got := report.ConditionOf(f.door.daemonSet("web"), "Stalled").Reason; got != c.want || !isFinal {
					t.Errorf("the reason is %s, want %s and a final problem: %+v", got, c.want, problems)
				}
				if f.door.apply(webUpdating("busybox:3", "1", c.annotations)); isStalled() {
					t.Error("the correction is stalled before it has run")
				}
			})
		})
	}
}

func TestAReplacedDaemonSetIsNotNew(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.install(webOf("busybox:1", ""))
		f.must(f.door.delete(objects.ResourceDaemonSets, "default", "web"))
		f.door.after(time.Second)
		f.door.apply(webOf("busybox:1", ""))
		f.expectPods(20*time.Second, "host-01", "host-02", "host-03", "host-04")
		f.must(f.door.delete(objects.ResourceDaemonSets, "default", "web"))
		f.expectPods(time.Minute)
		f.door.apply(webOf("busybox:1", ""))
		f.expectPods(time.Minute, "host-03")
	})
}

func TestAPausedUpdateAddsNoPod(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.door.apply(defaultsOf(protectOn) + webUpdating("busybox:1", "1", `picket.io/paused: "true"`))
		f.expectPods(5 * time.Minute)
		f.door.apply(webUpdating("busybox:1", "1", ""))
		f.expectPods(time.Minute, "host-03")
	})
}

func TestAHostThatKeepsItsPodKeepsItsGrants(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		selecting := func(role string) string {
			return strings.Replace(webWithSecret("busybox:1"), "hostNetwork", "nodeSelector: {role: "+role+"}\n      hostNetwork", 1)
		}
		for _, name := range namesOf(f.hosts) {
			f.labelHost(name, "role", "web")
		}
		f.install(secretOf("used", "one") + "\n---\n" + selecting("web"))
		mayRead := func() bool { return f.door.loop.Fleet.Grants("host-04", "Secret/default/used") }
		f.expectSameContainers(func() { f.door.apply(selecting("typo")) })
		f.expectMessage("host-04", "in the last wave")
		if err := report.RolloutError(f.door.daemonSet("web")); !strings.Contains(fmt.Sprint(err), "from 4 of 4 hosts") || !mayRead() {
			t.Fatalf("apply --wait returns %v; the host may read its Secret: %t", err, mayRead())
		}
		f.labelHost("host-02", "role", "db")
		f.expectPods(10*time.Second, "host-01", "host-03", "host-04")
		_, err := f.door.promote(false)
		f.must(err)
		if f.expectPods(30 * time.Second); mayRead() {
			t.Error("a host may still read the Secret after its pod was removed")
		}
	})
}

func TestARemovalWaitsForTheWindow(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		for _, name := range []string{"host-01", "host-02", "host-03"} {
			f.labelHost(name, "role", "web")
		}
		f.install(webOf("busybox:1", ""))
		narrowed := func(annotations string) string {
			return strings.Replace(webUpdating("busybox:1", "1", annotations), "hostNetwork", "nodeSelector: {role: web}\n      hostNetwork", 1)
		}
		f.door.apply(narrowed(""))
		f.door.after(time.Minute)
		f.door.apply(narrowed(fmt.Sprintf("picket.io/window: %q", closedWindow())))
		f.expectPods(10*time.Minute, "host-01", "host-02", "host-03", "host-04")
		f.awaitWindow()
		f.door.apply(narrowed(""))
		f.expectPods(time.Minute, "host-01", "host-02", "host-03")
	})
}

func TestAnEarlierTemplateWaitsForTheWindowButAnUndoDoesNot(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.install(webOf("busybox:1", ""))
		f.door.apply(webOf("busybox:2", ""))
		f.awaitImage("busybox:2")
		window := closedWindow()
		f.door.apply(webInWindow("busybox:1", window, ""))
		f.awaitWindow()
		f.onlyOn(time.Minute, "busybox:1")
		f.door.apply(webInWindow("busybox:2", window, ""))
		f.awaitImage("busybox:2")

		f.door.apply(webOf("busybox:3", ""))
		f.awaitImage("busybox:3")
		f.door.undoWeb()
		f.within(30*time.Second, "the undo has reached all hosts", func() bool { return f.allRunImage("busybox:2") })
	})
}

func TestOnlyAChangeThatTookAPodDownIsRefused(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		const quick = `picket.io/progress-deadline: "30"`
		f.install(webUpdating("busybox:1", "1", quick))
		fail := func(call, text string) {
			canary := f.named("host-03")
			canary.fake.SetFail(call, errors.New("broken"))
			f.must(f.door.tryApply(text))
			f.within(3*time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(f.door.daemonSet("web")) })
			canary.fake.SetFail(call, nil)
			f.door.after(time.Minute)
		}
		fail("image", webUpdating("busybox:2", "1", quick))
		fail("start", webUpdating("busybox:2", "1", quick))
		if err := f.door.tryApply(webUpdating("busybox:2", "1", quick)); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "failed on host-03") {
			t.Errorf("the same change gets %v", err)
		}
		f.must(f.door.tryApply(webUpdating("busybox:2", "1", quick+`, picket.io/max-restarts: "9"`)))
	})
}

func TestACanaryWithoutContactKeepsItsPreviousPodAcrossAReboot(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(shipConfig("a") + webWithConfig("busybox:1", ""))
		canary := f.named("host-03")
		f.door.after(4 * time.Minute) // until then, a plain host keeps all contents
		f.door.apply(shipConfig("b"))
		canary.expectConfig("1/b/b")
		f.door.after(70 * time.Second) // a plain host has dropped what its pods do not read
		f.isolate("host-03")
		f.door.after(9 * time.Minute)
		canary.expectConfig("1/b/b")
		f.door.after(time.Minute)
		canary.expectConfig("1/a/a")
		canary.kill()
		canary.fake.Reboot()
		canary.boot()
		f.door.after(3 * time.Minute)
		canary.expectConfig("1/a/a")
		if reason := canary.own().Reason; !strings.Contains(reason, "lost contact") {
			t.Errorf("the canary reports %q", reason)
		}
		f.net.Heal()
		f.door.after(6 * time.Minute)
		f.named("host-04").expectConfig("1/b/b")
	})
}

// The contact returns when the container has ended, so a door may ask for the cause before or after its pod is removed.
func TestTheSignalThatEndsABlackHoleIsNotTheCause(t *testing.T) {
	for _, slowRemoval := range []bool{false, true} {
		withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
			f.install(webUpdating("busybox:1", "1", ""))
			canary := f.named("host-03")
			f.door.apply(webUpdating("busybox:2", "1", ""))
			f.within(time.Minute, "the canary is updated", func() bool { return canary.runs("busybox:2") })
			f.door.after(5 * time.Second) // the previous pod leaves the API
			log := pod.LogPath(canary.cfg.Runtime.PodLogs, canary.ownPod(), "web", 0)
			f.must(errors.Join(os.MkdirAll(filepath.Dir(log), 0o700), os.WriteFile(log, []byte("2000-01-01T00:00:00Z stdout F adds routes\n"), 0o600)))
			canary.fake.SetHang("teardown", slowRemoval)
			f.isolate("host-03")
			f.within(11*time.Minute, "the canary stops its pod", func() bool { return !canary.runs("busybox:2") })
			f.net.Heal()
			f.within(2*time.Minute, "the failure is stored", func() bool { return f.door.why().Failure != nil })
			canary.fake.SetHang("teardown", false)
			f.door.after(time.Minute)
			got := f.door.why().Failure
			e, err := canary.loop.rollout.Evidence(t.Context(), web, got.Revision)
			if got.Reason != failure.CutOff || got.Pod == "" || err != nil || e.Log != "adds routes\n" {
				t.Errorf("slow removal %t: the failure is %q of pod %q, with the log %q, %v", slowRemoval, got, got.Pod, e.Log, err)
			}
		})
	}
}

// secretSnapshots returns the snapshots of Secrets whose contents any host has.
func (f *protectedFleet) secretSnapshots() (keys []string) {
	for _, h := range f.hosts {
		for _, o := range h.loop.Store.All() {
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
			f.door.after(after)
			if got := f.secretSnapshots(); len(got) != want {
				t.Fatalf("%s, the snapshots are %q, want %d", when, got, want)
			}
		}
		f.install(secretOf("used", "one") + "\n---\n" + webWithSecret("busybox:1"))
		f.door.apply(secretOf("used", "two"))
		expect(10*time.Minute, 2, "while the pods are watched")
		expect(6*time.Minute, 1, "after the watch")
		first := f.door.entries()[web].Revisions[0]
		if warning := revisionmeta.NotRestored(first); !strings.Contains(warning, "Secret used cannot be restored") {
			t.Errorf("an undo warns %q", warning)
		}
		f.door.apply(secretOf("used", "three"))
		f.door.after(time.Minute)
		f.must(f.door.delete(objects.ResourceSecrets, "default", "used"))
		expect(2*time.Minute, 0, "after the deletion")
	})
}

func TestOnlyOpaqueSecretsHaveSnapshots(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(strings.Replace(secretOf("used", "one"), "stringData", "type: example.com/certificate, stringData", 1) + "\n---\n" + webWithSecret("busybox:1"))
		if f.door.after(time.Minute); len(f.secretSnapshots()) > 0 {
			t.Errorf("the snapshots are %q", f.secretSnapshots())
		}
	})
}

func TestEndOfProtectionAfterASecretWasLabeled(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		daemon := strings.Replace(webWithSecret("busybox:1"), "{name: web}", `{name: web, annotations: {picket.io/restart-on-config: "true"}}`, 1)
		f.install(secretOf("used", "one") + "\n---\n" + daemon)
		f.expectSameContainers(func() {
			f.door.apply(strings.Replace(secretOf("used", "one"), "name: used", "name: used, labels: {chart: next}", 1))
			f.door.after(time.Minute)
			f.door.apply(defaultsOf(protectOff))
		})
	})
}

// The CLI of every release encrypts or omits the objects of a backup whose keys begin with "Secret/".
func TestABackupTreatsTheSnapshotOfASecretAsASecret(t *testing.T) {
	var saved []backup.Object
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(secretOf("used", "good-value") + "\n---\n" + webWithSecret("busybox:1"))
		f.named("host-03").fake.SetFail("start", errors.New("bad password"))
		f.door.apply(secretOf("used", "bad-value"))
		f.within(time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(f.door.daemonSet("web")) })
		saved = f.door.backup().Objects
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
				f.door.apply(secretOf("used", want))
			}
			if _, refused := f.door.restore(slices.DeleteFunc(slices.Clone(saved), isOmitted), backup.Options{}); refused != "" {
				t.Fatal(refused)
			}
			if want == "recreated" {
				f.door.apply(secretOf("used", want))
			}
			f.expectPods(time.Minute, "host-01", "host-02", "host-03", "host-04")
			h := f.named("host-04")
			if env := h.fake.Config(h.running()[0].ID).Env; !slices.Contains(env, "value="+want) {
				t.Errorf("the restored pod has %q, want %s", env, want)
			}
		})
	}
}

// failOnCanary applies a change whose containers do not start on host-03, until the update is rolled back.
func (f *protectedFleet) failOnCanary(text string) {
	f.t.Helper()
	canary := f.named("host-03")
	canary.fake.SetFail("start", errors.New("broken"))
	f.door.apply(text)
	f.within(3*time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(f.door.daemonSet("web")) })
	canary.fake.SetFail("start", nil)
	f.door.after(time.Minute)
}

func TestTheRollbackOfANewDaemonSetFollowsTheWaves(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.door.apply(defaultsOf(protectOn) + webOf("busybox:1", ""))
		f.door.after(30 * time.Second)
		f.named("host-03").fake.SetFail("start", errors.New("broken"))
		f.door.apply(webOf("busybox:2", ""))
		f.expectPods(5 * time.Minute)
		f.door.apply(webOf("busybox:2", "nodeName: host-04")) // only the canary loses a pod, so nothing is held
		f.expectPods(time.Minute, "host-04")
		if err := report.RolloutError(f.door.daemonSet("web")); err != nil {
			f.t.Error(err)
		}
	})
}

func TestAnEarlierRollbackDoesNotExcuseAnEarlierTemplate(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.install(webOf("busybox:1", ""))
		f.failOnCanary(webOf("busybox:2", ""))
		patch := func(text string) { f.patchWeb(pki.Admin, types.StrategicMergePatchType, "edit", text) }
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
		f.named("host-01").fake.SetFail("start", errors.New("broken")) // so the first revision never runs on all hosts
		f.door.apply(webOf("busybox:1", ""))
		f.door.after(time.Minute)
		f.door.apply(defaultsOf(protectOn))
		for _, image := range []string{"busybox:2", "busybox:3"} {
			f.door.apply(webUpdating(image, "2", "") + "      nodeName: host-03\n")
			f.expectPods(15*time.Minute, "host-02", "host-03", "host-04")
		}
	})
}

func TestAnUndoDoesNotGetASecretThatHasFailed(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(secretOf("used", "good") + "\n---\n" + webWithSecret("busybox:1"))
		f.door.apply(webWithSecret("busybox:2"))
		f.awaitImage("busybox:2")
		f.failOnCanary(secretOf("used", "bad"))
		history := f.door.entries()[web].Revisions
		if first, restored := revisionmeta.ContentsOf(history[0]), revisionmeta.ContentsOf(history[len(history)-1]); !maps.Equal(first, restored) {
			t.Errorf("the first revision has the contents %v, want %v", first, restored)
		}
	})
}

func TestAHeldCanaryKeepsItsPodInALaterOutage(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.install(webOf("busybox:1", ""))
		f.door.apply(webUpdating("busybox:2", "1", "picket.io/wave-soak: Hold"))
		f.door.after(12 * time.Minute)
		f.expectSameContainers(func() {
			f.isolate("host-03")
			f.door.after(12 * time.Minute)
			f.net.Heal()
		})
	})
}
