//go:build vm

package vm

import (
	"fmt"
	"strings"
	"testing"
)

// crunHandler adds Debian's crun to containerd. Before 1.27, crun mounts cgroup v2 without the options in a container's spec.
const crunHandler = `cat >/etc/containerd/config.toml <<'END'
version = 2
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes]
runc = {runtime_type = "io.containerd.runc.v2"}
crun = {runtime_type = "io.containerd.runc.v2", options = {BinaryName = "/usr/bin/crun"}}
END
systemctl restart containerd`

// cgroupViewer takes its name, its runtime handler, its annotations and its security context. It writes what it sees to /srv/NAME.
const cgroupViewer = `apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: %[2]s}
handler: %[2]s
---
apiVersion: v1
kind: Pod
metadata: {name: %[1]s, annotations: {%[3]s}}
spec:
  nodeName: host-01
  hostNetwork: true
  runtimeClassName: %[2]s
  volumes: [{name: host, hostPath: {path: /srv}}]
  containers:
  - name: %[1]s
    image: busybox
    imagePullPolicy: Never
    securityContext: {%[4]s}
    volumeMounts: [{name: host, mountPath: /host}]
    command:
    - sh
    - -c
    - |
      cd /sys/fs/cgroup
      test -d system.slice && view=host || view=own
      mkdir probe && rmdir probe && access=writable || access=read-only
      echo $view $access >/host/%[1]s
      exec sleep 1d
`

// The kernel applies the options of each new mount in the host's cgroup namespace to the whole host.
func TestCgroupMountOptionsOfTheHost(t *testing.T) {
	m := newMachine(t)
	m.run(crunHandler)
	m.run("dpkg --install picket.deb && install -D -t /var/lib/picket/images busybox.tar && systemctl restart picketd")
	checkCgroupMountOptions(m)
}

func checkCgroupMountOptions(m *machine) {
	const options = "findmnt --noheadings --output OPTIONS /sys/fs/cgroup"
	before := m.run(options)
	if !strings.Contains(before, "nsdelegate,memory_recursiveprot") {
		m.t.Fatalf("systemd has mounted the cgroups with the options %s, so there is nothing to lose", before)
	}
	for handler, stateFile := range map[string]string{"runc": "state.json", "crun": "status"} {
		for _, pod := range []struct{ kind, annotations, security, sees string }{
			{"ordinary", "", "", "own read-only"},
			{"namespace", "picket.io/cgroup-namespace: Host", "", "host read-only"},
			{"privileged", "", "privileged: true", "host writable"},
		} {
			name := handler + "-" + pod.kind
			m.until("picket apply -f - <<'END' # " + name + "\n" + fmt.Sprintf(cgroupViewer, name, handler, pod.annotations, pod.security) + "END")
			m.until("test -s /srv/" + name)
			m.expect("cat /srv/"+name, pod.sees)
			id := m.run("grep -l " + name + " /run/containerd/*.task/picket/*/config.json | cut -d/ -f6")
			m.run("test -f /run/containerd/runc/picket/" + id + "/" + stateFile) // only this runtime has that file
			if after := m.run(options); after != before {
				m.t.Errorf("pod %s has changed the host's options from %s to %s", name, before, after)
				m.run("mount -o remount," + before + " /sys/fs/cgroup")
			}
		}
	}
}
