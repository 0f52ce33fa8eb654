package agent

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/fleetlevel"
	"github.com/picketd/picket/agent/internal/filesync"
	"github.com/picketd/picket/agent/internal/filesync/pruner"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/prune"
	"github.com/picketd/picket/internal/testkit/longtest"
)

// gitHost is a host with a manifests directory. Virtual time does not pass while a directory is watched, so the tests call scan.
type gitHost struct {
	*fleetHost
	a     *Agent
	audit bytes.Buffer
}

type gitFleet struct {
	*testFleet
	doors []*gitHost
}

func configMapOf(name string) string {
	return "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: " + name + "}, data: {a: b}}\n"
}

// webWith returns the DaemonSet web, which uses a ConfigMap.
func webWith(configMap string) string {
	return `{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}}, template: {
  metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: "web:1", envFrom: [{configMapRef: {name: ` + configMap + `}}]}]}}}}
`
}

var webFile = "---\n" + webWith("settings") + configMapOf("settings")

// withGitFleet runs doors that all have base.yaml and web.yaml.
func withGitFleet(t *testing.T, doors int, run func(t *testing.T, f *gitFleet)) {
	t.Helper()
	withNewFleet(t, fleetlevel.Known, func(t *testing.T, fleet *testFleet) {
		f := &gitFleet{testFleet: fleet}
		for range doors {
			f.doors = append(f.doors, f.addGitHost(true))
		}
		f.within(time.Minute, "all are ready", f.allReady)
		f.put("base.yaml", configMapOf("base"))
		f.put("web.yaml", webFile)
		f.awaitWeb(true)
		run(t, f)
	})
}

func (f *gitFleet) addGitHost(door bool) *gitHost {
	h := &gitHost{fleetHost: f.prepare(fmt.Sprintf("host-%02d", len(f.hosts)+1), door)}
	h.cfg.Manifests = f.t.TempDir()
	h.peerHandler = func(a *Agent) http.Handler {
		h.a = a
		a.prepareManifests(slog.New(slog.NewTextHandler(&h.audit, nil)))
		return a.peerHandler()
	}
	f.hosts = append(f.hosts, h.fleetHost)
	h.boot()
	h.scan()
	return h
}

func (h *gitHost) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *gitHost) scan() {
	h.must(h.a.directory.ScanNow(h.t.Context()))
	h.after(time.Second)
}

// set writes a file, or removes it if text is empty. The agent does not notice it before the next scan.
func (h *gitHost) set(name, text string) {
	if path := filepath.Join(h.cfg.Manifests, name); text == "" {
		h.must(os.Remove(path))
	} else {
		h.must(os.WriteFile(path, []byte(text), 0o600))
	}
}

func (f *gitFleet) put(name, text string) {
	for _, h := range f.doors {
		h.set(name, text)
		h.scan()
	}
}

func (f *gitFleet) awaitWeb(runs bool) {
	f.t.Helper()
	f.within(2*time.Minute, fmt.Sprintf("web runs: %t", runs), func() bool {
		return f.everywhere(func(h *fleetHost) bool { return (len(h.running()) > 0) == runs })
	})
}

func (h *gitHost) has(key string) bool {
	o, ok := h.loop.Store.Get(key)
	return ok && !o.Deleted
}

// expect sends a request, and compares the result with "object kept:Reason host!Blocker".
func (h *gitHost) expect(r prune.Request, want string) {
	h.t.Helper()
	r.User = "ana"
	result, err := h.a.pruner.Prune(h.t.Context(), r)
	h.must(err)
	var words []string
	for _, o := range result.Objects {
		words = append(words, o.Name)
		if exists := h.has(objects.Key(manifest.Ref(o.Ref))); exists != (r.DryRun || len(result.Blockers) > 0) {
			h.t.Errorf("%s exists: %t, after %+v", o.Ref, exists, result)
		}
	}
	for _, k := range result.Kept {
		words = append(words, k.Name+":"+k.Reason)
	}
	for _, b := range result.Blockers {
		words = append(words, b.Host+"!"+b.Reason)
	}
	if got := strings.Join(words, " "); got != want {
		h.t.Fatalf("got %q, want %q: %+v", got, want, result)
	}
}

func TestPruneRemovesTheDaemonAndRevertRestoresIt(t *testing.T) {
	for _, doors := range []int{1, 3} {
		withGitFleet(t, doors, func(t *testing.T, f *gitFleet) {
			first, last := f.doors[0], f.doors[doors-1]
			first.apply(configMapOf("manual"))
			for range 2 {
				first.expect(prune.Request{}, "")
				for _, h := range f.doors {
					h.set("web.yaml", "")
				}
				first.expect(prune.Request{DryRun: true, Rescan: true}, "settings web")
				first.kill()
				first.boot()
				first.scan()
				f.within(time.Minute, "all are ready", f.allReady)
				first.expect(prune.Request{DryRun: true}, "settings web")
				last.expect(prune.Request{}, "settings web")
				f.awaitWeb(false)
				first.expect(prune.Request{DryRun: true}, "")

				f.put("web.yaml", webFile)
				f.awaitWeb(true)
			}
			if !first.has("ConfigMap/default/manual") || !first.has("ConfigMap/default/base") {
				t.Error("another object was deleted")
			}
			if line := "user=ana verb=delete resource=daemonsets namespace=default name=web reason=prune file="; strings.Count(last.audit.String(), line) != 2 {
				t.Errorf("the audit log is %s", &last.audit)
			}
			if events := last.eventsOf("Pruned"); len(events) != 2 {
				t.Errorf("events: %v", events)
			}
			for _, h := range f.doors {
				h.scan()
				if events := append(h.eventsOf("ManifestOutdated"), h.eventsOf("Overwritten")...); len(events) > 0 || len(h.loop.State.Dropped()) > 0 {
					t.Errorf("events: %v; dropped: %v", events, h.loop.State.Dropped())
				}
			}
		})
	}
}

func TestPruneIsBlocked(t *testing.T) {
	longtest.SkipIfShort(t)
	withGitFleet(t, 2, func(t *testing.T, f *gitFleet) {
		a, b, plain := f.doors[0], f.doors[1], f.addGitHost(false)
		f.within(time.Minute, "all are ready", f.allReady)
		if _, err := plain.a.pruner.Prune(t.Context(), prune.Request{}); !apierrors.IsForbidden(err) {
			t.Errorf("a plain host: %v", err)
		}
		plain.kill() // that blocks nothing
		expectBlocked := func(reason string) {
			t.Helper()
			a.expect(prune.Request{}, "settings web host-02!"+reason)
			a.after(pruner.AutomaticQuiet)
			a.a.pruner.PruneAutomatically(t.Context())
			if !a.has(webKey) {
				t.Fatalf("web was pruned automatically despite %s", reason)
			}
		}
		f.put("web.yaml", "")

		b.set("base.yaml", "kind: [")
		expectBlocked(prune.InvalidFiles)
		b.set("base.yaml", "")
		a.expect(prune.Request{}, "settings web base:StillInFile host-02!DirectoryEmpty")
		b.set("base.yaml", configMapOf("base"))
		b.scan()
		b.scan() // forgets that base was dropped
		b.must(os.Rename(b.cfg.Manifests, b.cfg.Manifests+".away"))
		expectBlocked(prune.DirectoryMissing)
		b.must(os.Rename(b.cfg.Manifests+".away", b.cfg.Manifests))

		b.kill()
		expectBlocked(prune.DoorUnreachable)
		current := b.peerHandler
		b.peerHandler = func(a *Agent) http.Handler { return a.fleet.Replication } // the routes of earlier releases
		b.boot()
		f.within(time.Minute, "both doors are ready", f.allReady)
		expectBlocked(prune.DoorOutdated)
		b.kill()
		b.peerHandler = current
		b.boot()
		f.within(time.Minute, "both doors are ready", f.allReady)
		expectBlocked(prune.DirectoryChanging) // it has not read its directory yet
		b.scan()

		f.put("base.yaml", "")
		a.expect(prune.Request{}, "base settings web host-01!DirectoryEmpty host-02!DirectoryEmpty")
		a.after(pruner.AutomaticQuiet)
		a.a.pruner.PruneAutomatically(t.Context())
		a.expect(prune.Request{AllowEmpty: true}, "base settings web")
	})
}

func TestPruneNeedsLevel7(t *testing.T) {
	withFleet(t, 0, func(_ *testing.T, fleet *testFleet) {
		f := &gitFleet{testFleet: fleet}
		h := f.addGitHost(true)
		f.doors = []*gitHost{h}
		f.put("a.yaml", configMapOf("a")+configMapOf("b"))
		f.put("a.yaml", configMapOf("a"))
		h.expect(prune.Request{}, "b !FleetLevel")
		_, err := h.raiseLevel()
		h.must(err)
		h.expect(prune.Request{}, "b")
	})
}

func TestMovedFilesAreNotPruned(t *testing.T) {
	longtest.SkipIfShort(t)
	withGitFleet(t, 2, func(t *testing.T, f *gitFleet) {
		a, b := f.doors[0], f.doors[1]
		a.kill()
		a.cfg.ManifestsPrune = true
		a.boot()
		f.within(time.Minute, "both doors are ready", f.allReady)
		a.scan()
		uid := a.daemonSet("web").UID

		a.set("web.yaml", "") // a slow rollout of a renamed file
		a.expect(prune.Request{}, "settings:StillInFile web:StillInFile")
		a.after(2 * pruner.AutomaticQuiet)
		b.set("web.yaml", "")
		b.scan()
		a.after(pruner.AutomaticQuiet - pruner.Interval)
		f.put("shop.yaml", webFile)
		a.after(2 * pruner.AutomaticQuiet)
		a.expect(prune.Request{}, "")

		b.set("shop.yaml", "")
		b.scan()
		a.after(time.Minute)
		a.set("shop.yaml", "") // an editor replaces the only copy, at the moment of a request
		time.AfterFunc(time.Second, func() { _ = os.WriteFile(filepath.Join(a.cfg.Manifests, "shop.yaml"), []byte(webFile), 0o600) })
		a.expect(prune.Request{}, "settings:StillInFile web:StillInFile")
		if now := a.daemonSet("web").UID; now != uid {
			t.Fatal("web was recreated")
		}

		a.set("shop.yaml", "")
		a.scan()
		a.after(pruner.AutomaticQuiet + pruner.Interval)
		f.awaitWeb(false)
		if !strings.Contains(a.audit.String(), "user=picketd@host-01 verb=delete resource=daemonsets") {
			t.Errorf("the audit log is %s", &a.audit)
		}
	})
}

// The files are on one door. Another door lists them, and deletes nothing by default.
func TestAnotherDoorListsDroppedObjects(t *testing.T) {
	withGitFleet(t, 1, func(t *testing.T, f *gitFleet) {
		other := f.addGitHost(true)
		f.within(time.Minute, "all are ready", f.allReady)
		f.put("web.yaml", "")
		other.after(2 * pruner.AutomaticQuiet)
		other.expect(prune.Request{DryRun: true}, "settings web")
	})
}

func TestPruneKeepsWhatIsUsedOrTakenOver(t *testing.T) {
	withGitFleet(t, 1, func(t *testing.T, f *gitFleet) {
		h := f.doors[0]
		onDelete := strings.Replace(webWith("next"), "spec: {selector", "spec: {updateStrategy: {type: OnDelete}, selector", 1)
		f.put("web.yaml", "---\n"+onDelete+configMapOf("next"))
		h.expect(prune.Request{}, "settings:InUse") // by the running revision
		h.must(h.delete(objects.ResourceDaemonSets, "default", "web"))
		h.expect(prune.Request{}, "settings")

		f.put("web.yaml", "---\n"+webWith("third")+configMapOf("third")+configMapOf("edited")+configMapOf("managed")+
			"---\n{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n")
		f.awaitWeb(true)
		restarted := h.daemonSet("web").DeepCopy()
		restarted.Spec.Template.Annotations = map[string]string{"kubectl.kubernetes.io/restartedAt": "now"}
		_, err := h.write(api.Write{Resource: objects.ResourceDaemonSets, Namespace: "default", Name: "web", Object: restarted})
		h.must(err)
		h.apply(strings.Replace(configMapOf("edited"), "a: b", "a: c", 1))
		cached, _ := h.loop.Cache.Get(objects.ResourceConfigMaps, "default", "managed")
		managed := cached.DeepCopyObject().(api.Object) // as after a server-side apply
		managed.SetManagedFields([]metav1.ManagedFieldsEntry{{Manager: "helm", Operation: metav1.ManagedFieldsOperationApply}})
		_, err = h.write(api.Write{Resource: objects.ResourceConfigMaps, Namespace: "default", Name: "managed", Object: managed})
		h.must(err)
		f.put("web.yaml", "")
		h.expect(prune.Request{}, "next third web shop:Namespace edited:ChangedByHand managed:ChangedByHand")
	})
}

func TestRemovingALeftoverFileEndsItsCondition(t *testing.T) {
	withGitFleet(t, 1, func(t *testing.T, f *gitFleet) {
		h := f.doors[0]
		h.must(h.delete(objects.ResourceDaemonSets, "default", "web"))
		h.after(filesync.OutdatedAfter)
		h.scan()
		message := conditionOf(h.node(), manifest.ConditionOutdated).Message
		if !strings.Contains(message, "picket apply -f") || !strings.Contains(message, "remove or update the file") {
			t.Errorf("the message is %q", message)
		}
		f.put("web.yaml", "")
		if c := conditionOf(h.node(), manifest.ConditionOutdated); c.Type != "" {
			t.Errorf("the condition remains: %+v", c)
		}
	})
}

func TestLosingTheDoorOfAMovedFilePrunesNothing(t *testing.T) {
	withGitFleet(t, 2, func(t *testing.T, f *gitFleet) {
		a, b := f.doors[0], f.doors[1]
		f.put("old.yaml", configMapOf("old"))
		for _, h := range f.doors { // one door after the other
			h.set("old.yaml", "")
			h.scan()
			h.after(3 * pruner.Interval)
		}
		a.expect(prune.Request{}, "old")

		a.set("web.yaml", "")
		a.scan()
		a.after(3 * pruner.Interval)
		b.kill()
		a.must(a.delete(nodes.Resource, "", "host-02"))
		a.expect(prune.Request{}, "")
	})
}
