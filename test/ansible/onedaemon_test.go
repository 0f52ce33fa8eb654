//go:build ansible

package ansible

import (
	"strings"
	"testing"

	"github.com/picketd/picket/scripts/lab/labtest"
	"github.com/picketd/picket/test/recipes"
)

// These are the sections of docs/tasks.md about one daemon on one host.
const (
	lookAtDaemon  = "Look at a daemon on one host"
	controlDaemon = "Stop, start or restart a daemon"
	findCrash     = "Find out why a daemon has crashed"
)

// crashingDaemon prints a line about each start. While the file /flags/crash exists, it crashes when it stops.
const crashingDaemon = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      hostNetwork: true
      containers:
      - name: web
        image: busybox
        imagePullPolicy: IfNotPresent
        env: [{name: VERSION, value: one}]
        command:
        - sh
        - -c
        - |
          trap 'test -e /flags/crash && exit 139; exit 0' TERM
          echo >>/flags/starts
          echo "start $(wc -l </flags/starts) of version $VERSION on $(hostname)"
          while true; do sleep 60 & wait; done # the-web-daemon
        volumeMounts: [{name: flags, mountPath: /flags}]
      volumes: [{name: flags, hostPath: {path: /var/lib/flags, type: DirectoryOrCreate}}]
`

// oneDaemon is a fleet with the doors host-01 and host-02. The plain host host-03 stands for host-07 of the manual.
type oneDaemon struct {
	*fleet
	door, plain *labtest.Machine
}

func TestOneDaemonOnOneHost(t *testing.T) {
	besideOthers(t)
	if !labtest.OnController(t) {
		return
	}
	d := oneDaemon{fleet: newFleet(t, 3)}
	d.door, d.plain = d.machines[0], d.machines[2]
	d.shell("rm prod/manifests/*")
	d.write("prod/manifests/web.yaml", crashingDaemon)
	d.play("site", twoDoors, noSettling)
	d.play("kubeconfig", "--extra-vars=picket_user=ben")

	untouched := d.door.Containers() + d.machines[1].Containers()
	d.lookAndControl(d.door.Run)
	d.lookAndControl(d.onLaptop)
	d.lookAndControl(d.onPlainHost)
	d.matchOutput(d.onLaptop("picket logs ds/web"), "Using the pod on host-0")
	d.checkStopWithoutDoor()
	if now := d.door.Containers() + d.machines[1].Containers(); now != untouched {
		t.Errorf("containers on other hosts have restarted:\n%s\nbefore:\n%s", now, untouched)
	}

	d.checkFriday()
	d.checkAllHosts()

	d.plain.Run("systemctl stop picketd")
	for _, command := range []string{"logs", "why", "stop"} {
		d.door.Eventually("picket " + command + " ds/web --host host-03 2>&1 | grep 'host-03 is unreachable. Try again when'")
	}

	d.plain.Run("test -d /var/lib/picket/exits && apt-get purge -y picket && test ! -e /var/lib/picket/exits")
}

func (d oneDaemon) onLaptop(command string) string {
	d.t.Helper()
	return d.shell("export PICKET_KUBECONFIG=ben.kubeconfig; " + command)
}

// onPlainHost omits --host where the manual says that a host needs none.
func (d oneDaemon) onPlainHost(command string) string {
	d.t.Helper()
	if !strings.HasPrefix(command, "picket why") && !strings.HasPrefix(command, "picket get") {
		command = strings.Replace(command, " --host host-03", "", 1)
	}
	return d.plain.Run(command)
}

// task returns a command as docs/tasks.md prints it.
func (d oneDaemon) task(heading, text string) string {
	d.t.Helper()
	command, err := recipes.Command("../../docs/tasks.md", heading, text)
	if err != nil {
		d.t.Fatal(err)
	}
	command, _, _ = strings.Cut(command, "  # ")
	return strings.ReplaceAll(command, "host-07", d.plain.Name)
}

func (d oneDaemon) lookAndControl(run func(command string) string) {
	d.t.Helper()
	d.matchOutput(run(d.task(lookAtDaemon, "why")), "web on host-03", "State: ready since", "Revision: 1", `start \d+ of version one on host-03`)
	d.matchOutput(run(d.task(lookAtDaemon, "logs")), `^start \d+ of version one on host-03`)
	d.matchOutput(run(d.task(lookAtDaemon, "exec")), `^host-03\s*$`)
	d.matchOutput(run(d.task(lookAtDaemon, "cp")+" && cat hostname && rm hostname"), "host-03")
	d.matchOutput(run(d.task(lookAtDaemon, "get pods")), `web-\w+ +1/1`)

	d.matchOutput(run(d.task(controlDaemon, "stop")), "web stopped on host-03")
	d.refuseOutput(d.plain.Containers(), "RUNNING")
	d.matchOutput(run(d.task(lookAtDaemon, "why")), `State: stopped by (ben|root@host-0[13]) since`)
	d.matchOutput(run("! "+d.task(lookAtDaemon, "logs")), "host-03 has no pod", "It runs on host-01.* host-02")

	d.matchOutput(run(d.task(controlDaemon, "picket start")), "web started on host-03")
	started := d.plain.Containers()
	d.matchOutput(started, "RUNNING")
	d.matchOutput(run(d.task(controlDaemon, "restart")), "web restarted on host-03")
	if d.plain.Containers() == started {
		d.t.Error("the container has not restarted")
	}
	d.door.Eventually("picket status | grep 'Nothing is wrong' && picket logs ds/web --host host-03 | grep start")
}

func (d oneDaemon) reboot() {
	d.t.Helper()
	d.plain.Run("touch /run/before-reboot && systemd-run --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot")
	d.plain.Eventually("test ! -e /run/before-reboot && picket wait --for=condition=Ready node/host-03")
}

func (d oneDaemon) checkStopWithoutDoor() {
	d.t.Helper()
	for _, door := range d.machines[:2] {
		door.Run("systemctl stop picketd")
	}
	d.plain.Run("picket stop ds/web")
	d.reboot()
	for _, door := range d.machines[:2] {
		door.Run("systemctl start picketd")
	}

	const note = "default/web on host-03: stopped by root@host-03 at"
	d.door.Eventually("picket status >status && grep '" + note + "' status")
	d.matchOutput(d.push(), note)
	d.refuseOutput(d.plain.Containers(), "RUNNING")

	d.door.Run("picket status | grep 'picket start' | sh")
	d.matchOutput(d.plain.Containers(), "RUNNING")
	d.matchOutput(d.picket("history", "ds/web"), "ben .* stopped on host-03", "root@host-01 .* restarted on host-03")
	d.matchOutput(d.plain.Run("picket logs node/host-03 | grep audit"), `user=ben.*daemons/default/web/stop`)
}

// checkFriday kills the daemon three times. An update and a reboot follow.
func (d oneDaemon) checkFriday() {
	d.t.Helper()
	d.plain.Run("printf '\\n%.0s' $(seq 100) >/var/lib/flags/starts && picket restart ds/web")
	for _, start := range []string{"101", "102", "103"} {
		d.plain.Eventually("picket logs ds/web | grep 'start " + start + " '")
		d.plain.Run("kill -9 $(ctr --namespace picket tasks list | awk '/RUNNING/ { print $2 }')")
	}
	d.plain.Eventually("picket logs ds/web | grep 'start 104 ' && touch /var/lib/flags/crash")

	d.write("two.yaml", strings.Replace(crashingDaemon, "value: one", "value: two", 1))
	d.matchOutput(d.onLaptop("picket apply -f two.yaml --wait"), `Warning: .* on host-03, the previous pod crashed with code 139 \(SIGSEGV\)`)
	d.plain.Run("rm /var/lib/flags/crash")
	d.reboot()
	d.door.Eventually("picket logs ds/web --host host-03 | grep 'start 106 '")

	const killed = `exited with code 137 \(SIGKILL\)`
	d.matchOutput(d.onLaptop(d.task(findCrash, "why")), `(?s)(`+killed+`.*){3}crashed with code 139.*the host is shutting down`)
	d.matchOutput(d.onLaptop(d.task(findCrash, "logs")), killed+` <==\nstart 101 .*\n.*`+killed+` <==\nstart 102 .*\n.*`+killed+` <==\nstart 103 `)
	d.matchOutput(d.plain.Run("picket logs node/host-03 | grep -c 'default/web exited with code 137'"), `^3\s*$`)
}

func (d oneDaemon) checkAllHosts() {
	d.t.Helper()
	d.matchOutput(d.onLaptop("! "+d.task(controlDaemon, "stop ds/web --all")), "add --yes")
	d.onLaptop(d.task(controlDaemon, "stop ds/web --all") + " --yes")
	d.door.Eventually("picket get pods 2>&1 | grep 'No resources'")
	d.onLaptop(d.task(controlDaemon, "picket start ds/web --all") + " --yes")
	d.door.Eventually("[ $(picket get pods | grep -c Running) = 3 ]")
	d.onLaptop(d.task(controlDaemon, "restart ds/web --all") + " --yes && picket rollout status ds/web")
	d.matchOutput(d.onLaptop(d.task(lookAtDaemon, "why")), "Revision: 3")
}
