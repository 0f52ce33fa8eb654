package reboot

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/godbus/dbus/v5"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/plan/job"
)

func (s systemd) Inspect(ctx context.Context) job.System {
	system, err := s.units(ctx)
	if err == nil {
		system.Busy, err = inhibitor(ctx)
	}
	if err != nil {
		return job.System{Unknown: true, Busy: "systemd to respond (" + err.Error() + ")"}
	}
	system.Busy = cmp.Or(system.Busy, packageManager(s.root))
	return system
}

// units uses systemctl, which needs no D-Bus.
func (s systemd) units(ctx context.Context) (system job.System, err error) {
	state, err := exec.CommandContext(ctx, s.systemctl, "show", "--value", "--property=SystemState").CombinedOutput()
	if err != nil {
		return system, commandError("systemctl show", state, err)
	}
	system.Booting = slices.Contains([]string{"initializing", "starting"}, strings.TrimSpace(string(state)))
	list, err := exec.CommandContext(ctx, s.systemctl, "list-units", "--state=failed,auto-restart", "--plain", "--full", "--no-legend").Output()
	if err != nil {
		return system, commandError("systemctl list-units", nil, err)
	}
	for line := range strings.Lines(string(list)) {
		switch columns := strings.Fields(line); { // UNIT LOAD ACTIVE SUB DESCRIPTION
		case len(columns) < 4, strings.HasSuffix(columns[0], ".scope"): // containers and login sessions do not belong to the system
		case columns[2] == "failed":
			system.Failed = append(system.Failed, columns[0])
			if exists(filepath.Join(s.root, "run/systemd/transient", columns[0])) {
				system.Transient = append(system.Transient, columns[0])
			}
		default:
			system.Restarting = append(system.Restarting, columns[0])
		}
	}
	slices.Sort(system.Failed)
	slices.Sort(system.Restarting)
	return system, nil
}

// inhibitor returns the program that has asked logind to block a shutdown; "" if there is none. systemctl ignores these locks outside a
// terminal, and has --check-inhibitors only since systemd 248.
func inhibitor(ctx context.Context) (string, error) {
	bus, err := dbus.ConnectSystemBus(dbus.WithContext(ctx))
	if err != nil {
		return "", ctx.Err() // logind does not run without D-Bus
	}
	defer func() { _ = bus.Close() }()
	var locks []struct {
		What, Who, Why, Mode string
		UID, PID             uint32
	}
	err = bus.Object("org.freedesktop.login1", "/org/freedesktop/login1").
		CallWithContext(ctx, "org.freedesktop.login1.Manager.ListInhibitors", dbus.FlagNoAutoStart).Store(&locks)
	if failed, ok := errors.AsType[dbus.Error](err); ok && (strings.HasSuffix(failed.Name, ".NameHasNoOwner") || strings.HasSuffix(failed.Name, ".ServiceUnknown")) {
		return "", nil // logind does not run, so it has no locks
	}
	if err != nil {
		return "", fmt.Errorf("cannot list the inhibitor locks of logind: %w", err)
	}
	for _, l := range locks {
		if strings.HasPrefix(l.Mode, "block") && slices.Contains(strings.Split(l.What, ":"), "shutdown") {
			return fmt.Sprintf("%s (process %d, which inhibits the shutdown: %s)", l.Who, l.PID, l.Why), nil
		}
	}
	return "", nil
}

// packageLocks are the files that dpkg, its front ends and rpm lock while they change packages.
var packageLocks = []string{"var/lib/dpkg/lock-frontend", "var/lib/dpkg/lock", "var/lib/rpm/.rpm.lock", "usr/lib/sysimage/rpm/.rpm.lock"}

// packageManager returns the program that is changing packages; "" if there is none. Not all of them take an inhibitor lock.
func packageManager(root string) string {
	describe := func(pid int, path string) string {
		name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)) // the process may be in another PID namespace
		return fmt.Sprintf("%s (process %d, which has locked /%s)", cmp.Or(strings.TrimSpace(string(name)), "a package manager"), pid, path)
	}
	for _, path := range packageLocks {
		if pid, locked := lockHolder(filepath.Join(root, path)); locked {
			return describe(pid, path)
		}
	}
	const zypper = "run/zypp.pid" // it runs rpm once for each package
	text, _ := os.ReadFile(filepath.Join(root, zypper))
	if pid, _ := strconv.Atoi(strings.TrimSpace(string(text))); pid > 0 && exists(fmt.Sprint("/proc/", pid)) {
		return describe(pid, zypper)
	}
	return ""
}

// lockHolder reports whether a process has a write lock on a file. It takes no lock itself.
func lockHolder(path string) (pid int, locked bool) {
	f, err := os.Open(path)
	if err != nil {
		return 0, false
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_RDLCK}
	if err := unix.FcntlFlock(f.Fd(), unix.F_GETLK, &lock); err != nil {
		return 0, false
	}
	return int(lock.Pid), lock.Type != unix.F_UNLCK
}

// Run gives the command the OOM score of a login shell instead of picketd's.
func (s systemd) Run(ctx context.Context, command string) error {
	cmd := exec.CommandContext(ctx, "/bin/sh", "-c", `echo 0 >/proc/self/oom_score_adj; exec /bin/sh -c "$0"`, command)
	cmd.Env, cmd.Dir = []string{"HOME=/root", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}, "/"
	var output tailBuffer
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &output, &output, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return unix.Kill(-cmd.Process.Pid, unix.SIGKILL) }
	err := cmd.Run()
	switch last := output.lastLine(); {
	case err == nil || errors.Is(err, exec.ErrWaitDelay): // a daemon that the command started may keep the output open
		return nil
	case ctx.Err() != nil:
		return errors.New("it did not exit in time")
	case last != "":
		return fmt.Errorf("%s (%w)", last, err)
	}
	return err
}

// tailBuffer keeps the end of an output.
type tailBuffer struct{ data []byte }

func (b *tailBuffer) Write(p []byte) (int, error) {
	const limit = 256
	b.data = append(b.data, p...)
	b.data = b.data[max(len(b.data)-limit, 0):]
	return len(p), nil
}

func (b *tailBuffer) lastLine() string {
	text := bytes.TrimSpace(b.data)
	return strings.ToValidUTF8(string(text[bytes.LastIndexByte(text, '\n')+1:]), "")
}
