package reboot

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/fleetinfo"
)

// corePackages are the RPM packages that only a reboot replaces in memory. dnf needs-restarting --reboothint has the same purpose, but it
// is often not installed, and exits with the same code for "yes" and for an error.
var corePackages = strings.Fields(`kernel kernel-core kernel-64k-core kernel-rt kernel-rt-core kernel-uek kernel-default
	glibc systemd dbus dbus-broker dbus-daemon linux-firmware microcode_ctl`)

// updates finds installed updates that need a reboot.
type updates struct {
	root     string
	bootTime func() (time.Time, error)
	rpm      string
}

// Need reads only a few files.
func (u updates) Need() fleetinfo.RebootNeed {
	if exists(filepath.Join(u.root, "run/reboot-required")) || exists(filepath.Join(u.root, "run/reboot-needed")) { // Debian, SUSE
		return fleetinfo.RebootRequired
	}
	booted, err := u.bootTime()
	switch {
	case err != nil:
		return fleetinfo.RebootNeedUnknown
	case u.hasKernelSince(booted):
		return fleetinfo.RebootRequired
	case exists(filepath.Join(u.root, "etc/debian_version")):
		return fleetinfo.RebootNotRequired
	case exists(filepath.Join(u.root, "var/lib/rpm")), exists(filepath.Join(u.root, "usr/lib/sysimage/rpm")):
		return fleetinfo.RebootUnchecked
	}
	return fleetinfo.RebootNeedUnknown
}

// hasKernelSince reports whether a kernel was installed after a time. Debian creates /run/reboot-required for a new kernel only if
// unattended-upgrades is installed. Package managers keep a file's modification time, so the time of the inode counts.
func (u updates) hasKernelSince(t time.Time) bool {
	kernels, _ := filepath.Glob(filepath.Join(u.root, "boot/vmlinu[xz]-*")) // the pattern is valid
	return slices.ContainsFunc(kernels, func(path string) bool {
		var s unix.Stat_t
		return unix.Stat(path, &s) == nil && time.Unix(s.Ctim.Unix()).After(t)
	})
}

func (u updates) IsRequired(ctx context.Context) (bool, error) {
	switch need := u.Need(); need {
	case fleetinfo.RebootRequired, fleetinfo.RebootNotRequired:
		return need == fleetinfo.RebootRequired, nil
	case fleetinfo.RebootUnchecked:
		return u.hasNewCorePackage(ctx)
	}
	if _, err := u.bootTime(); err != nil {
		return false, err
	}
	return false, errors.New("the distribution uses neither dpkg nor rpm")
}

func (u updates) hasNewCorePackage(ctx context.Context) (bool, error) {
	booted, err := u.bootTime()
	if err != nil {
		return false, err
	}
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, u.rpm, append([]string{"--root", u.root, "--query", "--all", "--queryformat", `%{INSTALLTIME}\n`}, corePackages...)...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "LC_ALL=C"), &stderr
	out, err := cmd.Output()
	if err == nil && len(out) == 0 { // rpm succeeds even if it cannot open its database
		err = errors.New("it lists neither a kernel nor glibc")
	}
	if err != nil {
		return false, commandError("rpm --query", stderr.Bytes(), err)
	}
	for field := range strings.FieldsSeq(string(out)) {
		installed, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			return false, fmt.Errorf("rpm printed %q instead of a time", field)
		}
		if installed > booted.Unix() {
			return true, nil
		}
	}
	return false, nil
}

// bootTime returns when the init process started. Unlike the start of the kernel, that is also correct in a system container. The kernel
// derives it from the present time, so it changes when the clock is set.
func bootTime() (time.Time, error) {
	var stat procfs.ProcStat
	var seconds float64
	first, err := procfs.NewProc(1)
	if err == nil {
		stat, err = first.Stat()
	}
	if err == nil {
		seconds, err = stat.StartTime()
	}
	if err != nil {
		return time.Time{}, fmt.Errorf("cannot read the time of the last boot: %w", err)
	}
	return time.Unix(int64(seconds)+1, 0), nil // the kernel rounds down
}
