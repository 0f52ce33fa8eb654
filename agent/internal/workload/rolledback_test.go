package workload

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/testkit/longtest"
)

func withBadImage(t *testing.T, hosts int, test func(t *testing.T, f *agenttest.Fleet)) {
	agenttest.WithClients(t, hosts, func(t *testing.T, f *agenttest.Fleet) {
		defer f.Net.Heal()
		for _, h := range f.Hosts {
			h.Fake.SetFail("image busybox:none", errors.New("not found"))
			h.ProbesExitWith(1)
		}
		test(t, f)
	})
}

// webWriter applies manifests of web as one kind of client does.
type webWriter struct {
	*agenttest.Fleet
	releases int
	deployed []byte
}

func (w *webWriter) byFile(text string) { w.Hosts[0].File("web.yaml", "---\n"+text) }

func (w *webWriter) serverSide(text string) {
	patchWeb(w.Fleet, pki.Admin, types.ApplyPatchType, "helm", text)
}

func (w *webWriter) clientSide(text string) {
	const key = corev1.LastAppliedConfigAnnotation
	applied, err := yaml.YAMLToJSON([]byte(text))
	w.Must(err)
	w.threeWay("kubectl-client-side-apply", text, fmt.Sprintf("%s: %q", key, string(applied)+"\n"),
		func(live *appsv1.DaemonSet) []byte { return []byte(live.Annotations[key]) })
}

// helm3 does not wait, so it takes a failed release for deployed.
func (w *webWriter) helm3(text string) {
	var packed bytes.Buffer
	zip := gzip.NewWriter(&packed)
	w.Must(errors.Join(json.NewEncoder(zip).Encode(map[string]string{"manifest": "---\n# Source: web.yaml\n" + text}), zip.Close()))
	w.releases++
	_, err := w.Client(w.Hosts[0], pki.Admin).CoreV1().Secrets("default").Create(w.T.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{
			Name:   fmt.Sprint("sh.helm.release.v1.web.v", w.releases),
			Labels: map[string]string{"name": "web", "status": "pending-upgrade", "version": fmt.Sprint(w.releases)},
		},
		Type: "helm.sh/release.v1", Data: map[string][]byte{"release": base64.StdEncoding.AppendEncode(nil, packed.Bytes())},
	}, metav1.CreateOptions{})
	w.Must(err)
	w.deployed = w.threeWay("helm", text, "meta.helm.sh/release-name: web, meta.helm.sh/release-namespace: default", func(*appsv1.DaemonSet) []byte { return w.deployed })
}

func (w *webWriter) threeWay(manager, text, annotations string, last func(*appsv1.DaemonSet) []byte) (wanted []byte) {
	wanted, err := yaml.YAMLToJSON([]byte(strings.Replace(text, "annotations: {", "annotations: {"+annotations+", ", 1)))
	w.Must(err)
	sets := w.Client(w.Hosts[0], pki.Admin).AppsV1().DaemonSets("default")
	live, err := sets.Get(w.T.Context(), "web", metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		w.Must(json.Unmarshal(wanted, live))
		_, err = sets.Create(w.T.Context(), live, metav1.CreateOptions{FieldManager: manager})
		w.Must(err)
		return wanted
	}
	live.APIVersion, live.Kind = "apps/v1", "DaemonSet"
	current, _ := json.Marshal(live)
	schema, _ := strategicpatch.NewPatchMetaFromStruct(live)
	patch, err := strategicpatch.CreateThreeWayMergePatch(last(live), wanted, current, schema, true)
	if w.Must(err); string(patch) != "{}" {
		patchWeb(w.Fleet, pki.Admin, types.StrategicMergePatchType, manager, string(patch))
	}
	return wanted
}

func patchWeb(f *agenttest.Fleet, role pki.Role, kind types.PatchType, manager, patch string) {
	f.T.Helper()
	_, err := f.Client(f.Hosts[0], role).AppsV1().DaemonSets("default").Patch(f.T.Context(), "web", kind, []byte(patch), metav1.PatchOptions{FieldManager: manager})
	f.Must(err)
}

// expectWeb waits until all hosts report success, and compares the pod's spec with that of a manifest.
func expectWeb(f *agenttest.Fleet, text string) {
	f.T.Helper()
	time.Sleep(20 * time.Second)
	f.Within(time.Minute, "all report success", func() bool {
		return f.Everywhere(func(h *agenttest.FleetHost) bool { return h.RolledOut() && len(h.FleetStatus().Problems) == 0 })
	})
	want := f.Hosts[0].Objects("---\n" + text)[0].(*appsv1.DaemonSet)
	manifest.Default(want)
	if got := f.Hosts[0].DaemonSet("web").Spec.Template.Spec; !apiequality.Semantic.DeepEqual(got, want.Spec.Template.Spec) {
		shown, _ := json.Marshal(got)
		f.T.Fatalf("the pod is %s, want that of %s", shown, text)
	}
}

func expectRolledBack(f *agenttest.Fleet) {
	f.T.Helper()
	time.Sleep(40 * time.Second)
	for _, h := range f.Hosts {
		ds, problems := h.DaemonSet("web"), h.FleetStatus().Problems
		reported := slices.ContainsFunc(problems, func(p report.Problem) bool {
			namesFile := p.Command == "" && strings.Contains(p.Message, "Correct the source of")
			return p.Reason == reasons.RolledBack && (namesFile || strings.HasPrefix(p.Command, "picket rollout accept ds/web"))
		})
		if h.RolledOut() || report.RolloutError(ds) == nil || !reported {
			f.T.Fatalf("%s reports no rollback: %+v\n%+v", h.Config.Node.Name, ds.Status, problems)
		}
	}
}

func TestEveryWriterRepairsARestoredTemplate(t *testing.T) {
	longtest.SkipIfShort(t)
	const (
		port   = `ports: [{containerPort: 80}]`
		extras = `terminationGracePeriodSeconds: 1, volumes: [{name: v, emptyDir: {}}], `
		good   = extras + `containers: [{name: old, image: "busybox:1", env: [{name: A, value: a}], resources: {limits: {cpu: 1}}, ` + port + `}]`
	)
	changes := []struct{ bad, corrected string }{
		{`containers: [{name: new, image: "busybox:none", ` + port + `}]`, `containers: [{name: new, image: "busybox:2", ` + port + `}]`},
		{`containers: [{name: old, image: "busybox:none"}]`, `containers: [{name: old, image: "busybox:1"}]`},
		{strings.Replace(good, "busybox:1", "busybox:none", 1), good},
		{`containers: [{name: bad, image: "busybox:1"}]`, good},
	}
	for name, write := range map[string]func(*webWriter, string){
		"file": (*webWriter).byFile, "client-side": (*webWriter).clientSide, "server-side": (*webWriter).serverSide, "Helm 3": (*webWriter).helm3,
	} {
		for _, policy := range []string{"Rollback", "Halt"} {
			t.Run(name+"/"+policy, func(t *testing.T) {
				withBadImage(t, 1, func(_ *testing.T, f *agenttest.Fleet) {
					w := &webWriter{Fleet: f}
					for _, c := range changes {
						write(w, agenttest.WebWithSpec(policy, good))
						expectWeb(f, agenttest.WebWithSpec(policy, good))
						history := f.Hosts[0].Entries()[agenttest.Web].Revisions
						if write(w, agenttest.WebWithSpec(policy, c.bad)); policy == "Rollback" {
							expectRolledBack(f)
						} else {
							patchWeb(f, pki.Operator, types.StrategicMergePatchType, "kubectl", string(history[len(history)-1].Data.Raw))
							expectWeb(f, agenttest.WebWithSpec(policy, good))
						}
						write(w, agenttest.WebWithSpec(policy, c.corrected))
						expectWeb(f, agenttest.WebWithSpec(policy, c.corrected))
					}
				})
			})
		}
	}
}

// The manifest only removes a field, so kubectl's own patch is empty the second time.
func TestAnUndoneRemovalIsAppliedAgain(t *testing.T) {
	withBadImage(t, 1, func(_ *testing.T, f *agenttest.Fleet) {
		w, next := &webWriter{Fleet: f}, agenttest.WebWithSpec("Halt", `containers: [{name: web, image: "busybox:1"}]`)
		w.clientSide(strings.Replace(next, "image:", "args: [a], image:", 1))
		w.clientSide(next)
		patchWeb(f, pki.Operator, types.StrategicMergePatchType, "kubectl", string(f.Hosts[0].Entries()[agenttest.Web].Revisions[0].Data.Raw))
		w.clientSide(next)
		expectWeb(f, next)
	})
}

func TestARollbackIsAFailureUntilItIsAccepted(t *testing.T) {
	longtest.SkipIfShort(t)
	withBadImage(t, 3, func(t *testing.T, f *agenttest.Fleet) {
		good, bad, config := agenttest.WebRollingBack("old", "busybox:1"), agenttest.WebRollingBack("new", "busybox:none"), agenttest.Settings("1")+"---\n"
		f.Hosts[0].File("web.yaml", config+good)
		expectWeb(f, good)
		f.Hosts[0].File("web.yaml", config+agenttest.WebRollingBack("skipped", "busybox:none"))
		f.Hosts[0].File("web.yaml", config+bad)
		expectRolledBack(f)
		if !f.Hosts[0].Has(`picket_rollout_blocked{daemonset="web",namespace="default",reason="RolledBack"} 1`) {
			t.Error(f.Hosts[0].Scrape("picket_rollout_blocked"))
		}
		generation := f.Hosts[0].DaemonSet("web").Generation
		f.Hosts[1].File("web.yaml", config+bad)
		patchWeb(f, pki.Operator, types.MergePatchType, "kubectl", `{"metadata":{"labels":{"a":"b"},"annotations":{"picket.io/paused":"true"}}}`)
		patchWeb(f, pki.Operator, types.MergePatchType, "kubectl", `{"metadata":{"annotations":{"picket.io/update-failed":"edited"}}}`)
		if f.Hosts[0].DaemonSet("web").Annotations[revisionmeta.AnnotationFailed] == "edited" {
			t.Error("a client has changed the failed revision")
		}
		patchWeb(f, pki.Admin, types.ApplyPatchType, "tool", `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: web, labels: {c: d}}}`)
		f.Hosts[2].Kill()
		f.Hosts[2].Boot()
		expectRolledBack(f)
		patchWeb(f, pki.Operator, types.MergePatchType, "kubectl", `{"metadata":{"annotations":{"picket.io/update-failed":null,"picket.io/paused":null}}}`)
		expectWeb(f, good)
		if now := f.Hosts[0].DaemonSet("web").Generation; now != generation {
			t.Errorf("the update was repeated: generation %d, want %d", now, generation)
		}
		f.Hosts[1].File("web.yaml", config+agenttest.WebRollingBack("new", "busybox:2"))
		expectWeb(f, agenttest.WebRollingBack("new", "busybox:2"))
	})
}

func TestACorrectedConfigMapRetriesTheFile(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, separate := range []bool{false, true} {
		withBadImage(t, 2, func(t *testing.T, f *agenttest.Fleet) {
			write := func(h *agenttest.FleetHost, value, ds string) {
				if ds = "---\n" + ds; separate {
					h.File("web.yaml", ds)
					ds = ""
				}
				h.File("settings.yaml", agenttest.Settings(value)+ds)
			}
			good, next := agenttest.WebRollingBack("old", "busybox:1"), agenttest.WebRollingBack("bad", "busybox:2")
			write(f.Hosts[0], "1", good)
			expectWeb(f, good)
			write(f.Hosts[0], "2", next)
			expectRolledBack(f)
			write(f.Hosts[0], "3", next)
			expectRolledBack(f)
			for _, h := range f.Hosts {
				h.ProbesExitWith(0)
			}
			write(f.Hosts[1], "3", next) // late
			expectRolledBack(f)
			write(f.Hosts[0], "4", next)
			expectWeb(f, next)
			if events := f.Hosts[0].EventsOf("ManifestOutdated"); len(events) > 0 {
				t.Error(events)
			}
		})
	}
}

func TestACorrectionWinsOverAConcurrentRollback(t *testing.T) {
	withBadImage(t, 3, func(_ *testing.T, f *agenttest.Fleet) {
		config := agenttest.Settings("1") + "---\n"
		f.Hosts[2].File("web.yaml", config+agenttest.WebRollingBack("old", "busybox:1"))
		expectWeb(f, agenttest.WebRollingBack("old", "busybox:1"))
		f.Hosts[2].File("web.yaml", config+agenttest.WebRollingBack("bad", "busybox:1"))
		time.Sleep(5 * time.Second)
		f.Isolate("host-03")
		f.Hosts[2].File("web.yaml", config+agenttest.WebRollingBack("new", "busybox:1"))
		f.Within(time.Minute, "it is rolled back", func() bool { return revisionmeta.HasFailed(f.Hosts[0].DaemonSet("web")) })
		f.Net.Heal()
		time.Sleep(time.Minute)
		expectWeb(f, agenttest.WebRollingBack("new", "busybox:1"))
	})
}

// Helm 3 accepts maxUnavailable pods that are not ready, if all pods are updated.
func TestHelm3SeesAFailureOnTheLastHost(t *testing.T) {
	for _, c := range []struct {
		hosts    int
		strategy string
	}{{1, ""}, {2, ""}, {2, "maxSurge: 1, maxUnavailable: 0"}} {
		withBadImage(t, c.hosts, func(t *testing.T, f *agenttest.Fleet) {
			w := &webWriter{Fleet: f}
			text := strings.Replace(agenttest.WebWithSpec("Halt", `containers: [{name: old, image: "busybox:1"}]`), "selector:", "updateStrategy: {rollingUpdate: {"+c.strategy+"}}, selector:", 1)
			w.helm3(text)
			expectWeb(f, text)
			f.Hosts[c.hosts-1].Fake.SetFail("start ", errors.New("exec format error"))
			w.helm3(strings.Replace(text, "name: old", "name: new", 1))
			for range 600 {
				ds := f.Hosts[0].DaemonSet("web")
				if s := ds.Status; s.ObservedGeneration == ds.Generation && s.UpdatedNumberScheduled == s.DesiredNumberScheduled {
					t.Fatalf("%+v: the update looks complete: %+v", c, s)
				}
				time.Sleep(50 * time.Millisecond)
			}
		})
	}
}

// A Secret creates no generation. Its writer must see neither the success nor the halt of the previous rollout.
func TestAChangedSecretOutdatesTheStatus(t *testing.T) {
	withBadImage(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		door, text := f.Hosts[0], agenttest.WebWithSpec(`Halt, picket.io/restart-on-config: "true"`,
			`nodeSelector: {kubernetes.io/hostname: host-02}, containers: [{name: web, image: "busybox:1", envFrom: [{secretRef: {name: s}}]}]`)
		const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: s}\nstringData: {a: v%d}\n"
		door.Apply(fmt.Sprintf(secret, 9) + "---\n" + text)
		expectWeb(f, text)
		for i, fault := range []error{errors.New("exec format error"), nil} {
			f.Hosts[1].Fake.SetFail("start ", fault)
			door.Apply(fmt.Sprintf(secret, i))
			for end := time.Now().Add(time.Minute); !door.RolledOut() && report.RolloutError(door.DaemonSet("web")) == nil && time.Now().Before(end); {
				time.Sleep(time.Millisecond)
			}
			if err := report.RolloutError(door.DaemonSet("web")); (err == nil) != (fault == nil) || door.RolledOut() != (fault == nil) {
				t.Fatalf("with the fault %v: rolled out %t, error %v", fault, door.RolledOut(), err)
			}
		}
	})
}
