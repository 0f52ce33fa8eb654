package pod

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/runtime"
)

func TestEnvFile(t *testing.T) {
	const text = `# written by init
  ONE='1'
TWO='a $b "c"
d' # two lines, as they are
EMPTY=
SPACE= 'x'

LAST='z'`
	for key, want := range map[string]string{"ONE": "1", "TWO": "a $b \"c\"\nd", "EMPTY": "", "SPACE": "", "LAST": "z"} {
		if got, found, err := envFileValue(text, key); got != want || !found || err != nil {
			t.Errorf("%s: %q, %v, %v", key, got, found, err)
		}
	}
	if _, found, err := envFileValue(text, "THREE"); found || err != nil {
		t.Errorf("THREE: %v, %v", found, err)
	}
	for text, want := range map[string]string{
		"A =  'x'": "NAME='value'", "A": "NAME='value'", "A=x": "single quotes", "A='x": "no closing quote", "A='x'y": "unexpected text after the value",
	} {
		if _, _, err := envFileValue(text, "A"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", text, err)
		}
	}
	// The file may hold secrets, and everybody who sees the pod reads the error.
	for _, line := range []string{"hunter2", "hunter2==", "hunter2 = 'x'", "A='hunter2", "A='x' hunter2", "A=hunter2"} {
		if _, _, err := envFileValue("ONE='1\n2'\n\n"+line, "B"); err == nil || strings.Contains(err.Error(), "hunter2") || !strings.Contains(err.Error(), "line 4") {
			t.Errorf("%s: %v", line, err)
		}
	}
}

// A log shipper can write below /var/log/pods: what it puts in a log's place shows nothing of the host and blocks nobody.
func TestTailOfALogThatWasReplaced(t *testing.T) {
	logs, host := t.TempDir(), t.TempDir()
	if err := errors.Join(os.WriteFile(host+"/0.log", []byte("secret"), 0o600), os.Symlink(host, logs+"/web"), os.Symlink(host+"/0.log", logs+"/0.log"),
		unix.Mkfifo(logs+"/1.log", 0o666), os.WriteFile(logs+"/2.log", []byte("plain"), 0o600)); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"web/0.log": "", "0.log": "", "1.log": "", "2.log": "ain"} {
		if got := readTail(logs, filepath.Join(logs, name), 3); got != want {
			t.Errorf("%s: %q", name, got)
		}
	}
}

// What a container leaves in its volume where a file is expected holds up nobody, and shows nothing of the host.
func TestEnvFileOfAContainer(t *testing.T) {
	f := testFacts()
	f.dir = t.TempDir()
	f.pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
	dir := filepath.Join(f.dir, "volumes", "data")
	secret := filepath.Join(f.dir, "secret")
	if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "env"), []byte("A='x'\n"), 0o644), os.WriteFile(secret, []byte("A='s'"), 0o600),
		os.Symlink(secret, filepath.Join(dir, "link")), unix.Mkfifo(filepath.Join(dir, "fifo"), 0o666)); err != nil {
		t.Fatal(err)
	}
	ask := func(path, key string, optional bool) ([]string, error) {
		env, err := f.resolveEnv(&corev1.Container{Env: []corev1.EnvVar{{Name: "V", ValueFrom: &corev1.EnvVarSource{
			FileKeyRef: &corev1.FileKeySelector{VolumeName: "data", Path: path, Key: key, Optional: &optional},
		}}}})
		if err != nil {
			return nil, err
		}
		return env.list(), nil
	}
	if got, err := ask("env", "A", false); err != nil || strings.Join(got, " ") != "V=x" {
		t.Errorf("%q, %v", got, err)
	}
	for _, path := range []string{"env", "none"} {
		if got, err := ask(path, "B", true); err != nil || len(got) > 0 {
			t.Errorf("%s: %q, %v", path, got, err)
		}
	}
	for path, want := range map[string]string{"env": "couldn't find key B", "none": "no such file", "link": "escapes", "fifo": "must be a regular file"} {
		if _, err := ask(path, "B", false); !errors.Is(err, runtime.ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", path, err)
		}
	}
}
