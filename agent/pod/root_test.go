//go:build realhost

package pod

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/wellknown"
	"github.com/picketd/picket/runtime"
)

func TestContainerAsTheRuntimeGetsIt(t *testing.T) {
	both := corev1.MountPropagationBidirectional
	pod := testPod("web")
	host := t.TempDir()
	pod.Spec.Volumes = []corev1.Volume{
		volume("host", corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: host}}),
		volume("own", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}),
	}
	c := &pod.Spec.Containers[0]
	c.Command = []string{"sh", "-c", "echo $(NAME) $(MISSING)"}
	c.Args = []string{"$$(NAME)"}
	c.WorkingDir = "/w"
	c.Env = []corev1.EnvVar{{Name: "NAME", Value: "n"}}
	c.VolumeMounts = []corev1.VolumeMount{
		{Name: "host", MountPath: "/data/deep", MountPropagation: &both, ReadOnly: true},
		{Name: "host", MountPath: "/data", BindMountOptions: []string{"noexec"}},
		{Name: "host", MountPath: "/etc/hosts", SubPathExpr: "$(NAME)-hosts"},
		{Name: "own", MountPath: "/own", SubPath: "sub"},
	}
	inBubble(t, pod, func(b *bench) {
		b.start(nil)
		synctest.Wait()
		got := b.fake.Config(id("web", 0))
		if got.ID == "" {
			t.Fatalf("no container: %v", b.events)
		}
		expect(t, "image", got.Image, "docker.io/library/busybox")
		expect(t, "command", strings.Join(got.Command, "|"), "sh|-c|echo n $(MISSING)")
		expect(t, "args", strings.Join(got.Args, "|"), "$(NAME)")
		expect(t, "env", strings.Join(got.Env, "|"), "NAME=n")
		expect(t, "revision label", got.Labels[LabelRevision], "6f7d")
		expect(t, "daemonset label", got.Labels[LabelDaemonSet], "web")
		expect(t, "attempt label", got.Labels[wellknown.LabelAttempt], "0")
		dir := filepath.Join(b.cfg.Dir, testUID)
		want := []runtime.Mount{
			{Source: host, Destination: "/data/deep", Propagation: "rshared", ReadOnly: true},
			{Source: host, Destination: "/data", Propagation: "private", Options: []string{"noexec"}},
			{Source: dir + "/volume-subpaths/web/0/2", Destination: "/etc/hosts", Propagation: "private"},
			{Source: dir + "/volume-subpaths/web/0/3", Destination: "/own", Propagation: "private", Relabel: true},
			{Source: dir + "/resolv.conf", Destination: "/etc/resolv.conf", Relabel: true},
			{Source: dir + "/hostname", Destination: "/etc/hostname", Relabel: true},
			{Source: dir + "/containers/web/0", Destination: "/dev/termination-log", Relabel: true},
		}
		if !reflect.DeepEqual(got.Mounts, want) {
			t.Errorf("mounts:\n got %+v\nwant %+v", got.Mounts, want)
		}
		expect(t, "made subPath", modeOf(t, host+"/n-hosts").IsDir(), true)
		expect(t, "termination message", modeOf(t, dir+"/containers/web/0"), 0o666)
		expect(t, "log", got.LogPath, filepath.Join(b.cfg.PodLogs, "default_web-abcde_"+testUID, "web", "0.log"))

		links, err := os.ReadDir(b.cfg.ContainerLogs)
		if err != nil || len(links) != 1 {
			t.Fatalf("links %v, %v", links, err)
		}
		target, err := os.Readlink(filepath.Join(b.cfg.ContainerLogs, links[0].Name()))
		expect(t, "link's target", target, got.LogPath)
		if err != nil || !strings.HasPrefix(links[0].Name(), "web-abcde_default_web-") {
			t.Errorf("link %s, %v", links[0].Name(), err)
		}
		// Log shippers' pattern for the container's id: 64 hexadecimal digits.
		expect(t, "link's length", len(links[0].Name()), len("web-abcde_default_web-")+64+len(".log"))
	})
}

func TestTrialReportsWhatWouldFail(t *testing.T) {
	notFound := fmt.Errorf("%w: no such command", runtime.ErrStart)
	for _, test := range []struct {
		name, subPath, want string
		err                 error
	}{
		{"no command", "", "RunContainerError: " + notFound.Error(), notFound},
		{"no snapshot", "", "CreateContainerError: snapshot", errors.New("snapshot")},
		{"the command may be in a subPath", "bin", "prepared", notFound},
		{"a missing subPath has no command", "none", "RunContainerError: " + notFound.Error(), notFound},
		{"a mount point is missing in the copy", "", "prepared", fmt.Errorf("%w: mkdir: read-only file system", runtime.ErrStart)},
	} {
		pod, dir := testPod("web"), t.TempDir()
		expect(t, "error", os.Mkdir(filepath.Join(dir, "bin"), 0o755), nil)
		mountHostPath(pod, &pod.Spec.Containers[0], dir, "")
		pod.Spec.Containers[0].VolumeMounts[0].SubPath = test.subPath
		warmly(t, pod, StagePrepared, func(b *bench) {
			b.fake.SetFail("create", test.err)
			b.prepare()
			expect(t, test.name, b.lastTold(), test.want)
			b.fake.SetFail("create", nil)
			b.release()
			expect(t, test.name+": state", b.state("web"), "Running")
		})
	}
}

func TestEmptyDirThatAnEarlierContainerPreparesIsMountedLate(t *testing.T) {
	shared := corev1.MountPropagationBidirectional
	for name, test := range map[string]struct {
		change func(first, second *corev1.Container)
		late   bool
	}{
		"shared":  {func(_, _ *corev1.Container) {}, false},
		"subPath": {func(_, c *corev1.Container) { c.VolumeMounts[0].SubPath = "file" }, true},
		"mount":   {func(c, _ *corev1.Container) { c.VolumeMounts[0].MountPropagation = &shared }, true},
		"hook": {func(c, _ *corev1.Container) {
			c.Lifecycle = &corev1.Lifecycle{PostStart: &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: []string{"true"}}}}
		}, true},
	} {
		pod := testPod("first", "second")
		pod.Spec.Volumes = []corev1.Volume{volume("dir", corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})}
		for i := range pod.Spec.Containers {
			pod.Spec.Containers[i].VolumeMounts = []corev1.VolumeMount{{Name: "dir", MountPath: "/dir"}}
		}
		test.change(&pod.Spec.Containers[0], &pod.Spec.Containers[1])
		warmly(t, pod, StagePrepared, func(b *bench) {
			b.prepare()
			expect(t, name+": the subPath exists ahead", exists(filepath.Join(b.cfg.Dir, testUID, "volumes/dir/file")), false)
			b.release()
			want := []string{"start first-0", "start second-0"}
			if test.late {
				want = slices.Insert(want, 1, "create second-0")
			}
			expectCalls(t, b.fake, want...)
		})
	}
}

// A pod that is labelled while it runs shows that in its volumes at once, and in the environment of what begins later.
func TestLabelsOfARunningPod(t *testing.T) {
	team := &corev1.ObjectFieldSelector{FieldPath: "metadata.labels['team']"}
	pod := testPod("web")
	pod.Spec.Containers[0].Env = []corev1.EnvVar{{Name: "TEAM", ValueFrom: &corev1.EnvVarSource{FieldRef: team}}}
	pod.Spec.Volumes = []corev1.Volume{{Name: "about", VolumeSource: corev1.VolumeSource{DownwardAPI: &corev1.DownwardAPIVolumeSource{
		Items: []corev1.DownwardAPIVolumeFile{{Path: "team", FieldRef: team}},
	}}}}
	inBubble(t, pod, func(b *bench) {
		b.start(nil)
		synctest.Wait()
		b.worker.Label(map[string]string{"team": "a"}, nil)
		synctest.Wait()
		expect(t, "the volume", content(t, filepath.Join(b.worker.exec.dir, "volumes", "about", "team")), "a")
		b.fake.Exit(id("web", 0), 1)
		time.Sleep(time.Minute)
		if env := b.fake.Config(id("web", 1)).Env; !slices.Contains(env, "TEAM=a") {
			t.Errorf("env %q", env)
		}
	})
}
