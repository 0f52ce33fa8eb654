//go:build realhost

package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// Both manifests take the name of the profile.
const (
	confinedDaemon = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: confined}
spec:
  selector: {matchLabels: {app: confined}}
  template:
    metadata: {labels: {app: confined}}
    spec:
      containers:
      - name: confined
        image: busybox
        command: [sh, -c, "exec 2>&1; cat /proc/self/attr/current; touch /allowed && echo allowed; touch /denied; echo done; exec sleep 3600"]
        securityContext: {appArmorProfile: {type: Localhost, localhostProfile: %s}}
`
	profileLoader = `
apiVersion: v1
kind: ConfigMap
metadata: {name: profiles}
data:
  profile: |
    profile %s flags=(attach_disconnected) {
      file,
      signal,
      deny /denied w,
    }
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: loader}
spec:
  selector: {matchLabels: {app: loader}}
  template:
    metadata: {labels: {app: loader}}
    spec:
      volumes: [{name: profiles, configMap: {name: profiles}}, {name: security, hostPath: {path: /sys/kernel/security}}]
      containers:
      - name: loader
        image: apparmor:1
        command: [sh, -ec, "/usr/sbin/apparmor_parser --replace --skip-cache /profiles/profile; exec sleep 3600"]
        securityContext: {privileged: true}
        volumeMounts: [{name: profiles, mountPath: /profiles}, {name: security, mountPath: /sys/kernel/security}]
`
)

// A DaemonSet waits for its AppArmor profile, and starts confined when another DaemonSet has loaded it.
func TestRealAppArmorProfileFromADaemon(t *testing.T) {
	const kernel = "/sys/kernel/security/apparmor"
	if _, err := os.Stat(kernel); err != nil {
		t.Skip("this kernel has no AppArmor: run scripts/test-vm.sh ./test/e2e -test.run " + t.Name())
	}
	parser, err := runtimetest.Programs("", "/usr/sbin/apparmor_parser")
	if err != nil {
		t.Skipf("install the package apparmor: %v", err)
	}
	profile := fmt.Sprintf("picket-test-%d", os.Getpid())
	t.Cleanup(func() { _ = os.WriteFile(kernel+"/.remove", []byte(profile), 0) }) // it fails if the profile was never loaded
	f := newRealFleet(t, 1, 0, lab.Options{})
	h := f.Hosts[0]
	f.pushImage("apparmor:1", runtimetest.Image{Files: parser})

	f.Run(h, fmt.Sprintf(confinedDaemon, profile), "apply", "-f", "-")
	why := "AppArmor profile " + profile + " is not loaded on this host"
	f.awaitOutput(h, why, "get", "pods", "-o", "jsonpath={.items[*].status.containerStatuses[*].state.waiting}")
	f.awaitOutput(h, why, "status")

	f.Run(h, fmt.Sprintf(profileLoader, profile), "apply", "-f", "-")
	want := profile + " (enforce)\nallowed\ntouch: /denied: Permission denied\ndone\n"
	if got := f.awaitOutput(h, "done", "logs", "daemonset/confined"); got != want {
		t.Errorf("got the log %q, want %q", got, want)
	}
	f.awaitOutput(h, "Nothing is wrong", "status")
}

// awaitOutput repeats a command until its output contains a text, whatever its exit code. The limit is for an emulated processor.
func (f *realFleet) awaitOutput(h *lab.Host, want string, args ...string) string {
	f.T.Helper()
	var out string
	labtest.Eventually(f.T, 5*time.Minute, "picket "+strings.Join(args, " "), func() (err error) {
		if out, err = f.Try(h, "", args...); !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			return fmt.Errorf("it does not show %q: %v\n%s", want, err, out)
		}
		return nil
	})
	f.T.Logf("picket %s:\n%s", strings.Join(args, " "), out)
	return out
}
