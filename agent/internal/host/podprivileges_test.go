package host

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/dockerlike"
)

// annotateAsEarlierRelease saves the record that an earlier release writes when a user annotates the only pod.
func annotateAsEarlierRelease(h *agenttest.Host, key, value string) {
	h.T.Helper()
	uid := h.OnlyPod().UID
	agenttest.MustSucceed(h.T, h.Do(func() error {
		set := h.Loop.LocalPods.Pods
		record := set.ByUID[uid].Record
		record.Pod, record.Labelled = record.Pod.DeepCopy(), true
		record.Vetted, record.Vetted13 = slices.Contains(dockerlike.OfLevel13, key), false // 1.4.0 protects the other annotations
		metav1.SetMetaDataAnnotation(&record.Pod.ObjectMeta, key, value)
		return set.Records.Save(record, false)
	}))
}

// privilegesAfterACrash returns the devices of the next container of the only pod, and whether it has the host's cgroups.
func privilegesAfterACrash(h *agenttest.Host) string {
	h.T.Helper()
	h.CrashContainer(h.Running()[0].Name)
	h.After(time.Minute)
	if len(h.Running()) != 1 {
		h.T.Fatalf("the container does not start again: %+v", h.OnlyPod().Status)
	}
	security := h.Fake.Config(h.Running()[0].ID).Security
	return fmt.Sprint(security.Devices, security.HostCgroupNamespace)
}

func TestAnnotationsOfAnOperatorGiveNoPrivilegesAfterAnUpgrade(t *testing.T) {
	for _, c := range []struct {
		key, value string
		warnings   int
	}{
		{dockerlike.AnnotationDevices, "/dev/sda", 1},
		{dockerlike.AnnotationDevices, "", 1},
		{dockerlike.AnnotationCgroupNamespace, "Host", 1},
		{"team", "logs", 0},
	} {
		agenttest.WithFleet(t, 1, func(t *testing.T, f *agenttest.Fleet) {
			h := f.Hosts[0]
			h.Apply(strings.Replace(agenttest.WebOf("busybox:1", ""), "{labels: {app: web}}", "{labels: {app: web}, annotations: {picket.io/devices: /dev/null}}", 1))
			h.After(time.Minute)
			id := h.Running()[0].ID
			annotateAsEarlierRelease(h.Host, c.key, c.value)
			h.Kill()
			h.Boot()
			h.After(time.Minute)
			if h.Running()[0].ID != id {
				t.Errorf("%v: the upgrade has restarted the container", c)
			}
			if got := h.EventsOf(reasons.AnnotationIgnored); len(got) != c.warnings {
				t.Errorf("%v: the warnings are %q", c, got)
			}
			if got, want := privilegesAfterACrash(h.Host), "[{/dev/null /dev/null rwm}] false"; got != want {
				t.Errorf("%v: the container gets %s, want %s", c, got, want)
			}
		})
	}
}

func TestPodWithoutATemplateKeepsOnlyTheDevicesOfAnAdmin(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		p := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "tool", Namespace: "default", Annotations: map[string]string{dockerlike.AnnotationDevices: "/dev/null"}},
			Spec:       corev1.PodSpec{NodeName: h.Config.Node.Name, HostNetwork: true, Containers: []corev1.Container{{Name: "tool", Image: "busybox:1"}}},
		}
		manifest.Default(p)
		_, err := h.Write(cache.Write{Resource: pods.Resource, Namespace: "default", Name: p.Name, Object: p, Create: true})
		agenttest.MustSucceed(t, err)
		p = h.OnlyPod().DeepCopy()
		p.Labels = map[string]string{"team": "logs"}
		_, err = h.Write(cache.Write{Resource: pods.Resource, Namespace: "default", Name: p.Name, Object: p})
		agenttest.MustSucceed(t, err)
		h.Stop()
		h.Boot()
		if got, want := privilegesAfterACrash(h), "[{/dev/null /dev/null rwm}] false"; got != want {
			t.Errorf("after a label, the container gets %s, want %s", got, want)
		}

		annotateAsEarlierRelease(h, dockerlike.AnnotationDevices, "/dev/sda")
		h.Stop()
		h.Boot()
		if got, want := privilegesAfterACrash(h), "[] false"; got != want {
			t.Errorf("after an earlier release's annotation, the container gets %s, want %s", got, want)
		}
	})
}

func TestAnOperatorsLimitsAreIgnoredAfterAnUpgrade(t *testing.T) {
	agenttest.WithHost(t, func(t *testing.T, h *agenttest.Host) {
		h.Apply(webWithLimits)
		h.After(time.Minute)
		annotateAsEarlierRelease(h, dockerlike.AnnotationUlimits, "rtprio=99")
		h.Stop()
		h.Boot()

		h.CrashContainer(h.Running()[0].Name)
		h.After(time.Minute)
		config := h.Fake.Config(h.Running()[0].ID)
		if got, want := fmt.Sprint(config.Rlimits, config.Resources.Pids), "[{RLIMIT_NOFILE 2000 1000}] 50"; got != want {
			t.Errorf("the container gets %s, want %s", got, want)
		}
	})
}

var webWithLimits = strings.Replace(agenttest.WebOf("busybox:1", ""), "{labels: {app: web}}",
	`{labels: {app: web}, annotations: {picket.io/ulimits: "nofile=1000:2000", picket.io/pids-limit: "50"}}`, 1)

func TestLimitsNeedAFinishedUpgrade(t *testing.T) {
	agenttest.WithFleetAt(t, fleetlevel.Previous, 1, func(t *testing.T, f *agenttest.Fleet) {
		if err := f.Hosts[0].TryApply(webWithLimits); err == nil || !strings.Contains(err.Error(), "picket finish-upgrade") {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}
