//go:build realhost

package e2e

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// shippedDaemon exits if its image or its configuration is bad. It appends its pid to a file in DIR that has the name of its host.
// Without its probe, a bad container could count as ready for the whole soak on a busy machine.
const shippedDaemon = `apiVersion: v1
kind: ConfigMap
metadata: {name: NAME}
data: {conf: CONF}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: NAME
  annotations:
    picket.io/waves: kubernetes.io/hostname=host-03
    picket.io/wave-soak: 1s
    picket.io/restart-on-config: "true"
    picket.io/on-failure: Rollback
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      hostNetwork: true
      hostPID: true
      containers:
      - name: main
        image: ship:TAG
        command: [sh, -c, 'echo $$$$ >>/out/$NODE; grep bad /version /conf/conf >>/out/failures && exit 1; : >/started; exec sleep 1d']
        startupProbe: {exec: {command: [test, -e, /started]}, periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 180}
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        volumeMounts: [{name: conf, mountPath: /conf}, {name: out, mountPath: /out}]
      volumes: [{name: conf, configMap: {name: NAME}}, {name: out, hostPath: {path: DIR}}]
`

// shippedJob fails on the last host if CONF is bad.
const shippedJob = `apiVersion: batch/v1
kind: Job
metadata: {name: NAME, annotations: {picket.io/run-on: EveryHost}}
spec:
  template:
    spec:
      hostNetwork: true
      restartPolicy: Never
      containers:
      - name: main
        image: ship:TAG
        command: [sh, -c, 'test CONF-$NODE != bad-host-03']
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
`

const (
	// shipTimeout limits each step on a busy machine.
	shipTimeout = 3 * time.Minute
	// clientGrace is how long a client gets to mistake a finished rollback or a failed Job for a success. Helm 3 polls every 2 seconds.
	clientGrace = 5 * time.Second
)

// shipment is one version of a workload: the tag of its image, and its configuration.
type shipment struct{ tag, conf string }

var goodShipment = shipment{"good", "good"}

// With each client, a bad image or ConfigMap stops at the canary, is undone, and is reported as a failure. Its correction succeeds.
func TestRealBadChange(t *testing.T) {
	f := newRealFleet(t, 3, 0, lab.Options{})
	labtest.Kubectl(f.T) // builds it before any timeout runs
	for _, tag := range []string{"good", "bad", "corrected"} {
		f.pushVersion("ship:"+tag, "")
	}
	cases := map[string]func(*shipper){}
	for what, v := range map[string]struct{ bad, corrected shipment }{
		"image":  {shipment{"bad", "good"}, shipment{"corrected", "good"}},
		"config": {shipment{"good", "bad"}, shipment{"good", "corrected"}},
	} {
		for _, client := range []string{"helm3", "helm4", "kubectl", "file"} {
			cases[client+"-"+what] = func(s *shipper) { s.expectUpdate(goodShipment); s.expectRollback(v.bad); s.expectUpdate(v.corrected) }
			if strings.HasPrefix(client, "helm") {
				cases[client+"-"+what+"-rollback"] = func(s *shipper) { s.expectUpdate(goodShipment); s.expectRollback(v.bad); s.expectHelmRollback() }
			}
		}
	}
	cases["kubectl-annotation"] = (*shipper).expectFirstProtectedRollback
	for _, client := range []string{"helm3", "helm4"} {
		f.Must(exec.Command("../../scripts/tool", client, "version").Run()) // builds it if it is missing
		cases[client+"-job"] = (*shipper).expectJobResults
	}
	var running sync.WaitGroup // t.Parallel would run only one case for each processor
	for name, test := range cases {
		client, _, _ := strings.Cut(name, "-")
		dir := t.TempDir()
		running.Go(func() {
			t.Run(name, func(t *testing.T) {
				test(&shipper{realFleet: &realFleet{f.For(t)}, client: client, name: name, dir: dir})
			})
		})
	}
	running.Wait()
}

// shipper deploys one workload with one client, through the first host.
type shipper struct {
	*realFleet
	client, name, dir string
	manifest          string      // of expectUpdate and expectRollback; "" is shippedDaemon
	spared            []*lab.Host // the hosts that are no canaries; nil is all but the last
}

func (s *shipper) expectUpdate(v shipment) {
	s.T.Helper()
	s.expectSuccess(s.deploy(cmp.Or(s.manifest, shippedDaemon), v))
	s.await(fmt.Sprint("all hosts run ", v), func() bool { return s.allRun(v) })
	s.waitWith("rollout", "status", "ds/"+s.name) // Helm 3 does not wait for the last pod
}

func (s *shipper) expectRollback(bad shipment) {
	s.T.Helper()
	spared := s.spared
	if spared == nil {
		spared = s.Hosts[:2]
	}
	before := s.observe(spared...)
	checkSpared := func() {
		if now := s.observe(spared...); !slices.Equal(now, before) {
			s.fail(fmt.Sprintf("the hosts that are not canaries have changed from %q to %q", before, now))
		}
	}
	s.expectFailure(s.deploy(cmp.Or(s.manifest, shippedDaemon), bad), func() { s.awaitRollback(checkSpared) })
	checkSpared()
	if out, err := s.Try(s.Hosts[0], "", "rollout", "status", "ds/"+s.name); err == nil || !strings.Contains(err.Error(), "rolled back") {
		s.T.Errorf("after the rollback, rollout status returns %v: %s", err, out)
	}
}

// awaitRollback waits until the canary has failed, and all hosts run goodShipment. It calls checkSpared meanwhile.
func (s *shipper) awaitRollback(checkSpared func()) {
	s.T.Helper()
	s.await("the canary fails", func() bool {
		checkSpared()
		failures, _ := os.ReadFile(filepath.Join(s.dir, "failures"))
		return len(failures) > 0
	})
	// A short deadline in the manifest would also fail good updates on a busy machine.
	s.Run(s.Hosts[0], "", "annotate", "ds/"+s.name, "picket.io/progress-deadline=5")
	s.await("the canary returns", func() bool { checkSpared(); return s.allRun(goodShipment) })
	s.Run(s.Hosts[0], "", "annotate", "ds/"+s.name, "picket.io/progress-deadline-")
	s.waitWith("wait", "ds/"+s.name, "--for=jsonpath={.status.numberAvailable}=3")
}

// expectFirstProtectedRollback adds picket.io/restart-on-config in the apply that breaks the ConfigMap. All pods may see the bad file until
// the DaemonSet is written, but only the canary restarts, and all return to the good file.
func (s *shipper) expectFirstProtectedRollback() {
	s.expectSuccess(s.deploy(strings.Replace(shippedDaemon, `    picket.io/restart-on-config: "true"`+"\n", "", 1), goodShipment))
	s.await("all hosts run the first version", func() bool { return s.allRun(goodShipment) })
	spared := s.observe(s.Hosts[:2]...)
	s.expectFailure(s.deploy(shippedDaemon, shipment{"good", "bad"}), func() { s.awaitRollback(func() {}) })
	if now := s.observe(s.Hosts[:2]...); !slices.Equal(now, spared) {
		s.fail(fmt.Sprintf("the hosts that are not canaries have changed from %q to %q", spared, now))
	}
}

// expectHelmRollback returns to the release that the hosts already run.
func (s *shipper) expectHelmRollback() {
	s.T.Helper()
	before := s.observe(s.Hosts...)
	s.expectSuccess(s.helm("rollback", s.name, "1", "--wait"))
	s.waitWith("rollout", "status", "ds/"+s.name)
	if now := s.observe(s.Hosts...); !slices.Equal(now, before) {
		s.T.Errorf("helm rollback has changed the hosts from %q to %q", before, now)
	}
}

func (s *shipper) expectJobResults() {
	for range 2 { // the upgrade finds the finished Job
		s.expectSuccess(s.deploy(shippedJob, goodShipment))
		if n := s.get("job", "{.status.succeeded}"); n != "3" {
			s.T.Fatalf("Helm reports success after %q hosts", n)
		}
	}
	s.name += "-bad"
	s.expectFailure(s.deploy(shippedJob, shipment{"good", "bad"}), func() {
		s.waitWith("wait", "job/"+s.name, "--for=create")
		s.waitWith("wait", "job/"+s.name, "--for=condition=failed")
	})
}

// deploy passes a manifest to the client, and returns the command that reports the result.
func (s *shipper) deploy(manifest string, v shipment) *exec.Cmd {
	manifest = strings.NewReplacer("NAME", s.name, "DIR", s.dir, "TAG", v.tag, "CONF", v.conf).Replace(manifest)
	door, chart := s.Hosts[0], filepath.Join(s.dir, "chart")
	path := filepath.Join(chart, "templates", "all.yaml")
	s.Must(os.MkdirAll(filepath.Dir(path), 0o700))
	s.Must(os.WriteFile(path, []byte(manifest), 0o600))
	switch s.client {
	case "file":
		before := s.get("ds", "{.metadata.generation}")
		s.Must(os.WriteFile(filepath.Join(door.ManifestsDir(), s.name+".yaml"), []byte(manifest), 0o600))
		s.await("the file is applied", func() bool { return s.get("ds", "{.metadata.generation}") != before })
		return door.Picket(s.stepContext(), "rollout", "status", "ds/"+s.name)
	case "kubectl":
		kubectl := labtest.Kubectl(s.T)
		s.expectSuccess(s.command(kubectl, "apply", "-f", path))
		return s.command(kubectl, "rollout", "status", "ds/"+s.name)
	}
	s.Must(os.WriteFile(filepath.Join(chart, "Chart.yaml"), []byte("{apiVersion: v2, name: ship, version: 1.0.0}"), 0o600))
	return s.helm("upgrade", "--install", s.name, chart, "--wait", "--wait-for-jobs")
}

func (s *shipper) helm(args ...string) *exec.Cmd {
	return s.command("../../scripts/tool", append([]string{s.client}, args...)...)
}

func (s *shipper) command(program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.stepContext(), program, args...)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+s.Hosts[0].Kubeconfig, "KUBECACHEDIR="+s.dir,
		"HELM_CACHE_HOME="+s.dir, "HELM_CONFIG_HOME="+s.dir, "HELM_DATA_HOME="+s.dir)
	return cmd
}

func (s *shipper) stepContext() context.Context {
	ctx, cancel := context.WithTimeout(s.T.Context(), shipTimeout)
	s.T.Cleanup(cancel)
	return ctx
}

// waitWith runs a command of picket that waits.
func (s *shipper) waitWith(args ...string) {
	s.T.Helper()
	s.expectSuccess(s.Hosts[0].Picket(s.stepContext(), append(args, "--timeout="+shipTimeout.String())...))
}

func (s *shipper) get(kind, path string) string {
	return s.Run(s.Hosts[0], "", "get", kind, s.name, "--ignore-not-found", "-o", "jsonpath="+path)
}

func (s *shipper) expectSuccess(cmd *exec.Cmd) {
	s.T.Helper()
	if out, err := cmd.CombinedOutput(); err != nil {
		s.fail(fmt.Sprintf("%s: %v\n%s", cmd, err, out))
	}
}

// expectFailure runs a client during awaitEnd. Some clients fail only at their timeout. A signal stands in for that, because a fixed timeout
// could expire before the end, where the client must not report success.
func (s *shipper) expectFailure(cmd *exec.Cmd, awaitEnd func()) {
	s.T.Helper()
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	s.Must(cmd.Start())
	awaitEnd()
	defer time.AfterFunc(clientGrace, func() { cmd.Process.Signal(syscall.SIGTERM) }).Stop()
	err := cmd.Wait()
	if err == nil {
		s.fail(fmt.Sprintf("%s reports success:\n%s", cmd, &out))
	}
	s.T.Logf("%v: %s", err, labtest.Tail(out.String(), 1))
}

func (s *shipper) await(what string, ok func() bool) {
	s.T.Helper()
	for began := time.Now(); !ok(); time.Sleep(100 * time.Millisecond) {
		if time.Since(began) > shipTimeout {
			s.fail("timed out waiting until " + what)
		}
	}
}

func (s *shipper) fail(message string) {
	s.T.Helper()
	for _, h := range s.Hosts {
		for line := range strings.Lines(h.Log()) {
			if slices.Contains(strings.Fields(line), "daemonset=default/"+s.name) {
				s.T.Log(strings.TrimSpace(line))
			}
		}
	}
	why, _ := s.Try(s.Hosts[0], "", "why", "ds/"+s.name)
	s.T.Fatalf("%s\nthe hosts run %q\n%s", message, s.observe(s.Hosts...), why)
}

// shippedProcess has the pids of all containers that a host has started, and the files of the last; these are empty if it has exited.
type shippedProcess struct {
	pids  string
	files shipment
}

// observe reads the containers' files from the kernel, without picket.
func (s *shipper) observe(hosts ...*lab.Host) (list []shippedProcess) {
	read := func(path ...string) string {
		text, _ := os.ReadFile(filepath.Join(path...))
		return string(text)
	}
	for _, h := range hosts {
		pids := read(s.dir, h.Name)
		root := filepath.Join("/proc", labtest.Tail(pids, 1), "root")
		list = append(list, shippedProcess{pids, shipment{strings.TrimPrefix(read(root, "version"), "ship:"), read(root, "conf/conf")}})
	}
	return list
}

func (s *shipper) allRun(v shipment) bool {
	return !slices.ContainsFunc(s.observe(s.Hosts...), func(p shippedProcess) bool { return p.files != v })
}
