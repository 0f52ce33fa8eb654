package reboot

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/internal/fleetinfo"
)

// newRoot returns a directory with executable files.
func newRoot(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o755)); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestOnlyTheServiceHasAMachine(t *testing.T) {
	if ThisMachine() != nil {
		t.Fatal("a test could reboot this machine")
	}
	const service, socket = "0::/system.slice/picketd.service\n", "/run/systemd/notify"
	for _, c := range []struct {
		name, cgroups, socket string
		parent                int
		want                  bool
	}{
		{"cgroup v2", service, socket, 1, true},
		{"cgroup v1", "2:cpuset:/\n1:name=systemd:/system.slice/picketd.service\n", socket, 1, true},
		{"a child of the service", service, socket, 700, false},
		{"without the socket", service, "", 1, false},
		{"a user's service", "0::/user.slice/user-0.slice/user@0.service/app.slice/picketd.service\n", socket, 900, false},
		{"an orphan of a lab in a CI service", "0::/system.slice/ci-picketd.service\n", socket, 1, false},
		{"a login session", "0::/user.slice/user-0.slice/session-3.scope\n", socket, 1, false},
	} {
		root := newRoot(t, map[string]string{"run/systemd/system/x": "", "proc/self/cgroup": c.cgroups})
		if got := isService(root, c.parent, c.socket); got != c.want {
			t.Errorf("%s: got %t", c.name, got)
		}
	}
	if isService(newRoot(t, map[string]string{"proc/self/cgroup": service}), 1, socket) {
		t.Error("a machine without systemd counts")
	}
}

func TestStartsAtBoot(t *testing.T) {
	for file, want := range map[string]bool{
		"etc/systemd/system/multi-user.target.wants/picketd.service": true,
		"usr/lib/systemd/system/my.target.requires/picketd.service":  true,
		"run/systemd/system/multi-user.target.wants/picketd.service": false,
		"etc/systemd/system/picketd.service":                         false,
	} {
		s := systemd{updates: updates{root: newRoot(t, map[string]string{file: ""})}}
		if got := s.StartsAtBoot(); got != want {
			t.Errorf("%s: got %t", file, got)
		}
	}
}

func TestRejectedRebootHasTheCause(t *testing.T) {
	root := newRoot(t, map[string]string{"fake": "#!/bin/sh\necho \"$1 is not permitted\" >&2; echo more; exit 1"})
	err := systemd{systemctl: filepath.Join(root, "fake")}.Reboot(t.Context())
	if want := "systemctl reboot failed: reboot is not permitted"; fmt.Sprint(err) != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

func TestIsRequired(t *testing.T) {
	const debian, rhel, kernel = "etc/debian_version", "var/lib/rpm/rpmdb.sqlite", "boot/vmlinuz-6.1.0-30-amd64"
	past, future := time.Unix(2000, 0), time.Now().Add(time.Hour)
	for _, c := range []struct {
		name, files, rpm string
		booted           time.Time
		need             fleetinfo.RebootNeed
		want             string
	}{
		{"the flag file", "run/reboot-required", "", future, fleetinfo.RebootRequired, "true"},
		{"the flag file of SUSE", rhel + " run/reboot-needed", "echo 1000", future, fleetinfo.RebootRequired, "true"},
		{"a new kernel without the flag file", debian + " " + kernel, "", past, fleetinfo.RebootRequired, "true"},
		{"an old kernel", debian + " " + kernel, "", future, fleetinfo.RebootNotRequired, "false"},
		{"Debian with rpm installed", debian + " " + rhel, "echo 3000", past, fleetinfo.RebootNotRequired, "false"},
		{"a new core package", rhel, "echo 1000; echo 3000", past, fleetinfo.RebootUnchecked, "true"},
		{"old core packages", rhel, "echo 1000; echo 1999", past, fleetinfo.RebootUnchecked, "false"},
		{"a damaged database", rhel, "echo cannot open Packages >&2", past, fleetinfo.RebootUnchecked, "rpm --query failed: cannot open Packages"},
		{"rpm fails", rhel, "echo 1000; exit 3", past, fleetinfo.RebootUnchecked, "rpm --query failed: exit status 3"},
		{"other output", rhel, "echo none", past, fleetinfo.RebootUnchecked, `rpm printed "none" instead of a time`},
		{"another distribution", kernel, "", future, fleetinfo.RebootNeedUnknown, "the distribution uses neither dpkg nor rpm"},
	} {
		files := map[string]string{"rpm": "#!/bin/sh\n" + c.rpm}
		for name := range strings.FieldsSeq(c.files) {
			files[name] = ""
		}
		root := newRoot(t, files)
		u := updates{root: root, rpm: filepath.Join(root, "rpm"), bootTime: func() (time.Time, error) { return c.booted, nil }}
		required, err := u.IsRequired(t.Context())
		got := fmt.Sprint(required)
		if err != nil {
			got = err.Error()
		}
		if need := u.Need(); got != c.want || need != c.need {
			t.Errorf("%s: got %s and %q, want %s and %q", c.name, got, need, c.want, c.need)
		}
	}
}

func TestRunReturnsTheLastLine(t *testing.T) {
	for command, want := range map[string]string{
		`test "$(cat /proc/self/oom_score_adj)" -ge 0`: "<nil>",
		"seq 1000; echo lag 90s >&2; exit 3":           "lag 90s (exit status 3)",
		"false":                                        "exit status 1",
	} {
		if err := (systemd{}).Run(t.Context(), command); fmt.Sprint(err) != want {
			t.Errorf("%s: got %v, want %s", command, err, want)
		}
	}
}
