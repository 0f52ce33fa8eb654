//go:build realhost

package faults

import (
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/picketd/picket/scripts/lab"
)

// Each fault is injected into a healthy fleet. `picket status` must report it within a minute on a healthy door and on the affected
// host, with host, cause and next command; exit 1 until the repair; and exit 0 on all hosts within a minute of the repair.
func TestRealFaults(t *testing.T) { runTable(t, faults) }

const (
	describeNode = `^picket describe node host-0\d`
	describePod  = `^picket describe pod app-\w+`
	previousLog  = `^picket logs app-\w+ .*--previous`
	journal      = `^journalctl -u picketd`
	checkDisk    = `^df -h`
	checkPorts   = `^nft list ruleset 2>/dev/null; iptables-save`
	checkJoin    = `^picketd check +# on host-03`
)

var (
	// unreachable is the alarm about a host that does not answer at all.
	unreachable = alarm{cause: `unreachable since`, command: `^picket status +# on host-0\d.*permanently gone, run: picket delete node host-0\d`}
	// doorsUnreachable is the same alarm on that host.
	doorsUnreachable = &alarm{host: `host-0\d`, cause: unreachable.cause, command: unreachable.command}
	notJoined        = alarm{cause: `cannot reach 10\.[\d.]+:9745: .*time.*open .*9745.* and .*9746`, command: checkJoin, untrue: `Upgrade pending|finish-upgrade|has no door`}
	notRunning       = &alarm{unanswered: true, cause: `picketd is not running`, command: `systemctl start picketd`}
)

var faults = []fault{
	// The network
	{
		name: "9745 blocked for UDP", inject: block("udp", 9745), repair: revert,
		want: alarm{cause: `9745.*(UDP|udp)|(UDP|udp).*9745`, command: checkPorts},
	},
	{
		name: "9745 blocked for TCP", inject: block("tcp", 9745), repair: revert,
		want: alarm{cause: `9745`, command: checkPorts},
	},
	{
		name: "9745 blocked", inject: steps(block("udp", 9745), block("tcp", 9745)), repair: revert,
		want: unreachable, local: &alarm{host: `host-0\d`, cause: `9745`, command: checkPorts + `|` + checkJoin},
	},
	{
		name: "never joined", sample: true, layout: layout{off: 1},
		inject: steps(block("udp", 9745), block("tcp", 9745), start), repair: revert,
		want: alarm{cause: `9745`, command: `^picket status +# on host-03`}, local: &notJoined,
	},
	{
		name: "never joined with both ports blocked", layout: layout{off: 1},
		inject: steps(block("udp", 9745), block("tcp", 9745), block("tcp", 9746), start), repair: revert,
		want:           notJoined,
		unknownToDoors: "no packet of the host has ever reached a door",
	},
	{
		name: "9746 blocked inbound", inject: firewall(inbound("tcp", 9746)), repair: revert,
		want: alarm{cause: `9746`, command: checkPorts},
	},
	{
		name: "9746 blocked outbound", inject: firewall(outbound("tcp", 9746)), repair: revert,
		want: alarm{cause: `9746`, command: checkPorts},
	},
	{
		name: "9746 blocked", inject: block("tcp", 9746), repair: revert,
		want: alarm{cause: `9746`, command: checkPorts},
	},
	{
		name:   "9746 blocked while a Secret changes",
		inject: steps(block("tcp", 9746), picket("patch", "secret", "web", "-p", `{"stringData":{"token":"second"}}`)), repair: revert,
		want: alarm{cause: `9746`, command: checkPorts},
	},
	{
		name: "partition", layout: onDoor, inject: isolate, repair: heal,
		want: unreachable, local: doorsUnreachable,
	},
	{
		name: "forwarding refused", inject: firewall("FORWARD -j DROP"), repair: revert,
		prepare: func(f *fleet) { f.Must(f.affected.Run("ip", "route", "add", "default", "dev", "eth0")) },
		want:    alarm{cause: `chain FORWARD .*blocks outgoing pod traffic`, command: describeNode},
	},
	{
		name: "pod outside the host's range", inject: giveRanges, repair: replaceWeb,
		want: alarm{cause: `before this host got its current pod range.*picket delete pod -n default web-`, command: `^picket get pods -A -o wide`},
	},
	{
		name: "pod range overlaps an interface", prepare: steps(giveRanges, replaceWeb), inject: overlapRanges("add"), repair: overlapRanges("del"),
		want: alarm{cause: `pod range .* overlaps 10\.244\.255\.254/16 of interface eth0`, command: describeNode},
	},
	{
		name: "no DNS server", inject: steps(configure("runtime.clusterDNS", []string{"10.87.0.1"}), restart), repair: steps(revert, restart),
		want: alarm{cause: `no DNS server .* runtime\.clusterDNS 10\.87\.0\.1`, command: describeNode},
	},
	{
		name: "listen address missing", inject: steps(configure("metrics.listen", "192.0.2.7:9747"), restart), repair: steps(revert, restart),
		want: alarm{cause: `192\.0\.2\.7`, command: describeNode},
	},
	{
		name: "podAPI.address in use", inject: steps(usePodAPIAddress("10.86.0.1"), configure("podAPI.address", "10.86.0.1"), restart), repair: steps(revert, restart),
		want: alarm{cause: `without a token.*10\.86\.0\.1: choose an unused address`, command: describeNode},
	},
	{
		name: "CNI configuration missing", inject: steps(configure("runtime.cniConf", "/nonexistent/net.d"), restart), repair: steps(revert, restart),
		want: alarm{cause: `runtime\.cniConf.*/nonexistent/net\.d`, command: `^picket get pods -A`},
	},

	// picketd, containerd and the host
	{
		name: "picketd killed", inject: kill, repair: start,
		want: unreachable, local: notRunning,
	},
	{
		name: "picketd stopped", inject: stop, repair: start,
		want: unreachable, local: notRunning,
	},
	{
		name: "picketd frozen", sample: true, inject: signal(syscall.SIGSTOP), repair: signal(syscall.SIGCONT),
		want: unreachable, local: &alarm{unanswered: true, cause: `picketd.*does not respond`, command: `systemctl restart picketd`},
	},
	{
		name: "host crash", inject: crash, repair: start,
		want: alarm{cause: unreachable.cause, command: unreachable.command, untrue: `are not affected`}, hostIsOff: true,
	},
	{
		name: "clean shutdown", sample: true, inject: powerOff, repair: start,
		want: alarm{cause: `shut(ting)? down`, command: `^picket status +# on host-03.*picket delete node host-03|` + describeNode, untrue: `are not affected|keep running|continue to run|Blocked`}, hostIsOff: true,
	},
	{
		name:   "containerd stopped",
		inject: func(f *fleet) { f.Must(f.affected.StopContainerd()) }, repair: func(f *fleet) { f.Must(f.affected.RestartContainerd(f.T.Context())) },
		want: alarm{cause: `containerd|container runtime`, command: `^systemctl status containerd`},
	},
	{
		name:   "containerd hung",
		inject: func(f *fleet) { f.Must(f.affected.HangContainerd(true)) }, repair: func(f *fleet) { f.Must(f.affected.HangContainerd(false)) },
		want: alarm{cause: `containerd|container runtime`, command: `^systemctl status containerd`},
	},
	{
		name: "default runtime missing", inject: missingDefaultRuntime, repair: installDefaultRuntime,
		want: alarm{cause: `use runc.*"gpu".*/gpu-runtime: no such file`, command: `^containerd config dump`},
	},

	// Disks
	{
		name: "data disk full", layout: onDoor.ownDisk("data"), inject: fill("data"), repair: revert,
		want: alarm{cause: `no space left`, command: checkDisk},
	},
	{
		name: "data disk out of inodes", layout: layout{}.ownDisk("data"), inject: useAllInodes("data"), repair: revert,
		want: alarm{cause: `no space left|inodes`, command: `df -i`},
	},
	{
		name: "data disk read-only after an error", sample: true, layout: layout{beforeStart: mountDataDisk},
		inject: abortDataDisk, repair: steps(crash, mountDataDisk, start),
		want: alarm{cause: `read-only file system|input/output error`, command: `dmesg`},
	},
	{
		name: "data disk read-only at the start", layout: layout{}.ownDisk("data"),
		inject: steps(stop, remount("data", unix.MS_RDONLY), startInVain), repair: steps(remount("data", 0), start),
		want: unreachable, local: notRunning,
	},
	{
		name: "data disk hangs", layout: layout{affected: 2, privateMounts: true}, inject: hang("data"), repair: revert,
		want:  alarm{cause: `does not respond: dataDir \(/`, command: `dmesg`, untrue: `MTU`},
		local: &alarm{unanswered: true, cause: `does not respond: dataDir \(/`, command: `dmesg`, untrue: `MTU`},
	},
	{
		name: "data disk frozen during a write", layout: layout{beforeStart: mountDataDisk}, inject: steps(freezeDataDisk, picket("label", "ds/web", "a=b")), repair: revert,
		want:  alarm{cause: `does not respond: dataDir \(/`, command: `dmesg`, untrue: `MTU`},
		local: &alarm{unanswered: true, cause: `does not respond: dataDir \(/`, command: `dmesg`, untrue: `MTU`},
	},
	{
		name: "certificate disk hangs", layout: layout{privateMounts: true}, inject: hang("pki"), repair: revert,
		want: alarm{cause: `does not respond: api.pki \(/`, command: `dmesg`, untrue: `MTU`},
	},
	{
		name: "state file deleted while in use", inject: remove("data/state.db"), repair: followAdvice,
		want: alarm{cause: `state.db was deleted`, command: checkDisk},
	},
	{
		name: "log disk full", layout: layout{}.ownDisk("logs"),
		prepare: app{script: "while sleep 1; do seq 1000; done"}.run, inject: fill("logs"), repair: revert,
		want: alarm{cause: `no space left.*runtime\.podLogs`, command: checkDisk},
	},
	{
		name:   "audit log unwritable",
		layout: onDoor.ownDisk("audit"), prepare: func(f *fleet) { steps(configure("audit.file", f.path("audit/audit.log")), restart)(f) },
		// The file is removed first, because its last block has room for more lines.
		inject: steps(remove("audit/audit.log"), fill("audit"), createColour), repair: revert,
		want: alarm{cause: `audit.*no space left`, command: checkDisk + `|` + describeNode},
	},

	// Configuration and manifest files
	{
		name: "invalid configuration", sample: true, inject: configure("log.level", "loud"), repair: revert,
		want: alarm{cause: `log\.level`, command: describeNode + `|^picketd check`},
	},
	{
		name: "unknown key", inject: configure("cluster.jion", "10.0.0.1:9745"), repair: revert,
		want: alarm{cause: `jion`, command: describeNode + `|^picketd check`},
	},
	{
		name: "key that needs a restart", inject: configure("runtime.containerLogMaxFiles", 3), repair: followAdvice,
		want: alarm{cause: `runtime\.containerLogMaxFiles`, command: `^systemctl restart picketd`},
	},
	{
		name: "restricted label", inject: configure("node.labels", map[string]string{"node-restriction.kubernetes.io/tier": "gold"}), repair: revert,
		want: alarm{cause: `node-restriction\.kubernetes\.io/tier`, command: describeNode + `|^picketd check`},
	},
	{
		name: "name of another fleet", inject: steps(configure("cluster.name", "other"), restart), repair: steps(revert, restart),
		want: alarm{cause: `cluster\.name`, command: describeNode + `|^picketd check|` + journal},
	},
	{
		name: "open manifests directory on a read-only mount", layout: layout{}.ownDisk("manifests.d"),
		inject: openForAll("manifests.d"), repair: remount("manifests.d", 0),
		want: alarm{cause: `every user of this host can read .*manifests.d`, command: `journalctl`},
	},
	{
		name: "invalid manifest file", layout: onDoor, inject: write("manifests.d/bad.yaml", "kind: [DaemonSet\n"), repair: revert,
		want: alarm{cause: `bad\.yaml`, command: describeNode + `|^picketd check`},
	},
	{
		name: "pod ranges exhausted", inject: clusterCIDR("small", "10.244.0.0/23"), repair: steps(clusterCIDR("more", "10.245.0.0/16"), moveWebToRanges),
		want: alarm{cause: `no free range: create another ClusterCIDR`, command: describeNode},
	},
	{
		name: "invalid image archive", inject: write("images/bad.tar", "half a file"), repair: revert,
		want: alarm{cause: `bad\.tar`, command: describeNode},
	},

	// Certificates and keys
	{
		name: "invalid join token", inject: write("join-token", "half a file"), repair: revert,
		want: alarm{cause: `join-token.*not a join token`, command: journal},
	},
	{
		name: "invalid certificate file", inject: write("pki/host.crt", "half a file"), repair: revert,
		want: alarm{cause: `host\.crt`, command: describeNode},
	},
	{
		name: "certificate about to expire", inject: certify(48 * time.Hour), repair: certify(0),
		want: alarm{cause: `host\.crt.*(expires|ends)`, command: describeNode + `|^picket pki host`},
	},
	{
		name: "invalid gossip keys", inject: write("pki/gossip.keys", "half a file"), repair: revert,
		want: alarm{cause: `gossip\.keys`, command: describeNode + `|` + journal},
	},
	{
		name: "delivered keys are damaged", prepare: steps(write("pki/managed", ""), restart),
		inject: picket("create", "secret", "generic", "picket-keys", "-n", "kube-system", "--from-literal=keys.json=half"),
		repair: picket("delete", "secret", "picket-keys", "-n", "kube-system"),
		want:   alarm{cause: `picket-keys.*picket pki deliver`, command: describeNode},
	},
	{
		name: "gossip keys of another fleet", inject: steps(foreignGossipKeys, restart), repair: revert,
		want: unreachable, local: &alarm{cause: `gossip.key`, command: checkJoin + `|` + describeNode},
	},
	{
		name: "state key unreadable", inject: steps(write("state.key", "half a file"), restart), repair: steps(revert, restart),
		want: alarm{cause: `state\.key`, command: describeNode},
	},
	{
		// With a second door the Secrets would come back by themselves. So the witness is a plain host.
		name: "state key lost", layout: layout{doors: 1, affected: 1, witness: 2},
		prepare: picket("create", "secret", "generic", "unused", "--from-literal=a=b"),
		inject:  steps(stop, remove("state.key"), start), repair: steps(revert, restart),
		want: alarm{cause: `unused.*state\.key`, command: describeNode},
	},

	// Membership and writes
	{
		name: "duplicate host name", layout: layout{hosts: 4, off: 1, affected: 3}, inject: takeName, repair: revert,
		want: alarm{cause: `two hosts are named host-03`, command: describeNode},
	},
	{
		name: "deleted host", inject: picket("delete", "node", "host-03"), repair: followAdvice,
		want:           alarm{cause: `deleted`, command: `^picket admit host-03`},
		unknownToDoors: "an administrator has removed the host from the fleet, and doors refuse its certificate",
	},
	{
		// Without the partition the fleet repairs this by itself: see the setup "seeds replaced".
		name: "seeds back without state", layout: layout{hosts: 4, doors: 3, affected: 1, witness: 3},
		inject: steps(cutOffSeeds, emptySeeds((*lab.Host).Kill)), repair: heal,
		want: unreachable, local: &alarm{cause: `web`, command: describeNode},
	},
	{
		name: "lost write", layout: onDoor, prepare: createColour,
		inject: writeOnBothSides, repair: runPrintedPatch,
		want: alarm{host: `host-0[12]`, cause: `\.data\.colour.*picket patch configmap colour`, command: `^picket get events`},
	},

	// Services
	{
		name: "no Service proxy", prepare: createServiceRange,
		inject: createService("Local"), repair: picket("delete", "service", "web"),
		want: alarm{host: `host-0\d`, cause: `no Service proxy runs here: run kube-proxy`, command: `^picket get pods -A`},
	},
	{
		name: "Service without pod ranges", prepare: createServiceRange,
		inject: createService("Cluster"), repair: picket("delete", "service", "web"),
		want: alarm{host: `host-0\d`, cause: `through Service default/web, because this host has no pod range`, command: `^picket get endpoints -A`},
	},
	{
		name: "cluster IP requested twice", layout: onDoor, prepare: createServiceRange,
		inject: requestAddressOnBothSides, repair: picket("delete", "service", "a", "b"),
		want: alarm{host: `host-0[12]`, cause: `Service default/[ab] has .*also requested 10\.96\.0\.10`, command: `^picket get services`},
	},

	// Pods
	{
		name: "missing image", inject: app{image: "bussybox"}.apply, repair: followAdvice,
		want: alarm{host: `default/app`, cause: `bussybox was not found`, command: `^picket set image ds/app app=`, untrue: `rollout undo`},
	},
	{
		name: "missing Secret", inject: app{container: "envFrom: [{secretRef: {name: login}}]"}.apply,
		repair: followAdvice,
		want:   alarm{cause: `(?i)secret.*login.*not found`, command: `^picket create secret generic login `},
	},
	{
		name: "missing ConfigMap", inject: app{container: "envFrom: [{configMapRef: {name: settings}}]"}.apply,
		repair: followAdvice,
		want:   alarm{cause: `(?i)configmap.*settings.*not found`, command: `^picket create configmap settings `},
	},
	{
		name: "missing hostPath", inject: app{volume: "hostPath: {path: $DIR/spool, type: Directory}"}.apply,
		repair: func(f *fleet) { f.Must(os.Mkdir(f.path("spool"), 0o755)) },
		want:   alarm{cause: `/spool`, command: describePod},
	},
	{
		name:    "host port taken by a pod",
		prepare: barePod(`command: [sleep, 1d], ports: [{containerPort: 80, hostPort: 8080}]`, "Running"),
		inject:  app{container: "ports: [{containerPort: 80, hostPort: 8080}]"}.apply, repair: picket("delete", "pod", "bare"),
		want: alarm{cause: `8080.*bare|bare.*8080`, command: `^picket describe`},
	},
	{
		name:   "host port taken by a program",
		inject: steps(listen(8080), app{pod: "hostNetwork: true", script: "httpd -f -p 8080"}.apply), repair: steps(revert, restartApp),
		want: alarm{cause: `Address already in use`, command: previousLog},
	},
	{
		name: "crash at once", sample: true,
		prepare: app{script: untilBroken + "echo no database; exit 3"}.run, inject: breakApp, repair: steps(revert, restartApp),
		want: alarm{cause: `code 3.*no database`, command: previousLog},
	},
	{
		name:    "update rolled back",
		prepare: steps(app{}.run, picket("annotate", "ds/app", "picket.io/on-failure=Rollback", "picket.io/progress-deadline=10")),
		inject:  steps(app{script: "exit 3"}.apply, picket("wait", "ds/app", "--for=condition=Stalled", "--timeout=2m")),
		repair:  followAdvice,
		want:    alarm{host: `default/app`, cause: `revision 2 failed and was rolled back.*exited with code 3`, command: `^picket rollout accept ds/app`},
	},
	{
		name:    "update at risk",
		prepare: steps(app{}.run, picket("annotate", "ds/app", "picket.io/on-failure=Rollback")),
		inject:  app{script: "exit 3", container: neverReady}.apply,
		repair:  app{}.apply,
		want:    alarm{host: `default/app`, cause: `code 3`, command: `^picket logs app-`, note: `exit code 3.*fails at 2.*rolls back to revision 1`},
	},
	{
		name:    "failed update applied again while the window is closed",
		prepare: steps(app{}.run, picket("annotate", "ds/app", "picket.io/on-failure=Rollback", "picket.io/progress-deadline=10")),
		inject: steps(app{script: "exit 3"}.apply, picket("wait", "ds/app", "--for=condition=Stalled", "--timeout=2m"),
			picket("wait", "ds/app", "--for=condition=Available", "--timeout=2m"), closeWindow, app{script: "exit 3"}.apply),
		repair: app{}.apply,
		want:   alarm{host: `default/app`, cause: `revision 2 failed on host-0\d.*code 3.*applied again`, command: `^picket why ds/app`},
	},
	{
		name: "change of a ConfigMap undone", layout: onDoor,
		prepare: steps(createColour, app{container: "envFrom: [{configMapRef: {name: colour}}]"}.run,
			picket("annotate", "ds/app", "picket.io/restart-on-config=true")),
		inject: steps(func(f *fleet) { f.setColour(f.Hosts[0], "blue") }, picket("rollout", "status", "ds/app"), picket("rollout", "undo", "ds/app")),
		repair: followAdvice,
		want:   alarm{host: `default/app`, cause: `earlier contents of ConfigMap colour`, command: `^picket rollout restart ds/app`},
	},
	{
		name:    "crash every 12 s",
		prepare: app{script: "while sleep 12; do [ -e /flags/broken ] && echo no database && exit 3; done"}.run, inject: breakApp, repair: revert,
		want: alarm{cause: `code 3.*no database`, command: previousLog},
	},
	{
		name:    "out of memory",
		prepare: app{script: untilBroken + "exec dd if=/dev/zero of=/dev/null bs=64M", container: "resources: {limits: {memory: 32Mi}}"}.run,
		inject:  breakApp, repair: steps(revert, restartApp),
		want: alarm{cause: `OOMKilled|out of memory`, command: previousLog + `|` + describePod},
	},
	{
		name:    "failing readiness probe",
		prepare: app{container: "readinessProbe: " + probe}.run, inject: breakApp, repair: revert,
		want: alarm{cause: `(?i)readiness probe`, command: describePod},
	},
	{
		name:    "failing liveness probe",
		prepare: app{container: "livenessProbe: " + probe}.run, inject: breakApp, repair: steps(revert, restartApp),
		want: alarm{cause: `(?i)liveness probe`, command: previousLog + `|` + describePod},
	},
	{
		name:   "failing init container",
		inject: app{pod: `initContainers: [{name: migrate, image: busybox, command: [sh, -c, "echo no schema; exit 4"]}]`}.apply, repair: app{}.apply,
		want: alarm{cause: `migrate.*code 4.*no schema`, command: `^picket logs app-\w+ .*-c migrate`},
	},
	{
		name:    "API requests refused",
		prepare: steps(installClient, app{script: untilBroken + listPods}.run), inject: breakApp, repair: grantView,
		want: alarm{cause: `list pods: grant the ServiceAccount default the rule`, command: `^picket logs ds/app`},
	},
}

// probe fails while the app is broken.
const probe = `{exec: {command: [test, "!", -e, /flags/broken]}, periodSeconds: 2, timeoutSeconds: 10}`
