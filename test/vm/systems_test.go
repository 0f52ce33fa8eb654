//go:build vm

package vm

import (
	_ "embed"
	"testing"
)

// reader copies its ConfigMap to its log and to a host path.
const reader = `apiVersion: v1
kind: ConfigMap
metadata: {name: reader}
data: {text: first}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: reader, annotations: {picket.io/restart-on-config: "true"}}
spec:
  selector: {matchLabels: {app: reader}}
  template:
    metadata: {labels: {app: reader}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: reader
        image: busybox
        command: [sh, -c, "cat /config/text | tee /host/text; echo; httpd -f"]
        ports: [{containerPort: 80, hostPort: 8080}]
        resources: {limits: {memory: 32Mi}}
        volumeMounts: [{name: config, mountPath: /config}, {name: host, mountPath: /host}]
      volumes: [{name: config, configMap: {name: reader}}, {name: host, hostPath: {path: /srv/reader, type: DirectoryOrCreate}}]
`

func (m *machine) expectReader(text string) {
	m.t.Helper()
	m.until("grep -x " + text + " /srv/reader/text && picket logs daemonset/reader | grep -x " + text + " && busybox nc -w 1 127.0.0.1 8080")
}

func TestEnforcingSELinux(t *testing.T) {
	m := newMachine(t, func(m *machine) { m.selinux = true })
	m.expect("getenforce", "Enforcing")
	m.run("dmesg --clear; sysctl -w kernel.printk_ratelimit=0") // without auditd, denials are in the kernel's log
	m.run("dpkg --install picket.deb && install -D -t /var/lib/picket/images busybox.tar && systemctl restart picketd")
	m.until("picket init --cluster=confined")
	m.until("picket apply -f - <<'END'\n" + reader + "END")
	m.expectReader("first")
	m.run(`picket patch configmap/reader --patch '{"data": {"text": "second"}}'`)
	m.expectReader("second")
	m.expect("picket exec daemonset/reader -- cat /config/text", "second")
	m.expect("picket each --all -o jsonpath='{.hosts[0].output}' -- getenforce 2>/dev/null", "Enforcing")
	m.until("picket status")
	m.run("picketd check")
	m.expect("dmesg | grep 'avc: *denied' | grep -E 'picket|containerd|runc|tables|httpd' || true", "")

	m.powerOff()
	m.boot()
	m.expectReader("second")
}

//go:embed container.sh
var startContainer string

// On cgroup v2, the root cgroup of a container has processes, so it cannot pass on controllers.
func TestPrivilegedContainer(t *testing.T) {
	m := newMachine(t)
	m.run("dpkg --extract picket.deb /; set -- --volume /root:/root:ro\n" + startContainer)
	m.run(`docker exec job install -D -t /var/lib/picket/images /root/busybox.tar
		docker exec --detach job containerd; docker exec --detach job sh -c 'picketd >/var/lib/picketd.log 2>&1'`)
	m.until("docker exec --interactive job picket apply -f - <<'END'\n" + web + "END")
	m.until("docker exec job picket rollout status --timeout=60s daemonset/web && pgrep -x httpd")
	m.expect(inScope+"cat memory.max cpu.max", "33554432\n50000 100000")
	m.until("docker exec job picket status")
}
