//go:build realhost

package host

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"
)

// observerHost is a real host with one DaemonSet, whose pods print what they see.
type observerHost struct {
	*realHost
	client *kubernetes.Clientset
	srv    string // holds the host paths
	seen   []types.UID
}

func newObserverHost(t *testing.T) *observerHost {
	h := &observerHost{realHost: newRealHost(t), srv: t.TempDir()}
	h.must(unix.Mount("srv", h.srv, "tmpfs", 0, ""))
	t.Cleanup(func() { h.must(unix.Unmount(h.srv, unix.MNT_DETACH)) })
	h.must(unix.Mount("", h.srv, "", unix.MS_SHARED, ""))
	h.start()
	h.client = h.clientset()
	return h
}

func (h *observerHost) must(errs ...error) {
	h.t.Helper()
	if err := errors.Join(errs...); err != nil {
		h.t.Fatal(err)
	}
}

func (h *observerHost) path(name string) string { return filepath.Join(h.srv, name) }

// replace gives a file new content and a new inode.
func (h *observerHost) replace(path, content string) {
	h.t.Helper()
	h.must(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path+".new", []byte(content+"\n"), 0o644), os.Rename(path+".new", path))
}

func (h *observerHost) apply(ds *appsv1.DaemonSet) {
	h.t.Helper()
	ds.APIVersion, ds.Kind = "apps/v1", "DaemonSet"
	_, err := h.client.AppsV1().DaemonSets("default").Patch(h.t.Context(), ds.Name, types.ApplyPatchType, h.json(ds), metav1.PatchOptions{FieldManager: "test"})
	h.must(err)
}

func (h *observerHost) json(v any) []byte {
	data, err := json.Marshal(v)
	h.must(err)
	return data
}

func (h *observerHost) setConfigMap(name, value string) {
	h.t.Helper()
	body := fmt.Sprintf(`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":%q},"data":{"key":%q}}`, name, value)
	_, err := h.client.CoreV1().ConfigMaps("default").Patch(h.t.Context(), name, types.ApplyPatchType, []byte(body), metav1.PatchOptions{FieldManager: "test"})
	h.must(err)
}

// awaitLog waits until a pod has printed a line, and returns its log.
func (h *observerHost) awaitLog(pod, line string) (log string) {
	h.t.Helper()
	h.eventually(fmt.Sprintf("pod %s prints %q", pod, line), func() bool {
		data, err := h.client.CoreV1().Pods("default").GetLogs(pod, &corev1.PodLogOptions{Container: "c"}).DoRaw(h.t.Context())
		log = string(data)
		return err == nil && strings.Contains(log, line+"\n")
	})
	return log
}

// nextPod waits until a new pod has printed "end", and returns its name and its log.
func (h *observerHost) nextPod() (name, log string) {
	h.t.Helper()
	h.eventually("there is a new pod", func() bool {
		list, err := h.client.CoreV1().Pods("default").List(h.t.Context(), metav1.ListOptions{})
		h.must(err)
		for _, p := range list.Items {
			if !slices.Contains(h.seen, p.UID) {
				name, h.seen = p.Name, append(h.seen, p.UID)
				return true
			}
		}
		return false
	})
	return name, h.awaitLog(name, "end")
}

// awaitWarm waits until the host has the record of a warm pod.
func (h *observerHost) awaitWarm() {
	h.t.Helper()
	h.eventually("there is a warm pod", func() bool {
		records, _ := filepath.Glob(h.dataPath("pods/*.json")) // fails only for a bad pattern
		return slices.ContainsFunc(records, func(path string) bool {
			var record struct{ Warm bool }
			data, err := os.ReadFile(path)
			return err == nil && json.Unmarshal(data, &record) == nil && record.Warm
		})
	})
}

// awaitAvailable waits until the pod is available. Only then does an update keep it until the next pod is prepared.
func (h *observerHost) awaitAvailable() {
	h.t.Helper()
	h.eventually("the pod is available", func() bool {
		ds, err := h.client.AppsV1().DaemonSets("default").Get(h.t.Context(), "observer", metav1.GetOptions{})
		return err == nil && ds.Status.ObservedGeneration == ds.Generation && ds.Status.UpdatedNumberScheduled == 1 && ds.Status.NumberAvailable == 1
	})
}

// observer returns a DaemonSet whose pod runs a script and prints "end".
func observer(script string) *appsv1.DaemonSet {
	ds := busyDaemon("observer", "busybox:1", "")
	ds.Spec.Template.Spec.Containers[0].Command = []string{"sh", "-c", "exec 2>&1; trap exit TERM; " + script + "; echo end; while :; do sleep 600 & wait; done"}
	return ds
}

func addVolume(spec *corev1.PodSpec, source corev1.VolumeSource, mount corev1.VolumeMount) {
	mount.Name = fmt.Sprint("v", len(spec.Volumes))
	spec.Volumes = append(spec.Volumes, corev1.Volume{Name: mount.Name, VolumeSource: source})
	spec.Containers[0].VolumeMounts = append(spec.Containers[0].VolumeMounts, mount)
}

func (h *observerHost) hostPath(name string, kind corev1.HostPathType) corev1.VolumeSource {
	return corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: h.path(name), Type: &kind}}
}

func configMapVolume(name string) corev1.VolumeSource {
	return corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: name}}}
}

// hostChange is a change of the host, and the part of a pod's spec that makes the change visible to the pod.
type hostChange struct {
	name   string
	expose func(spec *corev1.PodSpec)
	do     func(n int) // n is a number that was not used before
}

func (h *observerHost) changes() []hostChange {
	text := func(n int) string { return fmt.Sprint("value-", n) }
	mount := func(source corev1.VolumeSource, mount corev1.VolumeMount) func(*corev1.PodSpec) {
		return func(s *corev1.PodSpec) { addVolume(s, source, mount) }
	}
	return []hostChange{
		{"a file is replaced", mount(h.hostPath("file", corev1.HostPathFile), corev1.VolumeMount{MountPath: "/v/file"}), func(n int) {
			h.replace(h.path("file"), text(n))
		}},
		{"a directory is deleted", mount(h.hostPath("dir", corev1.HostPathDirectoryOrCreate), corev1.VolumeMount{MountPath: "/v/dir"}), func(int) {
			h.must(os.RemoveAll(h.path("dir")))
		}},
		{"a file system is mounted", mount(h.hostPath("mnt", ""), corev1.VolumeMount{MountPath: "/v/mnt"}), func(n int) {
			h.must(os.MkdirAll(h.path("mnt/sub"), 0o755), unix.Mount("sub", h.path("mnt/sub"), "tmpfs", 0, ""))
			h.replace(h.path("mnt/sub/file"), text(n))
		}},
		{"the link of a subPath is changed", mount(h.hostPath("app", ""), corev1.VolumeMount{MountPath: "/v/app", SubPath: "current"}), func(n int) {
			h.replace(h.path("app/"+text(n)+"/file"), text(n))
			h.must(os.Symlink(text(n), h.path("app/next")), os.Rename(h.path("app/next"), h.path("app/current")))
		}},
		{"the name server is changed", func(*corev1.PodSpec) {}, func(n int) {
			h.replace("/etc/resolv.conf", fmt.Sprintf("nameserver 192.0.2.1\nsearch %s.example", text(n)))
		}},
		{"/etc/hosts is changed", func(*corev1.PodSpec) {}, func(n int) { h.replace("/etc/hosts", "127.0.0.1 localhost "+text(n)) }},
		{"a device is added", func(s *corev1.PodSpec) {
			s.Containers[0].SecurityContext = &corev1.SecurityContext{Privileged: new(true)}
		}, func(n int) { h.must(unix.Mknod("/dev/"+text(n), unix.S_IFCHR|0o600, int(unix.Mkdev(1, 3)))) }},
		{"a seccomp profile is changed", func(s *corev1.PodSpec) {
			s.SecurityContext = &corev1.PodSecurityContext{SeccompProfile: &corev1.SeccompProfile{Type: "Localhost", LocalhostProfile: new("p.json")}}
		}, func(n int) {
			h.replace(filepath.Join(h.dataPath("seccomp"), "p.json"), fmt.Sprintf(
				`{"defaultAction":"SCMP_ACT_ALLOW","syscalls":[{"names":["mkdir","mkdirat"],"action":"SCMP_ACT_ERRNO","errnoRet":%d}]}`, 1+n%120))
		}},
		{"/dev/shm is mounted again", func(s *corev1.PodSpec) { s.HostIPC = true }, func(n int) {
			_ = unix.Unmount("/dev/shm", unix.MNT_DETACH) // at first nothing is mounted
			h.must(unix.Mount("shm", "/dev/shm", "tmpfs", 0, ""))
			h.replace("/dev/shm/file", text(n))
		}},
		{"a ConfigMap is changed", func(s *corev1.PodSpec) {
			addVolume(s, configMapVolume("conf"), corev1.VolumeMount{MountPath: "/v/conf"})
			addVolume(s, configMapVolume("conf"), corev1.VolumeMount{MountPath: "/v/key", SubPath: "key"})
			s.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "conf"}}}}
		}, func(n int) { h.setConfigMap("conf", text(n)) }},
	}
}

// ownDevices gives the throw-away machine a /dev of its own.
func ownDevices(t *testing.T) {
	errs := []error{unix.Mount("dev", "/dev", "tmpfs", 0, "mode=755"), os.Mkdir("/dev/shm", 0o777)}
	for name, minor := range map[string]uint32{"null": 3, "zero": 5, "full": 7, "random": 8, "urandom": 9} {
		errs = append(errs, unix.Mknod("/dev/"+name, unix.S_IFCHR|0o666, int(unix.Mkdev(1, minor))))
	}
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// Whatever happens to the host until the old pod has exited, the new pod of an update sees the same as the pod that follows it after
// `delete pod`. Each kind of change is tried alone, and then with random others. PICKET_SEED selects other combinations.
func TestRealUpdatedPodSeesTheSameAsAfterDelete(t *testing.T) {
	if !inMachine(t) {
		return
	}
	ownDevices(t)
	seed, _ := strconv.ParseUint(os.Getenv("PICKET_SEED"), 10, 64)
	random := rand.New(rand.NewPCG(seed, 0))
	h := newObserverHost(t)
	changes, n := h.changes(), 0
	var rounds [][]hostChange
	for _, c := range changes {
		n++
		c.do(n)
		rounds = append(rounds, []hostChange{c})
	}
	for range 4 {
		rounds = append(rounds, slices.DeleteFunc(slices.Clone(changes), func(hostChange) bool { return random.IntN(3) > 0 }))
	}
	random.Shuffle(len(rounds), func(i, j int) { rounds[i], rounds[j] = rounds[j], rounds[i] })

	// The pod does not exit on SIGTERM: the test decides when it does.
	const script = `trap 'echo stopping' TERM; cat /etc/hosts /etc/resolv.conf; echo /dev/value-* $key; mkdir /made; touch /v/dir/written; ` +
		`grep -H . /v/file /v/key /v/*/key /v/*/file /v/*/sub/file /dev/shm/file`
	first := observer(script)
	first.Spec.Template.Spec.TerminationGracePeriodSeconds = ptr.To[int64](600)
	h.apply(first)
	pod, _ := h.nextPod()
	for i, round := range rounds {
		ds := first.DeepCopy()
		spec := &ds.Spec.Template.Spec
		ds.Spec.Template.Annotations = map[string]string{"round": fmt.Sprint(i)}
		if len(round) > 1 && random.IntN(2) == 0 {
			spec.Containers = append(spec.Containers, observer(":").Spec.Template.Spec.Containers[0])
			spec.Containers[1].Name = "other"
		}
		var names []string
		for _, c := range round {
			c.expose(spec)
			names = append(names, c.name)
		}
		if len(spec.Containers) > 1 && random.IntN(2) == 0 {
			slices.Reverse(spec.Containers)
		}
		h.awaitAvailable()
		h.apply(ds)
		h.awaitLog(pod, "stopping")
		h.awaitWarm()
		for _, c := range round {
			n++
			c.do(n)
		}
		h.killContainers()
		updated, got := h.nextPod()

		h.must(h.client.CoreV1().Pods("default").Delete(t.Context(), updated, metav1.DeleteOptions{}))
		h.awaitLog(updated, "stopping")
		h.killContainers()
		var want string
		if pod, want = h.nextPod(); got != want {
			t.Errorf("seed %d, %q: after the update the pod sees\n%s\nand after delete\n%s", seed, names, got, want)
		}
	}
}

// A daemon that mounts a file system for its host and unmounts it in its preStop hook, as s3fs does.
func TestRealMountOfADaemonSurvivesUpdates(t *testing.T) {
	h := newObserverHost(t)
	ds := observer("mount -t tmpfs none /data && echo $POD >/data/ready")
	spec := &ds.Spec.Template.Spec
	addVolume(spec, h.hostPath("share", corev1.HostPathDirectoryOrCreate), corev1.VolumeMount{MountPath: "/data", MountPropagation: ptr.To(corev1.MountPropagationBidirectional)})
	spec.TerminationGracePeriodSeconds = ptr.To[int64](60)
	c := &spec.Containers[0]
	c.SecurityContext = &corev1.SecurityContext{Privileged: new(true)}
	c.Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: []string{"umount", "/data"}}}}
	c.Env = []corev1.EnvVar{{Name: "POD", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.name"}}}}
	for n := range 3 {
		ds.Spec.Template.Annotations = map[string]string{"n": fmt.Sprint(n)}
		h.apply(ds)
		pod, _ := h.nextPod()
		if got, err := os.ReadFile(h.path("share/ready")); string(got) != pod+"\n" {
			t.Errorf("after %d updates the host has %q (%v), want the mount of pod %s", n, got, err, pod)
		}
		h.awaitAvailable()
	}
}

func TestRealInitContainerCreatesAHostPathWithoutType(t *testing.T) {
	h := newObserverHost(t)
	ds := observer("cat /etc/a.conf")
	spec := &ds.Spec.Template.Spec
	addVolume(spec, h.hostPath("a.conf", ""), corev1.VolumeMount{MountPath: "/etc/a.conf"})
	spec.Volumes = append(spec.Volumes, corev1.Volume{Name: "dir", VolumeSource: h.hostPath("", "")})
	spec.InitContainers = []corev1.Container{{
		Name: "write", Image: "busybox:1", Command: []string{"sh", "-c", "echo hello >/host/a.conf || :"},
		VolumeMounts: []corev1.VolumeMount{{Name: "dir", MountPath: "/host"}},
	}}
	h.apply(ds)
	if _, log := h.nextPod(); log != "hello\nend\n" {
		t.Errorf("the container printed %q", log)
	}
}

// The trial of a container with a hostPath volume finds a command in that volume, and reports a command that is nowhere.
func TestRealTrialOfAContainerWithAHostPath(t *testing.T) {
	h := newObserverHost(t)
	h.must(os.WriteFile(h.path("run"), []byte("#!/bin/sh\nexec \"$@\"\n"), 0o755))
	update := func(command string) {
		ds := observer(":")
		spec := &ds.Spec.Template.Spec
		addVolume(spec, h.hostPath("", ""), corev1.VolumeMount{MountPath: "/host"})
		spec.Containers[0].Command = append([]string{command}, spec.Containers[0].Command...)
		h.apply(ds)
	}
	update("env")
	h.nextPod()
	h.awaitAvailable()
	update("/host/run")
	pod, _ := h.nextPod()
	h.awaitAvailable()
	update("/host/missing")
	h.eventually("an event reports the command", func() bool {
		return regexp.MustCompile(`RunContainerError.*/host/missing`).MatchString(h.kubectl().Run("", "get", "events"))
	})
	if p, err := h.client.CoreV1().Pods("default").Get(t.Context(), pod, metav1.GetOptions{}); err != nil || p.DeletionTimestamp != nil {
		t.Errorf("the old pod does not stay: %v", err)
	}
}
