//go:build packages

package packaging

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
)

const manifest = `apiVersion: v1
kind: Secret
metadata: {name: web}
stringData: {password: hunter2}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      shareProcessNamespace: true
      containers:
      - name: web
        image: busybox
        command: [sh, -c, "trap exit TERM; httpd -p 80; while true; do date; sleep 1 & wait; done"]
        ports: [{containerPort: 80, hostPort: 8080}]
        envFrom: [{secretRef: {name: web}}]
        volumeMounts: [{name: scratch, mountPath: /scratch}]
      volumes: [{name: scratch, emptyDir: {medium: Memory}}]
`

const (
	applyWeb = "install -D -t /var/lib/picket/images /files/busybox.tar && picket apply -f /files/web.yaml && picket rollout status --timeout=60s daemonset/web"
	tasks    = "ctr --namespace picket tasks list | sort"
	agentPid = "systemctl show --value --property MainPID picketd"
)

// byHand is how the README of the first release, which had no package, installs it.
const byHand = `
	install -m 755 /files/before/bin/* /usr/local/bin/
	install -D -m 600 /files/before/configs/picketd.yaml /etc/picket/picketd.yaml
	install -m 644 /files/before/systemd/picketd.service /files/before/systemd/picket.slice /etc/systemd/system/
	install -D -m 644 /files/before/systemd/picket-.slice.d/10-picket.conf /etc/systemd/system/picket-.slice.d/10-picket.conf
	systemctl daemon-reload && systemctl enable --now picketd`

// TestPackage goes through the life of the Debian package on a host with systemd, where a pod runs.
func TestPackage(t *testing.T) {
	files := webFiles(t)
	releaseBefore(t, filepath.Join(files, "before"))
	host := labtest.BootContainer(t, files, labtest.Disk{})

	host.Run(t, byHand)
	host.Run(t, applyWeb)
	running := host.Run(t, tasks)
	if strings.Count(running, "RUNNING") != 2 {
		t.Fatalf("want the container and its pod's reaper")
	}
	same := func(after string) {
		t.Helper()
		if now := host.Run(t, tasks); now != running {
			t.Fatalf("after %s other processes run:\n%s\nbefore:\n%s", after, now, running)
		}
	}

	const install = "apt-get install --yes --reinstall -o Dpkg::Options::=--force-confold /files/picket.deb 2>&1"
	if said := host.Run(t, install); strings.Count(said, "was installed by hand") != 2 {
		t.Error("the package does not tell that other files come before its own")
	}
	host.Run(t, documented(t, "rm -rf /usr/local/bin/picket*"))
	same("the upgrade")
	host.Run(t, "systemctl is-enabled picketd && cmp /proc/$("+agentPid+")/exe /usr/bin/picketd && picket rollout status --timeout=60s daemonset/web")
	pid := host.Run(t, agentPid)
	host.Run(t, install)
	if now := host.Run(t, agentPid); now == pid || now == "0" {
		t.Errorf("picketd was process %s, and is %s after an upgrade", pid, now)
	}
	same("another upgrade")
	host.Nothing(t, "systemd-analyze --man=no verify picketd.service picket.slice 2>&1")

	host.Run(t, "apt-get remove --yes picket && test -e /etc/picket/picketd.yaml")
	same("the removal")
	host.Nothing(t, "pgrep -a -x picketd")
	host.Run(t, install+" && systemctl is-active picketd")
	same("the second installation")

	if said := host.Run(t, "picketd uninstall --yes 2>&1 || true"); !strings.Contains(said, "systemctl disable --now picketd") {
		t.Errorf("picketd uninstall beside picketd: %s", said)
	}
	same("a refused picketd uninstall")
	traces := []string{
		"pgrep -a 'picket|containerd-shim|httpd'", "ip -brief link | grep picket", "iptables-save | grep -i -e picket -e 10.88", "grep -e ' /run/picket' -e ' /var/lib/picket' /proc/mounts",
		"ip route show table local | grep 10.87.0.1", "iptables-save | grep 10.87.0.1",
		"find /etc/picket", "find /var/lib/picket", "find /run/picket", "find /var/log/pods", "find /var/log/containers", "systemctl list-unit-files | grep picket",
	}
	purge := func(command string, traces ...string) {
		t.Helper()
		for _, trace := range traces {
			host.Run(t, trace+" | grep --quiet .")
		}
		host.Run(t, command)
		for _, trace := range traces {
			host.Nothing(t, trace)
		}
	}
	purge("apt-get purge --yes picket", append(traces, "ctr namespaces list | grep picket", "find /sys/fs/cgroup -name 'picket*'")...)

	// apt removes containerd before it purges picket.
	checkNewHost(t, host, host.Run(t, install))
	host.Run(t, applyWeb)
	purge("apt-get purge --yes picket containerd", traces...)
}

// webFiles returns a directory with the package, and with the manifest and the image that applyWeb uses.
func webFiles(t *testing.T) string {
	t.Helper()
	files := t.TempDir()
	copyPackage(t, files)
	image, err := runtimetest.Image{}.Build()
	if err != nil {
		t.Fatal(err)
	}
	if err := runtimetest.WriteArchive(filepath.Join(files, "busybox.tar"), "docker.io/library/busybox:latest", image); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(files, "web.yaml"), []byte(manifest), 0o644); err != nil {
		t.Fatal(err)
	}
	return files
}

// copyPackage copies this machine's package to picket.deb in a directory.
func copyPackage(t *testing.T, dir string) {
	t.Helper()
	found, _ := filepath.Glob("../dist/*_" + strings.TrimSpace(labtest.Exec(t, "dpkg", "--print-architecture")) + ".deb")
	if len(found) != 1 {
		t.Fatalf("dist has %d packages for this machine, want one: make packages", len(found))
	}
	labtest.Exec(t, "cp", found[0], filepath.Join(dir, "picket.deb"))
}

// checkNewHost checks that a new installation encrypts its first Secret, revokes a certificate, and does not mention levels. output is that of apt.
func checkNewHost(t *testing.T, host labtest.Container, output string) {
	t.Helper()
	password, marker := rand.Text(), rand.Text()
	output += host.Run(t, "picket create secret generic login --from-literal=password="+password+" 2>&1")
	host.Run(t, "picket create namespace later && picket annotate namespace later marker="+marker)
	host.Run(t, recipes.Search(marker, "/var/lib/picket")+" | grep .") // the search works
	host.Nothing(t, recipes.Search(password, "/etc/picket", "/var/lib/picket", "/var/lib/containerd", "/var/log", "/run"))

	const asAdmin = "picket --kubeconfig=/var/lib/picket/kubeconfig get nodes"
	output += host.Run(t, asAdmin+" && picket pki revoke --file=/var/lib/picket/kubeconfig")
	host.Run(t, asAdmin+" 2>&1 | grep 'must be logged in'")

	output += host.Run(t, "timeout 60 sh -c 'until picket status; do sleep 1; done'")
	output += host.Run(t, "picket get events -A; journalctl _SYSTEMD_INVOCATION_ID=$(systemctl show --value --property InvocationID picketd)")
	for _, line := range recipes.LevelMentions(output) {
		t.Errorf("the user of a new installation reads: %s", line)
	}
}

// documented returns the commands of docs/design/installation.md from the line that begins with first.
func documented(t *testing.T, first string) string {
	t.Helper()
	block, err := recipes.Block("../docs/design/installation.md", first)
	if err != nil {
		t.Fatal(err)
	}
	return block
}

// releaseBefore puts the first release's programs, configuration and units into a directory.
func releaseBefore(t *testing.T, dir string) {
	t.Helper()
	before := labtest.Releases(t)[0].Name
	labtest.Extract(t, before, dir)
	labtest.Exec(t, "cp", "-r", labtest.Release(t, before), filepath.Join(dir, "bin"))
}
