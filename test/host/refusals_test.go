//go:build realhost

package host

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/picketd/picket/internal/testkit/polltest"
)

// podChange is an update of a DaemonSet, as YAML that is merged into its template. SRV stands for a directory of the host.
type podChange struct {
	name        string
	annotations string
	pod         string // fields of the pod's spec
	container   string // fields of the container c
	refusal     string // a pattern for the reason why the new pod cannot start
}

// hostVolume returns the field of a pod with the hostPath volume v.
func hostVolume(source string) string { return "volumes: [{name: v, hostPath: {" + source + "}}]" }

const mountAtV = "volumeMounts: [{name: v, mountPath: /v}]"

// podRefusals are the reasons for which a host refuses a whole pod.
var podRefusals = []podChange{
	{name: "image", container: "image: missing:1", refusal: "ErrImagePull"},
	{name: "device", annotations: "picket.io/devices: /dev/missing", refusal: "no device /dev/missing"},
	{name: "no-device", annotations: "picket.io/devices: /dev/shm", refusal: "cannot use /dev/shm as a device"},
	{name: "class", pod: "runtimeClassName: missing", refusal: `RuntimeClass "missing" not found`},
	{name: "handler", pod: "runtimeClassName: unhandled", refusal: "unhandled"},
	{name: "sysctl", pod: "hostNetwork: false, securityContext: {sysctls: [{name: net.ipv4.missing, value: '1'}]}", refusal: "ipv4.missing"},
	{
		name: "sysctl-and-subpath", refusal: "ipv4.missing", container: "volumeMounts: [{name: v, mountPath: /v, subPath: file}]",
		pod: "hostNetwork: false, securityContext: {sysctls: [{name: net.ipv4.missing, value: '1'}]}, " + hostVolume("path: SRV"),
	},
	{name: "volume", pod: "volumes: [{name: v, configMap: {name: missing}}]", container: mountAtV, refusal: `"missing" not found`},
	{name: "path-type", pod: hostVolume("path: SRV/file, type: Directory"), container: mountAtV, refusal: "is not a directory"},
	{name: "path-read-only", pod: hostVolume("path: SRV/ro/new, type: DirectoryOrCreate"), container: mountAtV, refusal: "read-only file system"},
	{name: "path-in-sys", pod: hostVolume("path: /sys/missing"), container: mountAtV, refusal: "cannot be created in /sys"},
	{name: "path-in-file", pod: hostVolume("path: SRV/file"), container: "volumeMounts: [{name: v, mountPath: /v, subPath: a}]", refusal: "not a directory"},
	{name: "path-over-file", pod: hostVolume("path: SRV/missing"), container: "volumeMounts: [{name: v, mountPath: /etc/passwd}]", refusal: "not a directory"},
	{name: "file-over-path", pod: hostVolume("path: SRV/file"), container: "volumeMounts: [{name: v, mountPath: /tmp}]", refusal: "not a directory"},
	{
		name: "propagation", pod: hostVolume("path: SRV/ro"), refusal: "does not propagate",
		container: "volumeMounts: [{name: v, mountPath: /v, mountPropagation: HostToContainer}]",
	},
	{name: "listener", pod: "hostNetwork: false", container: "ports: [{containerPort: 80, hostPort: 8001}]", refusal: "8001/TCP is used by a program"},
	{name: "taken-port", pod: "hostNetwork: false", container: "ports: [{containerPort: 80, hostPort: 8002}]", refusal: "8002/TCP is taken by pod"},
}

// containerRefusals are the reasons for which a host refuses one container.
var containerRefusals = []podChange{
	{name: "command", container: "command: [/missing]", refusal: "/missing"},
	{name: "secret", container: "envFrom: [{secretRef: {name: missing}}]", refusal: `"missing" not found`},
	{name: "root", container: "securityContext: {runAsNonRoot: true}", refusal: "will run as root"},
	{name: "capability", container: "securityContext: {capabilities: {add: [MISSING]}}", refusal: "unknown capability"},
	{name: "seccomp", container: "securityContext: {seccompProfile: {type: Localhost, localhostProfile: missing.json}}", refusal: "missing.json"},
	{name: "apparmor", container: "securityContext: {appArmorProfile: {type: Localhost, localhostProfile: missing}}", refusal: "AppArmor profile missing"},
	{name: "working-dir", container: "workingDir: /etc/passwd", refusal: "not a directory"},
}

// positions are the kinds of containers that a warm pod treats differently.
var positions = []podChange{
	{name: "alone"},
	{name: "with-host-path", pod: hostVolume("path: SRV/ro"), container: mountAtV},
	{
		name: "after-init", container: mountAtV,
		pod: `volumes: [{name: v, emptyDir: {}}], initContainers: [{name: init, image: "busybox:1", command: ["true"]}]`,
	},
}

// initThat returns the field of a pod whose init container runs a script, with the volume v at /v.
func initThat(script string) string {
	return fmt.Sprintf(`initContainers: [{name: init, image: "busybox:1", command: [sh, -ec, %q], %s}]`, script, mountAtV)
}

const writeProgram = `test -z "$(ls /v)"; printf '#!/bin/sh\nexec sleep 1d' >/v/run; chmod +x /v/run`

// preparedByInit are updates that work only because of what an init container does.
var preparedByInit = []podChange{
	{
		name: "program", pod: "volumes: [{name: v, emptyDir: {}}, {name: w, emptyDir: {}}], " + initThat(writeProgram),
		container: "command: [/v/run], workingDir: /v/work, volumeMounts: [{name: v, mountPath: /v}, {name: w, mountPath: /v/nested}]",
	},
	{name: "host-program", pod: hostVolume("path: SRV/bin") + ", " + initThat(writeProgram), container: "command: [/v/run], " + mountAtV},
	{
		name: "host-file", container: "volumeMounts: [{name: w, mountPath: /etc/passwd}]",
		pod: "volumes: [{name: v, hostPath: {path: SRV/etc}}, {name: w, hostPath: {path: SRV/etc/passwd}}], " + initThat("cp /etc/passwd /v"),
	},
	{
		name: "env-file", pod: "volumes: [{name: v, emptyDir: {}}], " + initThat(`echo "PROGRAM='sleep'" >/v/env`),
		container: "command: [$(PROGRAM), 1d], env: [{name: PROGRAM, valueFrom: {fileKeyRef: {volumeName: v, path: env, key: PROGRAM}}}]",
	},
	{
		name: "profile", pod: hostVolume("path: SECCOMP") + ", " + initThat(`echo '{"defaultAction":"SCMP_ACT_ALLOW"}' >/v/new.json`),
		container: "securityContext: {seccompProfile: {type: Localhost, localhostProfile: new.json}}",
	},
}

// idleDaemon returns a DaemonSet whose pod only sleeps, with a change.
func (h *observerHost) idleDaemon(name string, change podChange) *appsv1.DaemonSet {
	h.t.Helper()
	ds := busyDaemon(name, "busybox:1", "")
	template := &ds.Spec.Template
	template.Spec.Containers[0].Command = []string{"sh", "-c", "trap exit TERM; sleep 1d & wait"}
	paths := strings.NewReplacer("SRV", h.srv, "SECCOMP", h.dataPath("seccomp"))
	merge := func(fields string, into any) error {
		return yaml.UnmarshalStrict([]byte("{"+paths.Replace(fields)+"}"), into)
	}
	h.must(merge(change.annotations, &template.Annotations), merge(change.pod, &template.Spec), merge(change.container, &template.Spec.Containers[0]))
	return ds
}

// readyPods waits until each DaemonSet has only an available pod of its current template, and returns the pods' names by DaemonSet.
func (h *observerHost) readyPods() map[string]string {
	h.t.Helper()
	h.must(polltest.Poll(2*time.Minute, func() error {
		list, err := h.client.AppsV1().DaemonSets("default").List(h.t.Context(), metav1.ListOptions{})
		h.must(err)
		for _, ds := range list.Items {
			if s := ds.Status; s.ObservedGeneration != ds.Generation || s.UpdatedNumberScheduled != 1 || s.NumberAvailable != 1 {
				err = errors.Join(err, fmt.Errorf("%s is not available: %+v", ds.Name, s.Conditions))
			}
		}
		return err
	}))
	return h.livePods()
}

// livePods returns the names of the pods that are not being deleted, by DaemonSet.
func (h *observerHost) livePods() map[string]string {
	list, err := h.client.CoreV1().Pods("default").List(h.t.Context(), metav1.ListOptions{})
	h.must(err)
	names := map[string]string{}
	for _, p := range list.Items {
		if p.DeletionTimestamp == nil {
			names[p.Labels["app"]] = p.Name
		}
	}
	return names
}

// warningsOf returns the messages of the warnings, by the name of their object.
func (h *observerHost) warningsOf() map[string]string {
	list, err := h.client.CoreV1().Events("default").List(h.t.Context(), metav1.ListOptions{})
	h.must(err)
	messages := map[string]string{}
	for _, e := range list.Items {
		if e.Type == corev1.EventTypeWarning {
			messages[e.InvolvedObject.Name] += e.Message + "\n"
		}
	}
	return messages
}

// allRefusals returns the pod refusals, and each container refusal in each position.
func allRefusals() []podChange {
	all := append([]podChange{}, podRefusals...)
	for _, c := range containerRefusals {
		for _, p := range positions {
			all = append(all, podChange{
				name: c.name + "-" + p.name, pod: p.pod, container: c.container + ", " + p.container, refusal: c.refusal,
			})
		}
	}
	return all
}

// Each reason for which a host can refuse a new pod is reported while the old pod runs, and the old pod stays.
func TestRealNoRefusalFollowsTheStop(t *testing.T) {
	if !inMachine(t) {
		return
	}
	h := newObserverHost(t)
	h.replace(h.path("file"), "")
	h.must(os.Mkdir(h.path("ro"), 0o755), unix.Mount("ro", h.path("ro"), "tmpfs", unix.MS_RDONLY, ""), unix.Mount("", h.path("ro"), "", unix.MS_PRIVATE, ""))
	listener, err := net.Listen("tcp", ":8001")
	h.must(err)
	defer listener.Close()
	h.kubectl().Run("{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: unhandled}, handler: unhandled}", "apply", "-f", "-")
	h.apply(h.idleDaemon("rival", podChange{container: "ports: [{containerPort: 8002}]"}))
	pending := map[string]podChange{}
	for _, c := range allRefusals() {
		pending[c.name] = c
		h.apply(h.idleDaemon(c.name, podChange{}))
	}
	before := h.readyPods()
	for name, c := range pending {
		h.apply(h.idleDaemon(name, c))
	}
	var warnings map[string]string
	polltest.Until(2*time.Minute, func() bool {
		warnings = h.warningsOf()
		live := h.livePods()
		maps.DeleteFunc(pending, func(name string, c podChange) bool {
			if live[name] != before[name] {
				t.Errorf("%s: the old pod was stopped", name)
				return true
			}
			return regexp.MustCompile(c.refusal).MatchString(warnings[name])
		})
		return len(pending) == 0
	})
	for name, c := range pending {
		t.Errorf("%s: no warning matches %q: %s", name, c.refusal, warnings[name])
	}
}

// The checks of a new pod block no update that works.
func TestRealChecksPassWorkingUpdates(t *testing.T) {
	if !inMachine(t) {
		return
	}
	h := newObserverHost(t)
	h.must(os.MkdirAll(filepath.Join(h.srv, "app/conf"), 0o755))
	working := append([]podChange{
		{
			name: "kernel", pod: "volumes: [{name: dev, hostPath: {path: /dev}}, {name: sys, hostPath: {path: /sys}}, {name: root, hostPath: {path: /}}]",
			container: "volumeMounts: [{name: dev, mountPath: /dev}, {name: sys, mountPath: /sys}, {name: root, mountPath: /host, readOnly: true}], " +
				"terminationMessagePath: /tmp/message",
		},
		{
			name: "subpaths", pod: hostVolume("path: SRV/app"),
			container: "volumeMounts: [{name: v, mountPath: /conf, subPath: conf}, {name: v, mountPath: /new, subPath: new, mountPropagation: HostToContainer}]",
		},
	}, preparedByInit...)
	for _, c := range working {
		h.apply(h.idleDaemon(c.name, podChange{}))
	}
	// The listener on the new pod's port is the old pod, which has not declared the port.
	h.apply(h.idleDaemon("own-port", podChange{container: "command: [httpd, -f, -p, '8003'], readinessProbe: {tcpSocket: {port: 8003}, periodSeconds: 1}"}))
	working = append(working, podChange{name: "own-port", pod: "hostNetwork: false", container: "ports: [{containerPort: 80, hostPort: 8003}]"})
	h.readyPods()
	for _, c := range working {
		h.apply(h.idleDaemon(c.name, c))
	}
	h.readyPods()
}
