package agent

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/model/pods"
	"github.com/picketd/picket/agent/manifest"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/dockerlike"
)

// annotateAsEarlierRelease saves the record that release 1.1.0 writes when a user annotates the only pod.
func (h *testHost) annotateAsEarlierRelease(key, value string) {
	h.t.Helper()
	uid := h.onlyPod().UID
	mustSucceed(h.t, h.do(func() error {
		set := h.loop.localPods.Pods
		record := set.ByUID[uid].Record
		record.Pod, record.Labelled, record.Vetted = record.Pod.DeepCopy(), true, false
		metav1.SetMetaDataAnnotation(&record.Pod.ObjectMeta, key, value)
		return set.Records.Save(record, false)
	}))
}

// privilegesAfterACrash returns the devices of the next container of the only pod, and whether it has the host's cgroups.
func (h *testHost) privilegesAfterACrash() string {
	h.t.Helper()
	h.crashContainer(h.running()[0].Name)
	h.after(time.Minute)
	if len(h.running()) != 1 {
		h.t.Fatalf("the container does not start again: %+v", h.onlyPod().Status)
	}
	security := h.fake.Config(h.running()[0].ID).Security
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
		withFleet(t, 1, func(t *testing.T, f *testFleet) {
			h := f.hosts[0]
			_, err := h.raiseLevel()
			mustSucceed(t, err)
			h.apply(strings.Replace(webOf("busybox:1", ""), "{labels: {app: web}}", "{labels: {app: web}, annotations: {picket.io/devices: /dev/null}}", 1))
			h.after(time.Minute)
			id := h.running()[0].ID
			h.annotateAsEarlierRelease(c.key, c.value)
			h.kill()
			h.boot()
			h.after(time.Minute)
			if h.running()[0].ID != id {
				t.Errorf("%v: the upgrade has restarted the container", c)
			}
			if got := h.eventsOf(reasons.AnnotationIgnored); len(got) != c.warnings {
				t.Errorf("%v: the warnings are %q", c, got)
			}
			if got, want := h.privilegesAfterACrash(), "[{/dev/null /dev/null rwm}] false"; got != want {
				t.Errorf("%v: the container gets %s, want %s", c, got, want)
			}
		})
	}
}

func TestPodWithoutATemplateKeepsOnlyTheDevicesOfAnAdmin(t *testing.T) {
	withHost(t, func(t *testing.T, h *testHost) {
		p := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "tool", Namespace: "default", Annotations: map[string]string{dockerlike.AnnotationDevices: "/dev/null"}},
			Spec:       corev1.PodSpec{NodeName: h.cfg.Node.Name, HostNetwork: true, Containers: []corev1.Container{{Name: "tool", Image: "busybox:1"}}},
		}
		manifest.Default(p)
		_, err := h.write(api.Write{Resource: pods.Resource, Namespace: "default", Name: p.Name, Object: p, Create: true})
		mustSucceed(t, err)
		p = h.onlyPod().DeepCopy()
		p.Labels = map[string]string{"team": "logs"}
		_, err = h.write(api.Write{Resource: pods.Resource, Namespace: "default", Name: p.Name, Object: p})
		mustSucceed(t, err)
		h.stop()
		h.boot()
		if got, want := h.privilegesAfterACrash(), "[{/dev/null /dev/null rwm}] false"; got != want {
			t.Errorf("after a label, the container gets %s, want %s", got, want)
		}

		h.annotateAsEarlierRelease(dockerlike.AnnotationDevices, "/dev/sda")
		h.stop()
		h.boot()
		if got, want := h.privilegesAfterACrash(), "[] false"; got != want {
			t.Errorf("after an earlier release's annotation, the container gets %s, want %s", got, want)
		}
	})
}
