package workload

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

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/testkit/longtest"
)

const guarded = onConfig + ", " + rollsBack + `, picket.io/progress-deadline: "10", picket.io/waves: "kubernetes.io/hostname=host-03"`

// undoByAPI returns web to its previous revision as kubectl does, and returns the warnings.
func undoByAPI(f *agenttest.Fleet, h *agenttest.FleetHost) string {
	f.T.Helper()
	history := h.Entries()[agenttest.Web].Revisions
	result := f.Client(h, pki.Admin).AppsV1().RESTClient().Patch(types.StrategicMergePatchType).
		Namespace("default").Resource("daemonsets").Name("web").Body(history[len(history)-2].Data.Raw).Do(f.T.Context())
	if err := result.Error(); err != nil {
		f.T.Fatal(err)
	}
	return fmt.Sprint(result.Warnings())
}

// The ConfigMap and the DaemonSet go to different doors, as behind a load balancer.
func TestOneApplyAddsRestartOnConfigAndABadConfigMap(t *testing.T) {
	longtest.SkipIfShort(t)
	for _, image := range []string{"busybox:1", "busybox:2"} {
		agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
			one, two, canary, spared := f.Hosts[0], f.Hosts[1], f.Hosts[2], f.Hosts[3]
			one.Apply(shipConfig("first") + webWithConfig("busybox:1", ""))
			one.After(time.Minute)
			one.Apply(shipConfig("good")) // the daemon reloads its file
			one.After(2 * time.Minute)
			id := expectConfig(spared.Host, "1/first/good")

			canary.Fake.SetFail("start", errors.New("bad configuration"))
			one.Apply(shipConfig("bad"))
			one.After(5 * time.Second)
			two.Apply(webWithConfig(image, guarded))
			if expectConfig(spared.Host, "1/first/good") != id {
				t.Error("a host of the last wave has restarted its container")
			}
			f.Within(2*time.Minute, "the change is rolled back", func() bool { return revisionmeta.HasFailed(one.DaemonSet("web")) })
			canary.Fake.SetFail("start", nil)
			one.After(2 * time.Minute)
			expectConfig(canary.Host, "1/good/good")
			if c := outdatedConfig(one.Host); c.Reason != "EarlierContents" {
				t.Errorf("%+v", c)
			}
		})
	}
}

func TestAnAnnotationAfterAnEditKeepsNewerPods(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(shipConfig("a"))
		h.After(time.Second)
		h.Apply(shipConfig("b") + webWithConfig("busybox:1", ""))
		id := expectConfig(h, "1/b/b")
		h.Apply(webWithConfig("busybox:1", onConfig))
		if expectConfig(h, "1/b/b") != id || len(h.Entries()[agenttest.Web].Revisions) != 1 {
			t.Error("the annotation has begun an update, although the pod never had the earlier contents")
		}
	})
}

func TestAdviceIfAConfigMapChangedLongBeforeTheAnnotation(t *testing.T) {
	agenttest.WithJobs(t, 1, 0, func(t *testing.T, f *agenttest.JobFleet) {
		h := f.Hosts[0]
		h.Apply(shipConfig("good") + webWithConfig("busybox:1", ""))
		expectConfig(h.Host, "1/good/good")
		h.Apply(shipConfig("bad"))
		h.After(5 * time.Minute)
		h.Fake.SetFail("start", errors.New("bad configuration"))
		h.Apply(webWithConfig("busybox:1", onConfig+", "+rollsBack+`, picket.io/progress-deadline: "10"`))
		h.After(time.Minute)
		if message := h.Why().Rollout.Message; !strings.Contains(message, "cannot be restored") || strings.Contains(message, "Secret") {
			t.Errorf("picket why shows: %s", message)
		}
	})
}

func TestChangesOfContents(t *testing.T) {
	longtest.SkipIfShort(t)
	agenttest.WithPlainHosts(t, func(t *testing.T, f *agenttest.Fleet) {
		door, plain := f.Hosts[0], f.Hosts[3]
		config := func(text, rest string) string { return strings.Replace(shipConfig(text), "}}\n", rest+"}\n", 1) }
		long := strings.Repeat("same\n", 20_000)
		door.Apply(config(long+"port 80\n", ", old: x, kept: k}, binaryData: {blob: AAAA}") + sharerOn("web", "host-03"))
		door.After(20 * time.Second)
		door.Apply(config(long+"port 81\n", ", new: z, kept: k}, binaryData: {blob: AAAB}"))
		door.After(20 * time.Second)
		changesOn := func(h *agenttest.FleetHost) []revisionmeta.Difference {
			var list revisionmeta.ChangeList
			body, err := f.Client(h, pki.Viewer).RESTClient().Get().AbsPath(route.DaemonSetChanges.Path("default", "web")).
				Param("from", "1").Param("to", "2").DoRaw(t.Context())
			if err = cmp.Or(err, json.Unmarshal(body, &list)); err != nil {
				t.Fatal(err)
			}
			return list.Changes
		}
		want := []revisionmeta.Difference{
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
