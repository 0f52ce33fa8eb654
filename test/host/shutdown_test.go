//go:build realhost

package host

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/agent"
)

// Real containers get their stop signal and the time that they need, the critical one after the other has ended; the agent that comes
// after the boot runs new ones, at once.
func TestRealShutdown(t *testing.T) {
	h := newRealHost(t)
	a := h.start()
	h.runWebAndCritical()
	listPods := func() []corev1.Pod {
		list, err := h.clientset().CoreV1().Pods("").List(t.Context(), metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return list.Items
	}
	before := map[string]bool{}
	for _, p := range listPods() {
		before[string(p.UID)] = true
	}
	began := time.Now()
	a.ShutDown(context.Background())
	t.Logf("the pods ended in %s", time.Since(began))
	if pids := h.pids(); len(pids) != 0 {
		t.Errorf("they run on: %v", pids)
	}
	h.expectCriticalLast()
	h.stop()

	h.start()
	h.settled(h.clientset())
	var now []corev1.Pod
	h.eventually("the old pods are gone", func() bool {
		now = listPods()
		return len(now) == 2
	})
	for _, p := range now {
		if before[string(p.UID)] || p.Status.ContainerStatuses[0].RestartCount != 0 {
			t.Errorf("%s: %+v", p.Name, p.Status)
		}
	}
}

// picket reset and the purge of the package also call Uninstall.
func TestUninstallStopsCriticalPodsLast(t *testing.T) {
	h := newRealHost(t)
	h.start()
	h.runWebAndCritical()
	h.stop()
	if err := agent.Uninstall(t.Context(), h.cfg); err != nil {
		t.Fatal(err)
	}
	h.expectCriticalLast()
}

// runWebAndCritical runs two pods that need a second to stop, and mark in the host's directory when they begin and end that.
func (h *realHost) runWebAndCritical() {
	h.t.Helper()
	sets := h.clientset().AppsV1().DaemonSets("default")
	for name, class := range map[string]string{"web": "", "critical": "system-node-critical"} {
		ds := busyDaemon(name, "busybox:1", "")
		spec := &ds.Spec.Template.Spec
		spec.PriorityClassName = class
		seconds := int64(20)
		spec.TerminationGracePeriodSeconds = &seconds
		spec.Volumes = []corev1.Volume{{Name: "marks", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: h.dir}}}}
		spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "marks", MountPath: "/marks"}}
		spec.Containers[0].Command = []string{"sh", "-c", "trap 'touch /marks/" + name + "-told; sleep 1; touch /marks/" + name + "-done; exit 0' TERM; touch /marks/" + name + "-up; while true; do sleep 0.05; done"}
		if _, err := sets.Create(h.t.Context(), ds, metav1.CreateOptions{}); err != nil {
			h.t.Fatal(err)
		}
	}
	h.settled(h.clientset())
	h.eventually("both hear signals", func() bool {
		up, err := filepath.Glob(filepath.Join(h.dir, "*-up"))
		return err == nil && len(up) == 2
	})
}

func (h *realHost) expectCriticalLast() {
	h.t.Helper()
	at := map[string]time.Time{}
	for _, mark := range []string{"web-told", "web-done", "critical-told", "critical-done"} {
		info, err := os.Stat(filepath.Join(h.dir, mark))
		if err != nil {
			h.t.Fatal(err)
		}
		at[mark] = info.ModTime()
	}
	if at["critical-told"].Before(at["web-done"]) {
		h.t.Errorf("the critical pod was told to stop before the other had ended: %v", at)
	}
}
