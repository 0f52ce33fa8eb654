package agent

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/backup"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/testkit/longtest"
)

const (
	protectOn  = `protect: "true"`
	protectOff = `protect: "false"`
)

func defaultsOf(data string) string {
	return "{apiVersion: v1, kind: ConfigMap, metadata: {name: picket-defaults, namespace: kube-system}, data: {" + data + "}}\n---\n"
}

// protectedFleet has the doors host-01 and host-02, and the plain hosts host-03 and host-04. None of them is in the first tenth.
type protectedFleet struct {
	*testFleet
	door *fleetHost
	log  auditBuffer
}

func withFleetToProtect(t *testing.T, test func(t *testing.T, f *protectedFleet)) {
	t.Helper()
	longtest.SkipIfShort(t)
	withNewFleet(t, fleetlevel.Known, func(t *testing.T, fleet *testFleet) {
		f := &protectedFleet{testFleet: fleet}
		f.audit = slog.New(slog.NewTextHandler(&f.log, nil))
		for i := range 4 {
			f.add(modelHostName(i), i < 2)
		}
		f.door = f.hosts[0]
		f.within(time.Minute, "all hosts are ready", f.allReady)
		test(t, f)
	})
}

// install runs web on all hosts, and protects the fleet.
func (f *protectedFleet) install(text string) {
	f.t.Helper()
	f.door.apply(text)
	f.awaitImage("busybox:1")
	f.door.apply(defaultsOf(protectOn))
}

func (f *protectedFleet) awaitImage(image string) {
	f.t.Helper()
	for end := time.Now().Add(5 * time.Minute); !f.allRunImage(image) || !f.door.rolledOut(); f.door.after(time.Second) {
		if time.Now().After(end) {
			f.t.Fatalf("not all hosts run %s within Helm's default timeout\n%s", image, f.report())
		}
	}
}

func (f *protectedFleet) copied() protect.Copy {
	return protect.CopyOf(f.door.daemonSet("web").Annotations)
}

// expectOnly checks for a while that only some hosts have an image, and that they do.
func (f *protectedFleet) expectOnly(image string, hosts ...string) {
	f.t.Helper()
	f.onlyOn(90*time.Second, image, hosts...)
	for _, name := range hosts {
		if !f.named(name).runs(image) {
			f.t.Fatalf("%s does not run %s: %s", name, image, f.door.why().Rollout.Message)
		}
	}
}

func (f *protectedFleet) expectSameContainers(change func()) {
	f.t.Helper()
	before := f.containerIDs()
	change()
	f.door.after(time.Minute)
	if now := f.containerIDs(); !slices.Equal(now, before) {
		f.t.Fatalf("the containers have changed from %q to %q", before, now)
	}
}

func TestProtectionGivesEveryUpdateACanary(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(shipConfig("a") + webWithConfig("busybox:1", ""))
		canary, spared := f.named("host-03"), f.named("host-04")
		f.door.apply(shipConfig("b")) // no moment is unprotected
		canary.expectConfig("1/b/b")
		spared.expectConfig("1/a/a")
		f.door.after(3 * time.Minute)
		id := spared.expectConfig("1/b/b")

		canary.fake.SetFail("start", errors.New("bad image"))
		f.door.apply(webWithConfig("busybox:2", ""))
		f.within(time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(f.door.daemonSet("web")) })
		canary.fake.SetFail("start", nil)
		canary.expectConfig("1/b/b")
		if spared.expectConfig("1/b/b") != id {
			t.Error("a host that is no canary has restarted its container")
		}

		f.door.apply(webWithConfig("busybox:3", ""))
		f.expectOnly("busybox:3", "host-03")
		f.awaitImage("busybox:3")
	})
}

func TestAnUpdateWithoutConfigMapsBeginsAtOnce(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.install(webOf("busybox:1", ""))
		f.door.after(time.Minute)
		f.door.apply(webOf("busybox:2", ""))
		f.within(1500*time.Millisecond, "the canary is updated", func() bool { return f.named("host-03").runs("busybox:2") })
	})
}

func TestProtectionRestartsNothing(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		daemon := strings.Replace(webWithConfig("busybox:1", ""), "envFrom: [", "envFrom: [{secretRef: {name: used}}, ", 1)
		f.door.apply(shipConfig("a") + secretOf("used", "one") + "\n---\n" + daemon)
		f.awaitImage("busybox:1")
		f.expectSameContainers(func() {
			f.door.apply(secretOf("used", "two") + "\n---\n" + shipConfig("b")) // the pods have started with other contents
			f.door.after(5 * time.Second)
			late := f.named("host-04")
			late.kill()
			f.door.apply(defaultsOf(protectOn))
			f.door.after(5 * time.Second)
			late.boot()
			f.door.after(5 * time.Minute)
		})
		if revisions := len(f.door.entries()[web].Revisions); revisions != 1 || !f.door.rolledOut() {
			t.Errorf("protection has begun an update: %d revisions, %s", revisions, f.door.why().Rollout.Message)
		}
		f.expectSameContainers(func() { f.door.apply(defaultsOf(protectOff)) })
		if text := f.copied().String(); text != "" {
			t.Errorf("an unprotected DaemonSet has the defaults %q", text)
		}

		f.expectSameContainers(func() { f.door.apply(defaultsOf(protectOn)) })
		for _, value := range []string{"three", "two"} { // the second change returns to the adopted contents
			before := f.containerIDs()
			f.door.apply(secretOf("used", value))
			f.door.after(time.Minute)
			if now := f.containerIDs(); now[2] == before[2] || now[3] != before[3] {
				t.Errorf("after the Secret became %q, the containers have changed from %q to %q", value, before, now)
			}
		}
	})
}

func TestAnUnfinishedUpdateKeepsItsDefaults(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(webOf("busybox:1", ""))
		f.door.apply(webOf("busybox:2", ""))
		f.door.after(10 * time.Second)
		f.expectSameContainers(func() { f.door.apply(defaultsOf(protectOff)) })
		f.awaitImage("busybox:2")
		f.within(time.Minute, "the protection ends", func() bool { return f.copied().String() == "" })

		paused := `picket.io/paused: "true"`
		f.door.apply(webUpdating("busybox:3", "1", paused))
		f.door.after(10 * time.Second)
		f.expectSameContainers(func() { f.door.apply(defaultsOf(protectOn)) })
		f.door.apply(webUpdating("busybox:3", "1", ""))
		f.within(30*time.Second, "the update ends without waves", func() bool { return f.allRunImage("busybox:3") })
		f.within(time.Minute, "the protection begins", func() bool { return f.copied().Values.ProtectsFleet() })
	})
}

func TestEndOfProtectionKeepsRolledBackContents(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(shipConfig("good") + webWithConfig("busybox:1", ""))
		f.named("host-03").fake.SetFail("start", errors.New("bad configuration"))
		f.door.apply(shipConfig("bad"))
		f.within(time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(f.door.daemonSet("web")) })
		f.named("host-03").fake.SetFail("start", nil)
		f.door.after(time.Minute)
		f.door.apply(defaultsOf(protectOff))
		f.named("host-04").expectConfig("1/good/good")
	})
}

func TestLostDefaultsKeepTheProtection(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(webOf("busybox:1", ""))
		f.must(f.door.delete(objects.ResourceConfigMaps, protect.Namespace, protect.ConfigMap))
		f.door.apply(strings.ReplaceAll(webOf("busybox:1", "nodeName: elsewhere"), "web", "later"))
		if !protect.IsOn(f.door.daemonSet("later").Annotations) {
			t.Error("a new DaemonSet is not protected")
		}
		f.door.apply(webOf("busybox:2", ""))
		f.expectOnly("busybox:2", "host-03")
		if problems := fmt.Sprint(f.named("host-04").fleetStatus().Problems); !strings.Contains(problems, "picket-defaults is deleted") {
			t.Errorf("a plain host reports %s", problems)
		}
		f.door.apply(defaultsOf(protectOn))
		if f.copied().Lost != "" {
			t.Error("the problem outlasts picket protect")
		}
	})
}

func TestTheOnlyCopyOfTheDefaultsIsNotDeleted(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.door.apply(defaultsOf(protectOn))
		if err := f.door.delete(objects.ResourceConfigMaps, protect.Namespace, protect.ConfigMap); !apierrors.IsForbidden(err) {
			t.Errorf("the deletion returns %v", err)
		}
		f.door.apply(defaultsOf(protectOff))
		f.must(f.door.delete(objects.ResourceConfigMaps, protect.Namespace, protect.ConfigMap))
	})
}

func TestChoiceOfCanaries(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.labelHost("host-02", "role", "db")
		daemon := func(image, value string) string {
			patch := fmt.Sprintf(`[{nodes: role=db, spec: {containers: [{name: web, env: [{name: V, value: %s}]}]}}]`, value)
			return strings.Replace(webOf(image, ""), "{labels: {app: web}}", fmt.Sprintf("{labels: {app: web}, annotations: {picket.io/overrides: %q}}", patch), 1)
		}
		f.install(daemon("busybox:1", "a"))
		for _, step := range []struct{ why, text, want string }{
			{"a plain host", daemon("busybox:2", "a"), "host-03"},
			{"only an override changes", daemon("busybox:2", "b"), "host-02"},
			{"both change", daemon("busybox:3", "c"), "host-02,host-03"},
			{"the canary loses its pod", strings.Replace(daemon("busybox:3", "c"), "hostNetwork", "nodeName: host-04\n      hostNetwork", 1), "host-04"},
		} {
			f.door.apply(step.text)
			if got := strings.Join(f.copied().Canaries, ","); got != step.want {
				t.Fatalf("%s: the canaries are %s, want %s", step.why, got, step.want)
			}
			f.door.after(4 * time.Minute)
		}
	})
}

func TestOnlyACanaryThatNeverBeganIsReplaced(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(webWithSecret("busybox:1") + "---\n" + secretOf("used", "one"))
		f.door.after(time.Minute)
		first := f.named("host-03")
		first.kill()
		f.door.apply(secretOf("used", "two")) // no door chooses canaries for a Secret
		f.within(2*time.Minute, "another host is the canary", func() bool { return slices.Equal(f.copied().Canaries, []string{"host-04"}) })
		first.boot()
		f.door.after(5 * time.Minute)
		f.awaitImage("busybox:1")

		f.door.apply(webWithSecret("busybox:2"))
		f.within(time.Minute, "the canary is updated", func() bool { return f.named("host-04").runs("busybox:2") })
		f.named("host-04").kill()
		f.door.after(time.Minute)
		f.door.apply(strings.Replace(webWithSecret("busybox:2"), "{name: web}", "{name: web, labels: {build: next}}", 1))
		f.onlyOn(5*time.Minute, "busybox:2", "host-04")
	})
}

func TestClientsDoNotSeeTheCopy(t *testing.T) {
	for name, write := range map[string]func(*webWriter, string){
		"file": (*webWriter).byFile, "client-side": (*webWriter).clientSide, "server-side": (*webWriter).serverSide,
	} {
		withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
			text, w := webUpdating("busybox:1", "1", "a: b"), &webWriter{testFleet: f.testFleet}
			f.door.apply(defaultsOf(protectOn))
			if name == "client-side" {
				f.door.apply(text)
			}
			write(w, text)
			f.door.after(5 * time.Minute)
			before := f.door.daemonSet("web")
			write(w, text)
			f.patchWeb(pki.Admin, types.MergePatchType, "edit", `{"metadata": {"annotations": {"picket.io/defaults": null}}}`)
			f.door.after(time.Minute)
			if now := f.door.daemonSet("web"); now.ResourceVersion != before.ResourceVersion || !protect.IsOn(now.Annotations) {
				t.Errorf("%s: the annotations have changed from %q to %q", name, before.Annotations, now.Annotations)
			}
			if _, differs := f.door.restore(f.door.backup().Objects, backup.Options{}); differs != "" {
				t.Errorf("%s: a restore reports %s", name, differs)
			}
		})
	}
}

func TestDoorsThatChooseDifferentCanaries(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.door.apply(defaultsOf(protectOn))
		f.door.after(10 * time.Second)
		for _, image := range []string{"busybox:1", "busybox:2"} {
			f.isolate("host-01", "host-03")
			f.door.after(time.Minute)
			for _, door := range f.hosts[:2] {
				door.file("web.yaml", "---\n"+webOf(image, ""))
			}
			f.door.after(5 * time.Second)
			if other := protect.CopyOf(f.hosts[1].daemonSet("web").Annotations); slices.Equal(other.Canaries, f.copied().Canaries) {
				t.Fatalf("both doors have chosen %v", other.Canaries)
			}
			f.net.Heal()
			f.within(3*time.Minute, "the doors agree", f.sameStores)
			f.awaitImage(image)
			for _, door := range f.hosts[:2] {
				if reported := door.overwritten() + door.hostProblems(); reported != "" {
					t.Errorf("%s: %s reports %s", image, door.cfg.Node.Name, reported)
				}
			}
		}
	})
}

func TestOnlyAdminsWeakenProtection(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(webOf("busybox:1", ""))
		annotate := func(role pki.Role, key, value string) error {
			patch := fmt.Appendf(nil, `{"metadata": {"annotations": {"picket.io/%s": %q}}}`, key, value)
			_, err := f.client(f.door, role).AppsV1().DaemonSets("default").Patch(t.Context(), "web", types.MergePatchType, patch, metav1.PatchOptions{})
			return err
		}
		defaults := func(role pki.Role) error {
			_, err := f.client(f.door, role).CoreV1().ConfigMaps(protect.Namespace).
				Patch(t.Context(), protect.ConfigMap, types.MergePatchType, []byte(`{"data": {"protect": "false"}}`), metav1.PatchOptions{})
			return err
		}
		for what, err := range map[string]error{
			"protect": annotate(pki.Operator, "protect", "false"), "waves": annotate(pki.Operator, "waves", "99%"), "defaults": defaults(pki.Operator),
			"deletion": f.client(f.door, pki.Operator).CoreV1().ConfigMaps(protect.Namespace).Delete(t.Context(), protect.ConfigMap, metav1.DeleteOptions{}),
		} {
			if !apierrors.IsForbidden(err) {
				t.Errorf("%s: an operator gets %v", what, err)
			}
		}
		for _, key := range protect.Keys() {
			if annotate(pki.Operator, protect.Name(key), "") == nil {
				t.Errorf("an operator has replaced the default of %s by an empty value", key)
			}
		}
		f.must(errors.Join(annotate(pki.Operator, "window", "Mon 09:00-10:00 UTC"), annotate(pki.Operator, "window", "Mon-Sun 00:00-24:00 UTC")))
		f.door.apply(webOf("busybox:2", ""))
		f.door.after(10 * time.Second)
		f.must(f.client(f.door, pki.Operator).RESTClient().Post().AbsPath(route.DaemonSetPromote.Path("default", "web")).Param("all", "true").Do(t.Context()).Error())
		f.must(defaults(pki.Admin))
		for _, want := range []string{
			`gates.window.old="Mon 09:00-10:00 UTC" gates.window.new="Mon-Sun 00:00-24:00 UTC" code=200`,
			"/promote waves=all", "gates.protect.old=true gates.protect.new=false code=200",
		} {
			if f.log.count(want) != 1 {
				t.Errorf("the audit log lacks %s", want)
			}
		}
	})
}

func TestProtectionNeedsAFinishedUpgrade(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		h.setLevel(fleetlevel.Level8)
		for _, text := range []string{
			defaultsOf(protectOn), webUpdating("busybox:1", "1", `picket.io/protect: "true"`),
			webUpdating("busybox:1", "1", "picket.io/waves: 1 host"), webUpdating("busybox:1", "1", "picket.io/waves: canary; 10%"),
		} {
			if err := h.tryApply(text); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "upgrade") {
				t.Errorf("%s: %v", text, err)
			}
		}
	})
}
