//go:build realhost

package host

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/containerd/api/services/tasks/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/runtime/runtimetest"
)

// awaitPod returns the pod with the label app once ok accepts its status.
func (h *realHost) awaitPod(app, what string, ok func(corev1.PodStatus) bool) (found *corev1.Pod) {
	h.t.Helper()
	client := h.clientset().CoreV1().Pods("default")
	h.eventually(what, func() bool {
		list, err := client.List(h.t.Context(), metav1.ListOptions{LabelSelector: "app=" + app})
		if err != nil || len(list.Items) != 1 {
			return false
		}
		found = &list.Items[0]
		return len(found.Status.ContainerStatuses) > 0 && ok(found.Status)
	})
	return found
}

// The last line of a container is in its log as soon as the container has exited, also without a newline. A container that has exited
// keeps no process, and a restarted agent does not run it again.
func TestRealLastLine(t *testing.T) {
	h := newRealHost(t)
	h.start()
	k := h.kubectl()
	k.Run(`
apiVersion: v1
kind: Pod
metadata: {name: once, labels: {app: once}}
spec:
  nodeName: host-01
  hostNetwork: true
  restartPolicy: Never
  volumes: [{name: dir, hostPath: {path: `+h.cfg.Manifests+`}}]
  initContainers: [{name: init, image: "busybox:1", command: [sh, -c, "echo one; printf 'init done'"]}]
  containers:
  - name: main
    image: busybox:1
    command: [sh, -c, "echo waiting; until [ -e /dir/.go ]; do sleep 0.05; done; printf 'the end'; exit 3"]
    volumeMounts: [{name: dir, mountPath: /dir}]
`, "create", "-f", "-")
	logs := func(pod string, o corev1.PodLogOptions, want string) {
		t.Helper()
		got, err := h.clientset().CoreV1().Pods("default").GetLogs(pod, &o).DoRaw(t.Context())
		if string(got) != want || err != nil {
			t.Errorf("log of %s in %s: got %q, %v, want %q", o.Container, pod, got, err, want)
		}
	}
	h.awaitPod("once", "the init container has exited", func(s corev1.PodStatus) bool { return s.InitContainerStatuses[0].State.Terminated != nil })
	logs("once", corev1.PodLogOptions{Container: "init"}, "one\ninit done")

	h.awaitPod("once", "the container runs", func(s corev1.PodStatus) bool { return s.ContainerStatuses[0].State.Running != nil })
	stream, err := h.clientset().CoreV1().Pods("default").GetLogs("once", &corev1.PodLogOptions{Container: "main", Follow: true}).Stream(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	followed := bufio.NewReader(stream)
	if line, err := followed.ReadString('\n'); line != "waiting\n" {
		t.Fatalf("followed log: %q, %v", line, err)
	}
	if err := os.WriteFile(filepath.Join(h.cfg.Manifests, ".go"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	if rest, err := io.ReadAll(followed); string(rest) != "the end" || err != nil {
		t.Errorf("end of the followed log: %q, %v", rest, err)
	}

	k.Run(`
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: crash}
spec:
  selector: {matchLabels: {app: crash}}
  template:
    metadata: {labels: {app: crash}, annotations: {picket.io/back-off: Kubernetes}}
    spec:
      hostNetwork: true
      initContainers: [{name: init, image: "busybox:1", command: [printf, unread]}]
      containers:
      - name: main
        image: busybox:1
        command: [sh, -c, "echo starting >&2; printf 'fatal: no config' >&2; exit 1"]
        terminationMessagePolicy: FallbackToLogsOnError
`, "apply", "-f", "-")
	const output = "starting\nfatal: no config"
	crash := h.awaitPod("crash", "the container has a termination message", func(s corev1.PodStatus) bool {
		last := s.ContainerStatuses[0].LastTerminationState.Terminated
		return last != nil && last.Message != ""
	})
	if got := crash.Status.ContainerStatuses[0].LastTerminationState.Terminated.Message; got != output {
		t.Errorf("termination message: got %q, want %q", got, output)
	}
	logs(crash.Name, corev1.PodLogOptions{Container: "main", Previous: true}, output)

	cl, ctx := h.containerd()
	h.eventually("no task, shim or logger is left", func() bool {
		list, err := cl.TaskService().List(ctx, &tasks.ListTasksRequest{})
		return err == nil && len(list.Tasks) == 0 && len(runtimetest.ProcessesOf(t, "picket-logger", h.dir)) == 0 &&
			len(runtimetest.ProcessesOf(t, "containerd-shim", "\x00"+h.cfg.Runtime.Namespace+"\x00")) == 0
	})
	// Nobody has asked for this log: a log shipper finds it complete.
	if got := readFile(t, filepath.Join(h.cfg.Runtime.PodLogs, "default_"+crash.Name+"_"+string(crash.UID), "init", "0.log")); !strings.HasSuffix(got, " unread\n") {
		t.Errorf("log file of the init container: %q", got)
	}

	h.stop()
	h.start()
	for app, code := range map[string]int32{"once": 3, "crash": 1} {
		h.awaitPod(app, "pod "+app+" is as it was", func(s corev1.PodStatus) bool {
			init, main := s.InitContainerStatuses[0], s.ContainerStatuses[0]
			ended := main.State.Terminated
			if ended == nil {
				ended = main.LastTerminationState.Terminated
			}
			return init.Ready && init.RestartCount == 0 && ended != nil && ended.ExitCode == code
		})
	}
}

// A volume has the exact bytes of a Secret, and so has a variable. A value that cannot be a variable keeps the container from starting.
func TestRealBytesOfASecret(t *testing.T) {
	h := newRealHost(t)
	h.start()
	k := h.kubectl()
	pod := func(name, key, command string) string {
		return `---
apiVersion: v1
kind: Pod
metadata: {name: ` + name + `, labels: {app: ` + name + `}}
spec:
  nodeName: host-01
  hostNetwork: true
  restartPolicy: Never
  volumes: [{name: login, secret: {secretName: login}}]
  containers:
  - name: main
    image: busybox:1
    command: [sh, -c, '` + command + `', $(VALUE)]
    env: [{name: VALUE, valueFrom: {secretKeyRef: {name: login, key: ` + key + `}}}]
    volumeMounts: [{name: login, mountPath: /login}]
`
	}
	values := map[string][]byte{"zero": []byte("a\x00hunter2"), "binary": []byte("\xffhunter2"), "text": []byte(" \x01\r\n\u2028\ufffd<\\\"$$\n")}
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "login"}, Data: values}
	if _, err := h.clientset().CoreV1().Secrets("default").Create(t.Context(), secret, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	const dump = `(cat /login/zero /login/binary; printf %s "$VALUE" "$0") | od -An -v -tx1 | tr -d " \n"; echo`
	k.Run(pod("zero", "zero", "true")+pod("binary", "binary", "true")+pod("text", "text", dump), "create", "-f", "-")
	for _, key := range []string{"zero", "binary"} {
		p := h.awaitPod(key, "the container is refused or has run", func(s corev1.PodStatus) bool {
			state := s.ContainerStatuses[0].State
			return state.Terminated != nil || state.Waiting != nil && state.Waiting.Message != ""
		})
		state := p.Status.ContainerStatuses[0].State
		if w := state.Waiting; w == nil || w.Reason != "CreateContainerConfigError" || !strings.Contains(w.Message, "key "+key+" of Secret default/login") {
			t.Errorf("%s: %v", key, &state)
		}
	}
	h.awaitPod("text", "the pod has run", func(s corev1.PodStatus) bool { return s.Phase == corev1.PodSucceeded })
	if got, want := k.Run("", "logs", "text"), fmt.Sprintf("%x%x%[3]x%[3]x\n", values["zero"], values["binary"], values["text"]); got != want {
		t.Errorf("the container got %s, want %s", got, want)
	}
	if said := k.Run("", "get", "pods,events", "-o", "yaml") + h.log.tail(1000); strings.Contains(said, "hunter2") {
		t.Errorf("a value is shown:\n%s", said)
	}
}
