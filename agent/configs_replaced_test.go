package agent

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/cluster/pki"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/testkit/longtest"
)

const guarded = onConfig + ", " + rollsBack + `, picket.io/progress-deadline: "10", picket.io/waves: "kubernetes.io/hostname=host-03"`

// undoByAPI returns web to its previous revision as kubectl does, and returns the warnings.
func (f *testFleet) undoByAPI(h *fleetHost) string {
	f.t.Helper()
	history := h.entries()[web].Revisions
	result := f.client(h, pki.Admin).AppsV1().RESTClient().Patch(types.StrategicMergePatchType).
		Namespace("default").Resource("daemonsets").Name("web").Body(history[len(history)-2].Data.Raw).Do(f.t.Context())
	if err := result.Error(); err != nil {
		f.t.Fatal(err)
	}
	return fmt.Sprint(result.Warnings())
}

// The ConfigMap and the DaemonSet go to different doors, as behind a load balancer.
func TestOneApplyAddsRestartOnConfigAndABadConfigMap(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, image := range []string{"busybox:1", "busybox:2"} {
		withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
			one, two, canary, spared := f.hosts[0], f.hosts[1], f.hosts[2], f.hosts[3]
			one.apply(shipConfig("first") + webWithConfig("busybox:1", ""))
			one.after(time.Minute)
			one.apply(shipConfig("good")) // the daemon reloads its file
			one.after(2 * time.Minute)
			id := spared.expectConfig("1/first/good")

			canary.fake.SetFail("start", errors.New("bad configuration"))
			one.apply(shipConfig("bad"))
			one.after(5 * time.Second)
			two.apply(webWithConfig(image, guarded))
			if spared.expectConfig("1/first/good") != id {
				t.Error("a host of the last wave has restarted its container")
			}
			f.within(2*time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(one.daemonSet("web")) })
			canary.fake.SetFail("start", nil)
			one.after(2 * time.Minute)
			canary.expectConfig("1/good/good")
			if c := one.outdatedConfig(); c.Reason != "EarlierContents" {
				t.Errorf("%+v", c)
			}
		})
	}
}

func TestAnAnnotationAfterAnEditKeepsNewerPods(t *testing.T) {
	withUpgradedHost(t, func(t *testing.T, h *testHost) {
		h.apply(shipConfig("a"))
		h.after(time.Second)
		h.apply(shipConfig("b") + webWithConfig("busybox:1", ""))
		id := h.expectConfig("1/b/b")
		h.apply(webWithConfig("busybox:1", onConfig))
		if h.expectConfig("1/b/b") != id || len(h.entries()[web].Revisions) != 1 {
			t.Error("the annotation has begun an update, although the pod never had the earlier contents")
		}
	})
}

func TestAdviceIfAConfigMapChangedLongBeforeTheAnnotation(t *testing.T) {
	withJobs(t, 1, 0, func(t *testing.T, f *jobFleet) {
		h := f.hosts[0]
		h.apply(shipConfig("good") + webWithConfig("busybox:1", ""))
		h.expectConfig("1/good/good")
		h.apply(shipConfig("bad"))
		h.after(5 * time.Minute)
		h.fake.SetFail("start", errors.New("bad configuration"))
		h.apply(webWithConfig("busybox:1", onConfig+", "+rollsBack+`, picket.io/progress-deadline: "10"`))
		h.after(time.Minute)
		if message := h.why().Rollout.Message; !strings.Contains(message, "cannot be restored") || strings.Contains(message, "Secret") {
			t.Errorf("picket why shows: %s", message)
		}
	})
}

func TestAnUndoToARevisionFromBeforeTheUpgrade(t *testing.T) {
	const unknown = "contents of ConfigMap ship cannot be restored"
	for second, isLost := range map[string]bool{"a": false, "b": true} {
		withFleet(t, 1, func(t *testing.T, f *testFleet) {
			h := f.hosts[0]
			h.apply(shipConfig("a") + webWithConfig("busybox:1", onConfig))
			h.expectConfig("1/a/a")
			if isLost {
				h.apply(shipConfig(second))
			}
			h.apply(webWithConfig("busybox:2", onConfig))
			id := h.expectConfig("2/" + second + "/" + second)
			f.raise()
			if h.expectConfig("2/"+second+"/"+second) != id || !h.fleetStatus().OK {
				t.Fatalf("the upgrade has restarted the container, or reports %v", h.fleetStatus().Problems)
			}
			warnings := f.undoByAPI(h)
			h.expectConfig("1/" + second + "/" + second)
			if problems := fmt.Sprint(h.fleetStatus().Problems); strings.Contains(warnings, unknown) != isLost || strings.Contains(problems, unknown) != isLost {
				t.Errorf("contents %s: the undo warns %s, and the status has %s", second, warnings, problems)
			}
			h.apply(shipConfig("a"))
			if h.expectConfig("1/a/a"); !h.fleetStatus().OK {
				t.Errorf("the advice leaves %v", h.fleetStatus().Problems)
			}
		})
	}
}

func TestChangesOfContents(t *testing.T) {
	longtest.SkipIfShort(t)
	withPlainHosts(t, true, func(t *testing.T, f *testFleet) {
		door, plain := f.hosts[0], f.hosts[3]
		config := func(text, rest string) string { return strings.Replace(shipConfig(text), "}}\n", rest+"}\n", 1) }
		long := strings.Repeat("same\n", 20_000)
		door.apply(config(long+"port 80\n", ", old: x, kept: k}, binaryData: {blob: AAAA}") + sharerOn("web", "host-03"))
		door.after(20 * time.Second)
		door.apply(config(long+"port 81\n", ", new: z, kept: k}, binaryData: {blob: AAAB}"))
		door.after(20 * time.Second)
		changesOn := func(h *fleetHost) []revisionmeta.Change {
			var list revisionmeta.ChangeList
			body, err := f.client(h, pki.Viewer).RESTClient().Get().AbsPath(route.DaemonSetChanges.Path("default", "web")).
				Param("from", "1").Param("to", "2").DoRaw(t.Context())
			if err = cmp.Or(err, json.Unmarshal(body, &list)); err != nil {
				t.Fatal(err)
			}
			return list.Changes
		}
		want := []revisionmeta.Change{
			{ConfigMap: "ship", Key: "blob", Note: "The binary value has changed."},
			{ConfigMap: "ship", Key: "conf", Lines: []string{" same", " same", " same", "-port 80", "+port 81"}},
			{ConfigMap: "ship", Key: "new", Lines: []string{"+z"}, Note: "The key was added."},
			{ConfigMap: "ship", Key: "old", Lines: []string{"-x"}, Note: "The key was removed."},
		}
		if got := changesOn(door); !reflect.DeepEqual(got, want) {
			t.Errorf("a door returns %q", got)
		}
		if got := changesOn(plain); len(got) != 1 || got[0].Lines != nil || !strings.Contains(got[0].Note, "ask a door") {
			t.Errorf("a plain host without the DaemonSet returns %q", got)
		}
	})
}
