package reboot

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/picketd/picket/agent/internal/model/hostinfo"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/plan/job"
)

// Machine is the machine that picketd can reboot. Its methods are safe for concurrent use.
type Machine interface {
	// BootID is different after each boot; "" if it is unknown.
	BootID() string
	// StartsAtBoot reports whether picketd starts again after a reboot.
	StartsAtBoot() bool
	// Need is a cheap form of IsRequired.
	Need() fleetinfo.RebootNeed
	// IsRequired reports whether an installed update needs a reboot. An error means that this is unknown.
	IsRequired(ctx context.Context) (bool, error)
	// Inspect returns the state of systemd, and what a shutdown would interrupt.
	Inspect(ctx context.Context) job.System
	// Run runs a shell command as root. Its error has the end of the output.
	Run(ctx context.Context, command string) error
	// Reboot begins a reboot, even if the system is busy.
	Reboot(ctx context.Context) error
}

const unit = "picketd.service"

// ThisMachine returns the machine whose systemd has started this process as picketd.service. For any other process it returns nil, so that
// labs and tests cannot reboot the machine on which they run.
func ThisMachine() Machine {
	if !isService("/", os.Getppid(), os.Getenv("NOTIFY_SOCKET")) {
		return nil
	}
	return systemd{updates: updates{root: "/", bootTime: bootTime, rpm: "rpm"}, bootID: hostinfo.System().BootID, systemctl: "systemctl"}
}

func isService(root string, parent int, notifySocket string) bool {
	if parent != 1 || notifySocket == "" || !exists(filepath.Join(root, "run/systemd/system")) {
		return false
	}
	cgroups, _ := os.ReadFile(filepath.Join(root, "proc/self/cgroup")) // empty if unreadable
	return strings.Contains(string(cgroups), "/"+unit+"\n")
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// systemd is a machine on which picketd is a service.
type systemd struct {
	updates
	bootID    string
	systemctl string
}

func (s systemd) BootID() string { return s.bootID }

// StartsAtBoot looks for the link that systemctl enable creates, which is cheaper than asking systemd.
func (s systemd) StartsAtBoot() bool {
	return slices.ContainsFunc([]string{"etc", "usr/local/lib", "usr/lib", "lib"}, func(dir string) bool {
		return slices.ContainsFunc([]string{"*.wants", "*.requires", "*.upholds"}, func(kind string) bool {
			links, _ := filepath.Glob(filepath.Join(s.root, dir, "systemd/system", kind, unit)) // the pattern is valid
			return len(links) > 0
		})
	})
}

// Reboot asks for an orderly shutdown, in which picketd stops the pods. systemctl works with and without logind and D-Bus.
func (s systemd) Reboot(ctx context.Context) error {
	cmd := exec.CommandContext(ctx, s.systemctl, "reboot")
	cmd.Env = append(os.Environ(), "SYSTEMCTL_SKIP_AUTO_SOFT_REBOOT=1") // a soft reboot keeps the kernel and the boot ID
	if out, err := cmd.CombinedOutput(); err != nil {
		return commandError("systemctl reboot", out, err)
	}
	return nil
}

func commandError(command string, output []byte, err error) error {
	if line, _, _ := strings.Cut(strings.TrimSpace(string(output)), "\n"); line != "" {
		return fmt.Errorf("%s failed: %s", command, line)
	}
	return fmt.Errorf("%s failed: %w", command, err)
}
