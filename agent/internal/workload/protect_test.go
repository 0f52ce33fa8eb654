package workload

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

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/manifest/backup"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/spec/protect"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// protectedFleet has the doors host-01 and host-02, and the plain hosts host-03 and host-04. None of them is in the first tenth.
type protectedFleet struct {
	*agenttest.Fleet
	door *agenttest.FleetHost
	log  agenttest.AuditBuffer
}

func withFleetToProtect(t *testing.T, test func(t *testing.T, f *protectedFleet)) {
	t.Helper()
	longtest.SkipIfShort(t)
	agenttest.WithFleet(t, 0, func(t *testing.T, fleet *agenttest.Fleet) {
		f := &protectedFleet{Fleet: fleet}
		f.Audit = slog.New(slog.NewTextHandler(&f.log, nil))
		for i := range 4 {
			f.Add(agenttest.ModelHostName(i), i < 2)
		}
		f.door = f.Hosts[0]
		f.Within(time.Minute, "all hosts are ready", f.AllReady)
		test(t, f)
	})
}

// install runs web on all hosts, and protects the fleet.
func (f *protectedFleet) install(text string) {
	f.T.Helper()
	f.door.Apply(text)
	f.awaitImage("busybox:1")
	f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn))
}

func (f *protectedFleet) awaitImage(image string) {
	f.T.Helper()
	for end := time.Now().Add(5 * time.Minute); !allRunImage(f.Fleet, image) || !f.door.RolledOut(); f.door.After(time.Second) {
		if time.Now().After(end) {
			f.T.Fatalf("not all hosts run %s within Helm's default timeout\n%s", image, f.Report())
		}
	}
}

func (f *protectedFleet) copied() protect.Copy {
	return protect.CopyOf(f.door.DaemonSet("web").Annotations)
}

// expectOnly checks for a while that only some hosts have an image, and that they do.
func (f *protectedFleet) expectOnly(image string, hosts ...string) {
	f.T.Helper()
	onlyOn(f.Fleet, 90*time.Second, image, hosts...)
	for _, name := range hosts {
		if !f.Named(name).Runs(image) {
			f.T.Fatalf("%s does not run %s: %s", name, image, f.door.Why().Rollout.Message)
		}
	}
}

func (f *protectedFleet) expectSameContainers(change func()) {
	f.T.Helper()
	before := f.ContainerIDs()
	change()
	f.door.After(time.Minute)
	if now := f.ContainerIDs(); !slices.Equal(now, before) {
		f.T.Fatalf("the containers have changed from %q to %q", before, now)
	}
}

func TestProtectionGivesEveryUpdateACanary(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(shipConfig("a") + webWithConfig("busybox:1", ""))
		canary, spared := f.Named("host-03"), f.Named("host-04")
		f.door.Apply(shipConfig("b")) // no moment is unprotected
		expectConfig(canary.Host, "1/b/b")
		expectConfig(spared.Host, "1/a/a")
		f.door.After(3 * time.Minute)
		id := expectConfig(spared.Host, "1/b/b")

		canary.Fake.SetFail("start", errors.New("bad image"))
		f.door.Apply(webWithConfig("busybox:2", ""))
		f.Within(time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(f.door.DaemonSet("web")) })
		canary.Fake.SetFail("start", nil)
		expectConfig(canary.Host, "1/b/b")
		if expectConfig(spared.Host, "1/b/b") != id {
			t.Error("a host that is no canary has restarted its container")
		}

		f.door.Apply(webWithConfig("busybox:3", ""))
		f.expectOnly("busybox:3", "host-03")
		f.awaitImage("busybox:3")
	})
}

func TestAnUpdateWithoutConfigMapsBeginsAtOnce(t *testing.T) {
	withFleetToProtect(t, func(_ *testing.T, f *protectedFleet) {
		f.install(agenttest.WebOf("busybox:1", ""))
		f.door.After(time.Minute)
		f.door.Apply(agenttest.WebOf("busybox:2", ""))
		f.Within(1500*time.Millisecond, "the canary is updated", func() bool { return f.Named("host-03").Runs("busybox:2") })
	})
}

func TestProtectionRestartsNothing(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		daemon := strings.Replace(webWithConfig("busybox:1", ""), "envFrom: [", "envFrom: [{secretRef: {name: used}}, ", 1)
		f.door.Apply(shipConfig("a") + agenttest.SecretOf("used", "one") + "\n---\n" + daemon)
		f.awaitImage("busybox:1")
		f.expectSameContainers(func() {
			f.door.Apply(agenttest.SecretOf("used", "two") + "\n---\n" + shipConfig("b")) // the pods have started with other contents
			f.door.After(5 * time.Second)
			late := f.Named("host-04")
			late.Kill()
			f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn))
			f.door.After(5 * time.Second)
			late.Boot()
			f.door.After(5 * time.Minute)
		})
		if revisions := len(f.door.Entries()[agenttest.Web].Revisions); revisions != 1 || !f.door.RolledOut() {
			t.Errorf("protection has begun an update: %d revisions, %s", revisions, f.door.Why().Rollout.Message)
		}
		f.expectSameContainers(func() { f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOff)) })
		if text := f.copied().String(); text != "" {
			t.Errorf("an unprotected DaemonSet has the defaults %q", text)
		}

		f.expectSameContainers(func() { f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn)) })
		for _, value := range []string{"three", "two"} { // the second change returns to the adopted contents
			before := f.ContainerIDs()
			f.door.Apply(agenttest.SecretOf("used", value))
			f.door.After(time.Minute)
			if now := f.ContainerIDs(); now[2] == before[2] || now[3] != before[3] {
				t.Errorf("after the Secret became %q, the containers have changed from %q to %q", value, before, now)
			}
		}
	})
}

func TestAnUnfinishedUpdateKeepsItsDefaults(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(agenttest.WebOf("busybox:1", ""))
		f.door.Apply(agenttest.WebOf("busybox:2", ""))
		f.door.After(10 * time.Second)
		f.expectSameContainers(func() { f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOff)) })
		f.awaitImage("busybox:2")
		f.Within(time.Minute, "the protection ends", func() bool { return f.copied().String() == "" })

		paused := `picket.io/paused: "true"`
		f.door.Apply(agenttest.WebUpdating("busybox:3", "1", paused))
		f.door.After(10 * time.Second)
		f.expectSameContainers(func() { f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn)) })
		f.door.Apply(agenttest.WebUpdating("busybox:3", "1", ""))
		f.Within(30*time.Second, "the update ends without waves", func() bool { return allRunImage(f.Fleet, "busybox:3") })
		f.Within(time.Minute, "the protection begins", func() bool { return f.copied().Values.ProtectsFleet() })
	})
}

func TestEndOfProtectionKeepsRolledBackContents(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(shipConfig("good") + webWithConfig("busybox:1", ""))
		f.Named("host-03").Fake.SetFail("start", errors.New("bad configuration"))
		f.door.Apply(shipConfig("bad"))
		f.Within(time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(f.door.DaemonSet("web")) })
		f.Named("host-03").Fake.SetFail("start", nil)
		f.door.After(time.Minute)
		f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOff))
		expectConfig(f.Named("host-04").Host, "1/good/good")
	})
}

func TestLostDefaultsKeepTheProtection(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(agenttest.WebOf("busybox:1", ""))
		f.Must(f.door.Delete(objects.ResourceConfigMaps, protect.Namespace, protect.ConfigMap))
		f.door.Apply(strings.ReplaceAll(agenttest.WebOf("busybox:1", "nodeName: elsewhere"), "web", "later"))
		if !protect.IsOn(f.door.DaemonSet("later").Annotations) {
			t.Error("a new DaemonSet is not protected")
		}
		f.door.Apply(agenttest.WebOf("busybox:2", ""))
		f.expectOnly("busybox:2", "host-03")
		if problems := fmt.Sprint(f.Named("host-04").FleetStatus().Problems); !strings.Contains(problems, "picket-defaults is deleted") {
			t.Errorf("a plain host reports %s", problems)
		}
		f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn))
		if f.copied().Lost != "" {
			t.Error("the problem outlasts picket protect")
		}
	})
}

func TestTheOnlyCopyOfTheDefaultsIsNotDeleted(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn))
		if err := f.door.Delete(objects.ResourceConfigMaps, protect.Namespace, protect.ConfigMap); !apierrors.IsForbidden(err) {
			t.Errorf("the deletion returns %v", err)
		}
		f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOff))
		f.Must(f.door.Delete(objects.ResourceConfigMaps, protect.Namespace, protect.ConfigMap))
	})
}

func TestChoiceOfCanaries(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		labelHost(f.Fleet, "host-02", "role", "db")
		daemon := func(image, value string) string {
			patch := fmt.Sprintf(`[{nodes: role=db, spec: {containers: [{name: web, env: [{name: V, value: %s}]}]}}]`, value)
			return strings.Replace(agenttest.WebOf(image, ""), "{labels: {app: web}}", fmt.Sprintf("{labels: {app: web}, annotations: {picket.io/overrides: %q}}", patch), 1)
		}
		f.install(daemon("busybox:1", "a"))
		for _, step := range []struct{ why, text, want string }{
			{"a plain host", daemon("busybox:2", "a"), "host-03"},
			{"only an override changes", daemon("busybox:2", "b"), "host-02"},
			{"both change", daemon("busybox:3", "c"), "host-02,host-03"},
			{"the canary loses its pod", strings.Replace(daemon("busybox:3", "c"), "hostNetwork", "nodeName: host-04\n      hostNetwork", 1), "host-04"},
		} {
			f.door.Apply(step.text)
			if got := strings.Join(f.copied().Canaries, ","); got != step.want {
				t.Fatalf("%s: the canaries are %s, want %s", step.why, got, step.want)
			}
			f.door.After(4 * time.Minute)
		}
	})
}

func TestOnlyACanaryThatNeverBeganIsReplaced(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(agenttest.WebWithSecret("busybox:1") + "---\n" + agenttest.SecretOf("used", "one"))
		f.door.After(time.Minute)
		first := f.Named("host-03")
		first.Kill()
		f.door.Apply(agenttest.SecretOf("used", "two")) // no door chooses canaries for a Secret
		f.Within(2*time.Minute, "another host is the canary", func() bool { return slices.Equal(f.copied().Canaries, []string{"host-04"}) })
		first.Boot()
		f.door.After(5 * time.Minute)
		f.awaitImage("busybox:1")

		f.door.Apply(agenttest.WebWithSecret("busybox:2"))
		f.Within(time.Minute, "the canary is updated", func() bool { return f.Named("host-04").Runs("busybox:2") })
		f.Named("host-04").Kill()
		f.door.After(time.Minute)
		f.door.Apply(strings.Replace(agenttest.WebWithSecret("busybox:2"), "{name: web}", "{name: web, labels: {build: next}}", 1))
		onlyOn(f.Fleet, 5*time.Minute, "busybox:2", "host-04")
	})
}

func TestClientsDoNotSeeTheCopy(t *testing.T) {
	for name, write := range map[string]func(*webWriter, string){
		"file": (*webWriter).byFile, "client-side": (*webWriter).clientSide, "server-side": (*webWriter).serverSide,
	} {
		withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
			text, w := agenttest.WebUpdating("busybox:1", "1", "a: b"), &webWriter{Fleet: f.Fleet}
			f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn))
			if name == "client-side" {
				f.door.Apply(text)
			}
			write(w, text)
			f.door.After(5 * time.Minute)
			before := f.door.DaemonSet("web")
			write(w, text)
			patchWeb(f.Fleet, pki.Admin, types.MergePatchType, "edit", `{"metadata": {"annotations": {"picket.io/defaults": null}}}`)
			f.door.After(time.Minute)
			if now := f.door.DaemonSet("web"); now.ResourceVersion != before.ResourceVersion || !protect.IsOn(now.Annotations) {
				t.Errorf("%s: the annotations have changed from %q to %q", name, before.Annotations, now.Annotations)
			}
			if _, differs := f.door.Restore(f.door.Backup().Objects, backup.Options{}); differs != "" {
				t.Errorf("%s: a restore reports %s", name, differs)
			}
		})
	}
}

func TestDoorsThatChooseDifferentCanaries(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.door.Apply(agenttest.DefaultsOf(agenttest.ProtectOn))
		f.door.After(10 * time.Second)
		for _, image := range []string{"busybox:1", "busybox:2"} {
			f.Isolate("host-01", "host-03")
			f.door.After(time.Minute)
			for _, door := range f.Hosts[:2] {
				door.File("web.yaml", "---\n"+agenttest.WebOf(image, ""))
			}
			f.door.After(5 * time.Second)
			if other := protect.CopyOf(f.Hosts[1].DaemonSet("web").Annotations); slices.Equal(other.Canaries, f.copied().Canaries) {
				t.Fatalf("both doors have chosen %v", other.Canaries)
			}
			f.Net.Heal()
			f.Within(3*time.Minute, "the doors agree", f.SameStores)
			f.awaitImage(image)
			for _, door := range f.Hosts[:2] {
				if reported := door.Overwritten() + door.HostProblems(); reported != "" {
					t.Errorf("%s: %s reports %s", image, door.Config.Node.Name, reported)
				}
			}
		}
	})
}

func TestOnlyAdminsWeakenProtection(t *testing.T) {
	withFleetToProtect(t, func(t *testing.T, f *protectedFleet) {
		f.install(agenttest.WebOf("busybox:1", ""))
		annotate := func(role pki.Role, key, value string) error {
			patch := fmt.Appendf(nil, `{"metadata": {"annotations": {"picket.io/%s": %q}}}`, key, value)
			_, err := f.Client(f.door, role).AppsV1().DaemonSets("default").Patch(t.Context(), "web", types.MergePatchType, patch, metav1.PatchOptions{})
			return err
		}
		defaults := func(role pki.Role) error {
			_, err := f.Client(f.door, role).CoreV1().ConfigMaps(protect.Namespace).
				Patch(t.Context(), protect.ConfigMap, types.MergePatchType, []byte(`{"data": {"protect": "false"}}`), metav1.PatchOptions{})
			return err
		}
		for what, err := range map[string]error{
			"protect": annotate(pki.Operator, "protect", "false"), "waves": annotate(pki.Operator, "waves", "99%"), "defaults": defaults(pki.Operator),
			"deletion": f.Client(f.door, pki.Operator).CoreV1().ConfigMaps(protect.Namespace).Delete(t.Context(), protect.ConfigMap, metav1.DeleteOptions{}),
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
		f.Must(errors.Join(annotate(pki.Operator, "window", "Mon 09:00-10:00 UTC"), annotate(pki.Operator, "window", "Mon-Sun 00:00-24:00 UTC")))
		f.door.Apply(agenttest.WebOf("busybox:2", ""))
		f.door.After(10 * time.Second)
		f.Must(f.Client(f.door, pki.Operator).RESTClient().Post().AbsPath(route.DaemonSetPromote.Path("default", "web")).Param("all", "true").Do(t.Context()).Error())
		f.Must(defaults(pki.Admin))
		for _, want := range []string{
			`gates.window.old="Mon 09:00-10:00 UTC" gates.window.new="Mon-Sun 00:00-24:00 UTC" code=200`,
			"/promote waves=all", "gates.protect.old=true gates.protect.new=false code=200",
		} {
			if f.log.Count(want) != 1 {
				t.Errorf("the audit log lacks %s", want)
			}
		}
	})
}
