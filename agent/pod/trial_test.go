package pod

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/spec/dockerlike"
	"github.com/picketd/picket/runtime"
)

func mountHostPath(pod *corev1.Pod, c *corev1.Container, path string, kind corev1.HostPathType) {
	name := fmt.Sprint("host-", len(pod.Spec.Volumes))
	pod.Spec.Volumes = append(pod.Spec.Volumes, volume(name, corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path, Type: &kind}}))
	c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: "/" + name})
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// prepare starts the worker of a warm pod, and forgets its calls.
func (b *bench) prepare() {
	b.start(nil)
	synctest.Wait()
	b.fake.Take()
}

func (b *bench) release() {
	b.worker.Release()
	synctest.Wait()
}

func (b *bench) lastTold() string {
	told := b.told()
	if len(told) == 0 {
		return ""
	}
	return told[len(told)-1]
}

func TestHostPathIsCreatedAndMountedAfterTheOldPodHasEnded(t *testing.T) {
	pod, path := testPod("web", "log"), filepath.Join(t.TempDir(), "new")
	mountHostPath(pod, &pod.Spec.Containers[0], path, corev1.HostPathDirectoryOrCreate)
	warmly(t, pod, StagePrepared, func(b *bench) {
		b.start(nil)
		synctest.Wait()
		expectSorted(t, b.fake, "create log-0", "create web.trial-0", "image busybox", "remove web.trial-0", "setup")
		b.expectTold("not prepared", "prepared")
		expect(t, "the path exists while the old pod runs", exists(path), false)
		b.release()
		expectCalls(t, b.fake, "create web-0", "start web-0", "start log-0")
		expect(t, "the path exists", exists(path), true)
		expect(t, "Created events", b.reported("Created"), 2)
	})
}

func TestHostPathIsCheckedAheadUnlessTheOldPodWritesThere(t *testing.T) {
	dir := t.TempDir()
	for writes, want := range map[string]string{
		dir + "/other": "FailedMount: ", dir + "/fi": "FailedMount: ", dir: "prepared", dir + "/file": "prepared",
	} {
		pod := testPod("web")
		mountHostPath(pod, &pod.Spec.Containers[0], dir+"/file", corev1.HostPathFile)
		warmly(t, pod, StagePrepared, func(b *bench) {
			b.worker = Start(b.cfg, pod, Begin{Stage: StagePrepared, OldPodWrites: []string{writes}})
			synctest.Wait()
			if got := b.lastTold(); !strings.HasPrefix(got, want) {
				t.Errorf("the old pod writes to %s: got %q, want %q", writes, got, want)
			}
			b.release()
			expect(t, "phase without the file", b.worker.Status().Phase, corev1.PodPending)
			expect(t, "the status names the file", strings.Contains(b.worker.Status().Message, dir+"/file does not exist"), true)
		})
	}
}

func TestHostPathThatMustExistIsNotCreated(t *testing.T) {
	dir := t.TempDir()
	for path, want := range map[string]string{dir: "prepared", os.DevNull: "prepared", dir + "/none": "FailedMount: "} {
		pod := testPod("web")
		mountHostPath(pod, &pod.Spec.Containers[0], path, corev1.HostPathUnset)
		pod.Annotations = map[string]string{dockerlike.AnnotationMustExist: pod.Spec.Volumes[len(pod.Spec.Volumes)-1].Name}
		warmly(t, pod, StagePrepared, func(b *bench) {
			b.start(nil)
			synctest.Wait()
			if got := b.lastTold(); !strings.HasPrefix(got, want) {
				t.Errorf("%s: got %q, want %q", path, got, want)
			}
			b.release()
			expect(t, "the pod runs", b.worker.Status().Phase == corev1.PodRunning, want == "prepared")
			expect(t, "the missing path exists", exists(dir+"/none"), false)
		})
	}
}

func TestContainerAfterAnInitContainerIsTriedAhead(t *testing.T) {
	pod := testPod("web")
	pod.Spec.InitContainers = testPod("init").Spec.Containers
	pod.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "x"}}}}
	warmly(t, pod, StagePrepared, func(b *bench) {
		b.prepare()
		expect(t, "the missing ConfigMap is reported", strings.HasPrefix(b.lastTold(), "CreateContainerConfigError: "), true)
		b.objects.setConfig("x", map[string]string{"k": "v"})
		b.worker.ObjectsChanged()
		synctest.Wait()
		expectCalls(t, b.fake, "create web.trial-0", "remove web.trial-0", "create init-0")
		expect(t, "progress", b.lastTold(), "prepared")
	})
}

func TestWarmPodNoticesWhatItsHostLoses(t *testing.T) {
	for trouble, use := range map[string]func(pod *corev1.Pod, file string){
		"FailedMount: ": func(pod *corev1.Pod, file string) {
			mountHostPath(pod, &pod.Spec.Containers[0], file, corev1.HostPathFile)
		},
		"CreateContainerConfigError: ": func(pod *corev1.Pod, file string) {
			name := filepath.Base(file)
			pod.Spec.SecurityContext = &corev1.PodSecurityContext{SeccompProfile: &corev1.SeccompProfile{Type: "Localhost", LocalhostProfile: &name}}
		},
	} {
		pod, file := testPod("web"), filepath.Join(t.TempDir(), "profile.json")
		use(pod, file)
		write := func() {
			expect(t, "error", os.WriteFile(file, []byte(`{"defaultAction":"SCMP_ACT_ALLOW"}`), 0o600), nil)
		}
		warmly(t, pod, StagePrepared, func(b *bench) {
			b.cfg.SeccompDir = filepath.Dir(file)
			write()
			b.prepare()
			time.Sleep(time.Minute)
			expectCalls(t, b.fake)
			expect(t, "progress", b.lastTold(), "prepared")
			expect(t, "error", os.Remove(file), nil)
			time.Sleep(recheckInterval + time.Second)
			if got := b.lastTold(); !strings.HasPrefix(got, trouble) {
				t.Errorf("without the file: got %q, want %q", got, trouble)
			}
			write()
			time.Sleep(time.Minute)
			expect(t, "progress with the file", b.lastTold(), "prepared")
		})
	}
}

// An older release creates containers with host paths ahead, and any agent may be killed during a trial.
func TestAdoptedWarmPodKeepsNoHostPathMounted(t *testing.T) {
	pod := testPod("web")
	mountHostPath(pod, &pod.Spec.Containers[0], t.TempDir(), "")
	for _, name := range []string{"web", trialName("web")} {
		warmly(t, pod, StagePrepared, func(b *bench) {
			b.fake.Add(runtime.ContainerStatus{ID: id(name, 0), Name: name, PodUID: testUID, State: runtime.ContainerCreated})
			b.prepare()
			expect(t, "containers", len(b.fake.List()), 0)
			expect(t, "progress", b.lastTold(), "prepared")
			b.release()
			expectCalls(t, b.fake, "create web-0", "start web-0")
		})
	}
}

func TestOutdatedContainerIsCreatedAgainInItsTurn(t *testing.T) {
	pod := testPod("web", "log")
	pod.Spec.HostNetwork = true
	for _, field := range []string{"hostIP", "podIP"} {
		pod.Spec.Containers[0].Env = []corev1.EnvVar{{Name: "IP", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "status." + field}}}}
		warmly(t, pod, StagePrepared, func(b *bench) {
			host := testHost()
			b.cfg.Host = func() Host { return host }
			b.prepare()
			host.IPs = []string{"192.0.2.99"}
			released := time.Now()
			b.release()
			expectCalls(t, b.fake, "remove web-0", "create web-0", "start web-0", "start log-0")
			expect(t, field, strings.Join(b.fake.Config(id("web", 0)).Env, " "), "IP=192.0.2.99")
			expect(t, "delay", time.Since(released), 0)
			expect(t, "restarts", b.container("web").RestartCount, 0)
			expect(t, "Failed events", b.reported("Failed"), 0)
		})
	}
}

func TestWarmPodDoesNotStartWithAnOutdatedVolume(t *testing.T) {
	pod := testPod("web")
	pod.Spec.Volumes = []corev1.Volume{volume("conf", corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "x"}}})}
	pod.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "conf", MountPath: "/conf"}}
	t.Run("changed", func(t *testing.T) {
		warmly(t, pod, StagePrepared, func(b *bench) {
			b.objects.setConfig("x", map[string]string{"k": "old"})
			b.prepare()
			b.objects.setConfig("x", map[string]string{"k": "new"}) // the worker is not notified yet
			b.release()
			got, _ := os.ReadFile(filepath.Join(b.cfg.Dir, testUID, "volumes/conf/k"))
			expect(t, "content", string(got), "new")
			expectCalls(t, b.fake, "start web-0")
		})
	})
	t.Run("deleted", func(t *testing.T) {
		warmly(t, pod, StagePrepared, func(b *bench) {
			b.objects.setConfig("x", map[string]string{"k": "old"})
			b.prepare()
			delete(b.objects.configs, "x")
			b.worker.ObjectsChanged()
			synctest.Wait()
			expect(t, "the trouble is reported", strings.HasPrefix(b.lastTold(), "FailedMount: "), true)
			b.release()
			expectCalls(t, b.fake)
			b.objects.setConfig("x", map[string]string{"k": "new"})
			b.worker.ObjectsChanged()
			synctest.Wait()
			expectCalls(t, b.fake, "start web-0")
		})
	})
}

func TestWarmPodReportsWhatWasLeftOut(t *testing.T) {
	pod := testPod("web")
	pod.Spec.DNSConfig = &corev1.PodDNSConfig{Nameservers: []string{"192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"}}
	warmly(t, pod, StagePrepared, func(b *bench) {
		b.prepare()
		b.release()
		expect(t, "events", b.reported("DNSConfigForming"), 1)
	})
}
