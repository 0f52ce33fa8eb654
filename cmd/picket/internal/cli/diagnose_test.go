package cli

import (
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestDiagnosis(t *testing.T) {
	running := t.TempDir()
	for pid, comm := range map[string]string{"1": "systemd", "77": "picketd", "self": "picketd"} {
		if err := os.MkdirAll(filepath.Join(running, pid), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(running, pid, "comm"), []byte(comm+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name, proc string
		err        error
		want       []string
	}{
		{"nothing there", t.TempDir(), fs.ErrNotExist, []string{"socket /s does not exist", "is not running", "systemctl start picketd"}},
		{"another socket", running, fs.ErrNotExist, []string{"socket /s does not exist", "process 77", "--socket"}},
		{"dead", t.TempDir(), syscall.ECONNREFUSED, []string{"nothing listens on /s", "is not running", "journalctl -u picketd"}},
		{"starting", running, syscall.ECONNREFUSED, []string{"nothing listens on /s", "process 77"}},
		{"frozen for long", running, syscall.EAGAIN, []string{"does not respond", "systemctl restart picketd"}},
		{"not allowed", running, fs.ErrPermission, []string{"has no permission to open /s", "group picket", "sudo"}},
	} {
		message := socketDiagnoser{proc: c.proc}.explainError("/s", &net.OpError{Op: "dial", Err: c.err}).Error()
		for _, want := range c.want {
			if !strings.Contains(message, want) {
				t.Errorf("%s: %q does not say %q", c.name, message, want)
			}
		}
	}
}
