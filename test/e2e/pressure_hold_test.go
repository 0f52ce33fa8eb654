//go:build realhost

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/scripts/lab"
)

// spooler returns a daemon that runs a command, and has a directory of the host at /spool.
func spooler(dir, command string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: DaemonSet
metadata: {name: spooler}
spec:
  selector: {matchLabels: {app: spooler}}
  template:
    metadata: {labels: {app: spooler}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 1
      containers:
      - name: spooler
        image: busybox
        imagePullPolicy: IfNotPresent
        command: [sh, -c, "%s; exec sleep 10000"]
        volumeMounts: [{name: spool, mountPath: /spool}]
      volumes: [{name: spool, hostPath: {path: %q}}]
`, command, dir)
}

// The new version fills the canary's disk completely. Without --strict, the canary holds the change, also after a restart of its
// agent. The remaining file does not hold a correction.
func TestRealFullDiskHoldsTheWave(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 1, 1, lab.Options{NoDoor: func(i int) bool { return i > 0 }})
	door, canary := f.Hosts[0], f.Hosts[1]
	spool := filepath.Join(canary.DataDir(), "spool")

	f.Must(os.MkdirAll(canary.DataDir(), 0o700))
	f.Must(unix.Mount("tmpfs", canary.DataDir(), "tmpfs", 0, "size=32m"))
	t.Cleanup(func() { f.Must(unix.Unmount(canary.DataDir(), unix.MNT_DETACH)) })
	f.Must(os.Mkdir(spool, 0o700))
	f.Must(canary.Start(t.Context()))
	f.Until("both hosts are Ready", func() bool { return f.ready(f.Hosts, 2) })

	f.protect()
	f.setDefaults(`"wave-soak": "5s, 0s"`)
	f.Run(door, spooler(spool, "true"), "apply", "--wait", "-f", "-")
	spared := f.awaitRunningPod(door, "spooler").UID

	out, err := f.Try(door, spooler(spool, "head -c 40000000 /dev/zero >/spool/file"), "apply", "--wait", "-f", "-")
	if err == nil {
		t.Fatalf("apply --wait has accepted the version that fills the disk:\n%s", out)
	}
	expectHold := func(command, output string) {
		t.Helper()
		t.Logf("%s:\n%s", command, output)
		if !strings.Contains(output, canary.Name+": the new pod runs, but DiskPressure has begun") {
			t.Errorf("%s does not report the host and its pressure", command)
		}
	}
	expectHold("apply --wait", out+err.Error())
	status, _ := f.Try(door, "", "status")
	expectHold("status", status)

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	_ = canary.Restart(ctx) // an agent with a full disk runs, but is not ready
	f.awaitNewComparison(door, "ds/spooler")
	f.awaitText(door, reasons.AnomalyHeld, "get", "ds/spooler", "-o", "jsonpath={.status.conditions[*].reason}")
	why, _ := f.Try(door, "", "why", "ds/spooler")
	expectHold("why after the restart", why)
	if f.awaitRunningPod(door, "spooler").UID != spared {
		t.Fatalf("the pod on %s was replaced", door.Name)
	}

	// A host needs a few blocks to replace a pod. The disk stays below the lab's threshold of 2 %.
	file, err := os.Stat(filepath.Join(spool, "file"))
	f.Must(err)
	f.Must(os.Truncate(filepath.Join(spool, "file"), file.Size()-500<<10))
	f.Run(door, spooler(spool, "echo corrected"), "apply", "--wait", "-f", "-")
	f.awaitText(door, "True", "get", "node", canary.Name, "-o", `jsonpath={.status.conditions[?(@.type=="DiskPressure")].status}`)
}

// A daemon fills the disk through an emptyDir. picket status names it, and its command frees the space.
func TestRealStatusNamesThePodThatFillsTheDisk(t *testing.T) {
	t.Parallel()
	f := newRealFleet(t, 1, 1, lab.Options{NoDoor: func(i int) bool { return i > 0 }})
	door, h := f.Hosts[0], f.Hosts[1]
	f.Must(os.MkdirAll(h.DataDir(), 0o700))
	f.Must(unix.Mount("tmpfs", h.DataDir(), "tmpfs", 0, "size=32m"))
	t.Cleanup(func() { f.Must(unix.Unmount(h.DataDir(), unix.MNT_DETACH)) })
	f.Must(h.Start(t.Context()))
	f.Until("both hosts are Ready", func() bool { return f.ready(f.Hosts, 2) })

	daemon := strings.Replace(spooler("", "true"), `hostPath: {path: ""}`, "emptyDir: {}", 1)
	f.Run(door, daemon, "apply", "--wait", "-f", "-")
	_, _ = f.Try(door, "", "exec", "ds/spooler", "--host", h.Name, "--", "sh", "-c", "cat /dev/zero >/spool/file") // it ends when the disk is full

	advice := regexp.MustCompile(h.Name + `.*: pod default/spooler-\w+ uses .* for its own files.*\n +picket (delete pod \S+)`)
	var command []string
	f.Eventually("status names the pod", func() error {
		status, _ := f.Try(door, "", "status")
		if command = advice.FindStringSubmatch(status); command == nil {
			return errors.New(status)
		}
		t.Log(status)
		return nil
	})

	if status, _ := f.Try(h, "", "status"); !strings.Contains(status, "MiB of the disk's 32") {
		t.Errorf("the host itself does not show the size:\n%s", status)
	}

	f.Run(door, "", strings.Fields(command[1])...)
	f.Until("the space is free", func() bool {
		var fs unix.Statfs_t
		f.Must(unix.Statfs(h.DataDir(), &fs))
		return fs.Bavail > fs.Blocks/2
	})
}
