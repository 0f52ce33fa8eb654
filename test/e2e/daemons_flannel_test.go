//go:build realhost

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

const flannelRange = `
{apiVersion: networking.x-k8s.io/v1, kind: ClusterCIDR, metadata: {name: pods}, spec: {ipv4: 10.244.0.0/16, perNodeHostBits: 8}}
`

// echoServer responds with its host's name and the client's address.
const echoServer = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: echo}
spec:
  selector: {matchLabels: {app: echo}}
  template:
    metadata: {labels: {app: echo}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: echo
        image: busybox
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        ports: [{containerPort: 80, hostPort: 8080}]
        command:
        - sh
        - -c
        - |
          mkdir -p /tmp/cgi-bin
          printf '#!/bin/sh\necho\necho %s $REMOTE_ADDR\n' $NODE >/tmp/cgi-bin/echo
          chmod +x /tmp/cgi-bin/echo
          exec httpd -f -p 0.0.0.0:80 -h /tmp
`

// Flannel runs from its published manifest, with only the images changed.
func TestRealDaemonsFlannel(t *testing.T) {
	dir := os.Getenv("PICKET_FLANNEL")
	if dir == "" {
		t.Skip("PICKET_FLANNEL must be a directory with Flannel's programs and manifest: see docs/design/testing.md")
	}
	f := newRealFleet(t, 2, 1, lab.Options{
		PrivateCNI: true, NoDoor: func(i int) bool { return i > 0 },
		Config: func(_ int, config map[string]any) { config["runtime.cniConf"] = "/etc/cni/net.d" },
	})
	door, rebooted, joining := f.Hosts[0], f.Hosts[1], f.Hosts[2]
	manifest := f.flannelManifest(dir)

	f.Run(door, echoServer, "apply", "-f", "-")
	f.awaitText(door, "no such file", "get", "events", "--field-selector", "reason=NetworkNotReady")
	f.awaitText(door, "wait for a CNI network", "status")
	if out := f.Run(door, manifest, "check", "-"); !strings.Contains(out, "ClusterCIDR") || strings.Contains(out, "runtime.cni") {
		t.Errorf("picket check must ask only for a ClusterCIDR:\n%s", out)
	}
	apply := door.Picket(t.Context(), "apply", "-f", "-")
	apply.Stdin = strings.NewReader(flannelRange + manifest)
	if out, err := apply.CombinedOutput(); err != nil || strings.Contains(string(out), "Warning") {
		t.Fatalf("picket apply: %v\n%s", err, out)
	}
	f.awaitPodsConnected("the installation", door, rebooted)

	// The new host starts on the built-in bridge by mistake.
	f.Must(joining.Configure(func(config map[string]any) { delete(config, "runtime.cniConf") }))
	f.Must(joining.Start(t.Context()))
	f.awaitRunningPod(joining, "echo")
	f.awaitText(door, "pods do not use the CNI plugin", "status")
	f.Must(joining.Configure(nil))
	f.Must(joining.Restart(t.Context()))
	f.replacePods(joining, "echo")
	f.awaitPodsConnected("a host joined", f.Hosts...)

	f.Must(rebooted.Crash())
	f.Must(rebooted.Start(t.Context()))
	f.awaitPodsConnected("a reboot", f.Hosts...)
	for _, h := range f.Hosts {
		f.awaitText(door, "FlannelIsUp", "describe", "node", h.Name)
	}
	f.awaitHealthy(door, f.awaitRunningPod(door, "flannel"))

	// Without the configuration, an update keeps the old pod. Flannel's next pod restores the configuration.
	old := f.awaitRunningPod(door, "echo")
	f.Must(os.Remove(door.CNIPath("/etc/cni/net.d/10-flannel.conflist")))
	f.Run(door, "", "rollout", "restart", "ds/echo")
	f.awaitText(door, "network is not ready", "why", "ds/echo")
	if now := f.awaitRunningPod(door, "echo"); now.UID != old.UID {
		t.Errorf("pod %s was replaced while the network was not ready", old.Name)
	}
	f.replacePods(door, "flannel")
	f.awaitText(door, "successfully rolled out", "rollout", "status", "--watch=false", "ds/echo")
	f.awaitPodsConnected("an update", f.Hosts...)
}

// flannelManifest serves Flannel's images and returns its manifest with their names.
func (f *realFleet) flannelManifest(dir string) string {
	f.T.Helper()
	program := func(name string) runtimetest.File {
		return runtimetest.File{Content: []byte(readFile(f.T, filepath.Join(dir, name))), Mode: 0o755}
	}
	const iptables, extensions = "/usr/sbin/xtables-nft-multi", "/usr/lib/*/xtables/"
	files, err := runtimetest.Programs("/", iptables, extensions+"libxt_standard.so", extensions+"libxt_comment.so", extensions+"libxt_mark.so",
		extensions+"lib*_MASQUERADE.so")
	f.Must(err)
	for _, name := range []string{"iptables", "iptables-restore", "ip6tables", "ip6tables-restore"} {
		files["/usr/sbin/"+name] = runtimetest.File{Link: iptables}
	}
	files["/opt/bin/flanneld"], files["/opt/bin/install-conf"] = program("flanneld"), program("install_conf")
	f.pushImage("flannel:1", runtimetest.Image{Files: files})
	f.pushImage("flannel-cni-plugin:1", runtimetest.Image{Files: map[string]runtimetest.File{"/flannel": program("flannel")}})
	return regexp.MustCompile(` image: \S+/(\S+):\S+`).ReplaceAllString(readFile(f.T, filepath.Join(dir, "kube-flannel.yml")), " image: $1:1")
}

// awaitText waits until the output of a command contains a text, whatever its exit code.
func (f *realFleet) awaitText(h *lab.Host, want string, args ...string) {
	f.T.Helper()
	labtest.Eventually(f.T, 3*time.Minute, "picket "+strings.Join(args, " "), func() error {
		if out, err := f.Try(h, "", args...); !strings.Contains(out, want) {
			return fmt.Errorf("it lacks %q: %v\n%s", want, err, out)
		}
		return nil
	})
}

// awaitPodsConnected waits until the echo pod of each host reaches that of every other host, without NAT.
func (f *realFleet) awaitPodsConnected(after string, hosts ...*lab.Host) {
	f.T.Helper()
	began := time.Now()
	for _, from := range hosts {
		for _, to := range hosts {
			f.awaitDaemon(from, f.awaitRunningPod(from, "flannel"), func() error {
				name, source := f.echoPod(from)
				_, target := f.echoPod(to)
				if source == "" || target == "" {
					return fmt.Errorf("after %s, an echo pod on %s or %s has no address", after, from.Name, to.Name)
				}
				out, err := f.Try(from, "", "exec", name, "--", "timeout", "2", "wget", "-qO-", "http://"+target+"/cgi-bin/echo")
				if want := to.Name + " " + source + "\n"; out != want {
					return errors.Join(err, fmt.Errorf("after %s, %s responds %q, want %q", after, target, out, want))
				}
				return nil
			})
		}
	}
	f.T.Logf("after %s, the pods of %d hosts reached each other within %s", after, len(hosts), time.Since(began).Round(100*time.Millisecond))
}

// echoPod returns the name and the address of a host's echo pod, or empty strings.
func (f *realFleet) echoPod(h *lab.Host) (name, address string) {
	out, _ := f.Try(h, "", "get", "pods", "-l", "app=echo", "--field-selector", "spec.nodeName="+h.Name,
		"-o", "jsonpath={.items[0].metadata.name} {.items[0].status.podIP}")
	name, address, _ = strings.Cut(out, " ")
	return name, address
}
