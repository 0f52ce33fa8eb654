package labtest

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/picketd/picket/internal/testkit/fleetlimit"
	"github.com/picketd/picket/runtime/runtimetest"
)

// bootWithin is how long systemd may take to start in the container; it takes a second or two.
const bootWithin = time.Minute

// Container is a host with systemd: see container.sh.
type Container struct {
	supervisor int    // sees the container's processes
	leader     string // the container's init, as the supervisor sees it
}

// Disk describes how a container differs from this machine.
type Disk struct {
	Prepare string   // a shell script that runs in the container's root directory before the boot
	Wants   []string // units that start at the boot
}

var booted atomic.Int32

// BootContainer starts a container that ends with the test. The directory files is /files there.
func BootContainer(t *testing.T, files string, d Disk) Container {
	t.Helper()
	if _, err := exec.LookPath("systemd-nspawn"); err != nil {
		t.Fatal("systemd-nspawn is missing: apt-get install systemd-container")
	}
	fleetlimit.Hold(t)
	notified, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(t.TempDir(), "notify"), Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	// If later notifications filled its queue, they would block systemd-nspawn, and then the container's init.
	defer func() { _ = notified.Close() }()
	var console bytes.Buffer
	name := fmt.Sprintf("picket-package-%d-%d", os.Getpid(), booted.Add(1))
	script := filepath.Join(moduleRoot(t), "scripts/lab/labtest/container.sh")
	cmd := exec.Command("unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", script, name, files)
	wants := ""
	for _, unit := range d.Wants {
		wants += " systemd.wants=" + unit
	}
	cmd.Env = append(os.Environ(), "NOTIFY_SOCKET="+notified.LocalAddr().String(), "PREPARE="+d.Prepare, "WANTS="+wants)
	cmd.Stdout, cmd.Stderr = &console, &console
	ended, err := runtimetest.Launch(cmd, "")
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		<-ended
		_ = notified.Close() // nobody will notify
	}()
	c := Container{}
	t.Cleanup(func() {
		if c.leader != "" {
			_ = c.Command(context.Background(), "systemctl", "poweroff").Run() // the container ends meanwhile
		} else {
			_ = cmd.Process.Kill()
		}
		<-ended
	})
	_ = notified.SetReadDeadline(time.Now().Add(bootWithin))
	for message := make([]byte, 4096); ; {
		n, err := notified.Read(message)
		if err != nil {
			_ = cmd.Process.Kill()
			<-ended
			t.Fatalf("the container does not start: %v\n%s", err, console.Bytes())
		}
		for line := range strings.Lines(string(message[:n])) {
			line = strings.TrimSpace(line)
			if pid, ok := strings.CutPrefix(line, "X_NSPAWN_LEADER_PID="); ok {
				c.supervisor, c.leader = runtimetest.Children(cmd.Process.Pid)[0], pid
			}
			if line == "READY=1" {
				// systemd-nspawn mounts the hierarchies of cgroup v1 read-only.
				c.Run(t, "for top in $(awk '$3 == \"cgroup\" {print $2}' /proc/mounts); do mount -o remount,bind,rw $top; done")
				return c
			}
		}
	}
}

// Command makes a command that runs in the container.
func (c Container) Command(ctx context.Context, args ...string) *exec.Cmd {
	inside := []string{
		"--target", fmt.Sprint(c.supervisor), "--mount", "--pid", "nsenter", "--target", c.leader, "--all",
		"env", "-i", "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root", "LC_ALL=C.UTF-8", "DEBIAN_FRONTEND=noninteractive",
	}
	return exec.CommandContext(ctx, "nsenter", append(inside, args...)...)
}

// Run runs a shell command in the container and returns what it prints.
func (c Container) Run(t *testing.T, script string) string {
	t.Helper()
	began := time.Now()
	cmd := c.Command(t.Context(), "sh", "-ec", script)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	t.Logf("%4.1f s  %s\n%s%s", time.Since(began).Seconds(), script, out, stderr.Bytes())
	if err != nil {
		journal, _ := c.Command(t.Context(), "journalctl", "--no-pager", "--lines=60").CombinedOutput()
		t.Fatalf("%s: %v\n%s", script, err, journal)
	}
	return strings.TrimSpace(string(out))
}

// Nothing fails the test if a shell command in the container prints anything. The command may fail.
func (c Container) Nothing(t *testing.T, script string) {
	t.Helper()
	if out, _ := c.Command(t.Context(), "sh", "-c", script).Output(); len(out) > 0 {
		t.Errorf("%s:\n%s", script, out)
	}
}

// Until repeats a shell command in the container until it succeeds.
func (c Container) Until(t *testing.T, script string) {
	t.Helper()
	c.Run(t, "for attempt in $(seq 240); do if "+script+"; then exit; fi; sleep 0.5; done; picket status; exit 1")
}

// NetworkNamespace returns the path of the container's network namespace.
func (c Container) NetworkNamespace() string {
	return fmt.Sprintf("/proc/%d/root/proc/%s/ns/net", c.supervisor, c.leader)
}
