package pod

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/runtime"
)

func factsWithSecret(value string) resolver {
	f := testFacts()
	f.objects = &fakeObjects{secrets: map[string]*corev1.Secret{"login": {Data: map[string][]byte{"KEY": []byte(value)}}}}
	return f
}

func TestValuesThatNoProcessCanReceiveAreRefused(t *testing.T) {
	fromLogin := []corev1.EnvFromSource{{Prefix: "P_", SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "login"}}}}
	key := secretEnv("A", "login", "KEY", false)
	overridden := corev1.EnvVar{Name: "P_KEY", Value: "harmless"}
	for fault, value := range map[string]string{
		"NUL byte": "hunter2\x00hunter2", "not UTF-8": "hunter2\xff", "longer than": strings.Repeat("hunter2", maxArgument/7+1),
	} {
		for place, c := range map[string]corev1.Container{
			"variable A":     {Env: []corev1.EnvVar{key}},
			"variable P_KEY": {EnvFrom: fromLogin},
			"variable URL":   {EnvFrom: fromLogin, Env: []corev1.EnvVar{{Name: "URL", Value: "x://$(P_KEY)"}, overridden}},
		} {
			_, err := factsWithSecret(value).containerConfig(action{container: &c})
			if !errors.Is(err, runtime.ErrConfig) {
				t.Errorf("%s, %s: got %v, want ErrConfig", fault, place, err)
				continue
			}
			for _, want := range []string{fault, place, "key KEY of Secret default/login"} {
				if !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
					t.Errorf("got %.300q, want %q and no value", err, want)
				}
			}
		}
		unused := corev1.Container{EnvFrom: fromLogin, Env: []corev1.EnvVar{overridden}}
		if _, err := factsWithSecret(value).containerConfig(action{container: &unused}); err != nil {
			t.Errorf("%s in a variable that is overridden: %v", fault, err)
		}
	}
	twice := corev1.Container{Env: []corev1.EnvVar{key}, Args: []string{"-v", "$(A)$(A)"}}
	_, err := factsWithSecret(strings.Repeat("x", maxArgument/2)).containerConfig(action{container: &twice})
	if !errors.Is(err, runtime.ErrConfig) || !strings.HasPrefix(err.Error(), "args[1] (from key KEY of Secret default/login) is longer") {
		t.Errorf("an argument that is too long: %.300v", err)
	}
}

func TestTextOfASecretIsUnchanged(t *testing.T) {
	for _, value := range []string{"", " a\r\n\tb \n", "$(A) $$ \\ \" '", "\x01\x7f\u2028\ufffd\U0001f600<&>", strings.Repeat("x", maxArgument-len("A=\x00"))} {
		c := corev1.Container{
			Env: []corev1.EnvVar{secretEnv("A", "login", "KEY", false), {Name: "B", Value: "$(A)"}}, Command: []string{"$(A)"}, Args: []string{"$(B)"},
		}
		got, err := factsWithSecret(value).containerConfig(action{container: &c})
		if err != nil || !slices.Equal(slices.Concat(got.Env, got.Command, got.Args), []string{"A=" + value, "B=" + value, value, value}) {
			t.Errorf("%.40q was changed or refused: %v", value, err)
		}
	}
}

func TestValuesOfEnvFiles(t *testing.T) {
	f := testFacts()
	f.dir = t.TempDir()
	f.pod.Spec.Volumes = []corev1.Volume{{Name: "made", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
	dir := volumes{f}.path(&f.pod.Spec.Volumes[0])
	const text = "LINES='a \t\r\n b \n'\r\nEMPTY=\r\nBINARY='hunter2\xff'\n"
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "env"), []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
	read := func(key string) (string, error) {
		from := &corev1.EnvVarSource{FileKeyRef: &corev1.FileKeySelector{VolumeName: "made", Path: "env", Key: key}}
		c, err := f.containerConfig(action{container: &corev1.Container{Env: []corev1.EnvVar{{Name: "A", ValueFrom: from}}}})
		return strings.Join(c.Env, " "), err
	}
	for key, want := range map[string]string{"LINES": "A=a \t\r\n b \n", "EMPTY": "A="} {
		if got, err := read(key); got != want || err != nil {
			t.Errorf("%s: got %q, %v, want %q", key, got, err, want)
		}
	}
	if _, err := read("BINARY"); err == nil || !strings.Contains(err.Error(), "key BINARY of env file env in volume made") || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("BINARY: %v", err)
	}
}

// rotatingRuntime changes a Secret while it creates a container, and then fails with an error that quotes the container's values.
type rotatingRuntime struct {
	Runtime
	objects *fakeObjects
}

func (r rotatingRuntime) CreateContainer(_ context.Context, c runtime.ContainerConfig) error {
	r.objects.mu.Lock()
	defer r.objects.mu.Unlock()
	r.objects.secrets["login"] = &corev1.Secret{Data: map[string][]byte{"KEY": []byte("rotated")}}
	return fmt.Errorf("%w: exec: %q: not found; invalid environment variable %q", runtime.ErrStart, c.Command[0], c.Env[0])
}

func TestErrorsConcealTheValuesThatWereUsed(t *testing.T) {
	pod := testPod("web")
	pod.Spec.Containers[0].Command = []string{"/bin/$(A)"}
	pod.Spec.Containers[0].Env = []corev1.EnvVar{secretEnv("A", "login", "KEY", false)}
	inBubble(t, pod, func(b *bench) {
		b.objects.secrets = map[string]*corev1.Secret{"login": {Data: map[string][]byte{"KEY": []byte("hunter2\n")}}}
		b.cfg.Runtime = rotatingRuntime{b.fake, b.objects}
		b.start(nil)
		synctest.Wait()
		said := b.eventLog() + jsonOf(t, b.worker.Status())
		if strings.Contains(said, "hunter2") || !strings.Contains(said, `exec: "/bin/$(A)": not found; invalid environment variable "A=$(A)"`) {
			t.Error(b.eventLog())
		}
	})
}
