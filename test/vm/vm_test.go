//go:build vm

package vm

import (
	"testing"

	"github.com/picketd/picket/scripts/hostchanges"
)

// web has limits and a host port. It needs two seconds to stop, and then leaves a file on the host.
const web = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: busybox
        command: [sh, -c, "trap 'sleep 2; touch /host/stopped; exit' TERM; httpd -p 80; while true; do sleep 1 & wait; test ! -e /dev/shm/eat || { rm /dev/shm/eat; tail /dev/zero; } || true; done"]
        ports: [{containerPort: 80, hostPort: 8080}]
        resources: {limits: {cpu: 500m, memory: 32Mi}}
        volumeMounts: [{name: host, mountPath: /host}]
      volumes: [{name: host, hostPath: {path: /tmp}}]
`

const (
	// inScope changes to the cgroup of the container.
	inScope = "cd /sys/fs/cgroup$(cut -d: -f3 /proc/$(pgrep -x httpd)/cgroup); "
	// eat makes a child process of the container exceed the memory limit.
	eat       = "touch /proc/$(pgrep -x httpd)/root/dev/shm/eat"
	agentPID  = "systemctl show --value --property MainPID picketd"
	available = "picket rollout status --timeout=60s daemonset/web && pgrep -x httpd"
)

func TestPackagedAgent(t *testing.T) {
	m := newMachine(t)
	m.expect("stat -f -c %T /sys/fs/cgroup", "cgroup2fs")
	for _, step := range []struct {
		name string
		run  func(*machine)
	}{
		{"host changes", checkHostChanges},
		{"installation", (*machine).install},
		{"limits and statistics", checkLimits},
		{"OOM kills", checkOOMKills},
		{"host-wide OOM", checkHostOOM},
		{"poweroff", checkPowerOff},
		{"power cut", checkPowerCut},
		{"missing modules", checkMissingModules},
	} {
		t.Log("checking", step.name)
		step.run(m)
	}
}

func (m *machine) install() {
	m.t.Helper()
	m.run("dpkg --install picket.deb && install -D -t /var/lib/picket/images busybox.tar && systemctl restart picketd")
	m.until("picket apply -f - <<'END'\n" + web + "END")
	m.until(available)
}

func checkHostChanges(m *machine) {
	before := m.run(hostchanges.Snapshot)
	m.install()
	m.run("picketd check") // it tests the firewall, as the agent does within seconds
	withPods := m.run(hostchanges.Snapshot)
	m.run("dpkg --purge picket; rm -f /tmp/stopped")
	problems, err := hostchanges.Check("../../docs/reference/host-changes.md", before, withPods, m.run(hostchanges.Snapshot))
	m.check(err)
	for _, problem := range problems {
		m.t.Error(problem)
	}
}

func checkLimits(m *machine) {
	const limits = "33554432\n50000 100000"
	m.run("systemctl daemon-reload")
	m.expect(inScope+"cat memory.max cpu.max", limits)
	m.expect(inScope+"cat ../memory.max ../cpu.max", limits) // of the pod
	m.until("picket get --raw /apis/metrics.k8s.io/v1beta1/namespaces/default/pods | grep -E 'memory.: ?.[1-9]' && picket top nodes")
	m.expect("picket each --all -o jsonpath='{.hosts[0].output}' -- cat /proc/self/oom_score_adj 2>/dev/null", "0")
}

// The kernel kills a child process. The container must end with it, also just after systemd has reset memory.oom.group.
func checkOOMKills(m *machine) {
	const status = "picket get pods -l app=web -o jsonpath='{..restartCount} {..lastState.terminated.reason}' | grep -x "
	m.until(inScope + "grep -x 1 memory.oom.group")
	m.run(eat)
	m.until(status + "'1 OOMKilled' && " + available)
	m.expect("systemctl stop picketd; systemctl daemon-reload; "+inScope+"cat memory.oom.group", "0")
	m.run("systemctl start picketd; " + eat) // before its first periodic check
	m.until(status + "'2 OOMKilled' && " + available)
}

// A pod without a limit takes all memory. The kernel must kill that pod, and neither the agent nor a daemon with guaranteed memory.
func checkHostOOM(m *machine) {
	const processes = agentPID + "; pgrep -x httpd; pgrep -x containerd"
	before := m.run(processes)
	m.run("picket run hog --image=busybox --image-pull-policy=Never --restart=Never -- tail /dev/zero")
	m.until("picket get pod hog -o jsonpath='{.status.reason} {..terminated.reason}' | grep -E 'OOMKilled|Evicted' && dmesg | grep global_oom")
	m.expect(processes, before)
	m.run("picket delete pod hog")
}

func checkPowerOff(m *machine) {
	m.run("rm -f /tmp/stopped; echo 'd /tmp 1777 root root -' >/etc/tmpfiles.d/tmp.conf") // the boot keeps its files
	m.powerOff()
	m.boot()
	m.run("test -e /tmp/stopped")
	m.until(available)
}

// The power fails after the change was accepted, while the old pod stops.
func checkPowerCut(m *machine) {
	m.run(`rm /tmp/stopped; picket set env daemonset/web VERSION=2; until test -e /tmp/stopped; do sleep 0.1; done`)
	m.cutPower()
	m.boot()
	m.until(available + " && grep -az VERSION=2 /proc/$(pgrep -x httpd)/environ")
	m.until("busybox nc -w 1 127.0.0.1 8080 && picket status")
	m.expect("ctr --namespace picket containers list --quiet | wc -l | sed 's/[12]/few/'; pgrep -c -x httpd; picket get pods --no-headers | wc -l", "few\n1\n1")
}

// Other tests imitate these two errors of iptables.
func checkMissingModules(m *machine) {
	m.run("rm $(modinfo --filename xt_comment iptable_nat)")
	m.powerOff()
	m.boot()
	m.run("picketd check 2>&1 | grep 'dnf install kernel-modules-extra'")
	m.run("iptables-legacy --table nat --list 2>&1 | grep 'initialize iptables table'")
}

// TestFirstSteps is the test of the arm64 package, which is too slow in an emulator for TestPackagedAgent.
func TestFirstSteps(t *testing.T) {
	m := newMachine(t)
	m.expect("dpkg --print-architecture", architecture())
	m.run("dpkg --install picket.deb && install -D -t /var/lib/picket/images busybox.tar && systemctl restart picketd")
	m.until("picket init --cluster=first")
	for _, greeting := range []string{"Hello", "Updated"} {
		m.until("sed 's/Hello from/" + greeting + " from/' /usr/share/picket/examples/hello.yaml | picket apply -f - --wait --timeout=60s")
		m.until("picket logs daemonset/hello | grep " + greeting)
	}
	m.until("picket status")
}
