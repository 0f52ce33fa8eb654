//go:build realhost

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/lab/labtest"
)

// jobFleet runs Jobs on host-01, a door, and host-02, a plain host. Each start of a Job's command is recorded in a file of dir.
type jobFleet struct {
	*realFleet
	door, plain *lab.Host
	dir         string
}

// expectJobs tests Jobs with an unmodified kubectl, and picket each.
func (f *realFleet) expectJobs(door, plain *lab.Host) {
	labtest.Kubectl(f.T) // builds it before any timeout runs
	j := jobFleet{f, door, plain, f.T.TempDir()}
	began := time.Now()
	j.expectOneRunOnEachHost()
	j.expectHalt()
	j.expectNoSecondRunAfterCrashes()
	j.kubectl("", "delete", "jobs", "--all")
	j.expectEach()
	j.expectInterruptedEach()
	j.expectEachBesideCutHost()
	f.T.Logf("the Jobs took %s", time.Since(began).Round(100*time.Millisecond))
}

func (j jobFleet) kubectl(stdin string, args ...string) string {
	j.T.Helper()
	cmd := exec.CommandContext(j.T.Context(), labtest.Kubectl(j.T), args...)
	cmd.Stdin, cmd.Env = strings.NewReader(stdin), []string{"KUBECONFIG=" + j.door.Kubeconfig, "HOME=" + j.dir}
	out, err := cmd.CombinedOutput()
	if err != nil {
		j.T.Fatalf("kubectl %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

func (j jobFleet) apply(name string, parallelism int, script string) {
	j.T.Helper()
	j.kubectl(fmt.Sprintf(`apiVersion: batch/v1
kind: Job
metadata: {name: %[1]s, annotations: {picket.io/run-on: EveryHost}}
spec:
  parallelism: %[2]d
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
      - name: main
        image: busybox
        command: [sh, -c, "echo $NODE >>/shared/%[1]s; %[3]s"]
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        volumeMounts: [{name: shared, mountPath: /shared}]
      volumes: [{name: shared, hostPath: {path: %[4]s}}]
`, name, parallelism, script, j.dir), "apply", "-f", "-")
}

// starts returns the hosts that have started a Job's command, sorted, and once for each start.
func (j jobFleet) starts(name string) string {
	text, _ := os.ReadFile(filepath.Join(j.dir, name))
	return strings.Join(slices.Sorted(strings.FieldsSeq(string(text))), " ")
}

func (j jobFleet) expect(what, got, pattern string) {
	j.T.Helper()
	if !regexp.MustCompile(pattern).MatchString(got) {
		j.T.Errorf("%s does not match %q:\n%s", what, pattern, got)
	}
}

func (j jobFleet) expectOneRunOnEachHost() {
	j.apply("once", 1, "echo hello from $NODE")
	j.kubectl("", "wait", "--for=condition=complete", "job/once", "--timeout=60s")
	j.expect("starts", j.starts("once"), `^host-01 host-02$`)
	j.expect("get", j.kubectl("", "get", "jobs"), `(?m)^once +Complete +2/2 `)
	j.expect("describe", j.kubectl("", "describe", "job/once"), `Pods Statuses: +0 Active.* / 2 Succeeded / 0 Failed`)
	j.expect("logs", j.kubectl("", "logs", "job/once"), `hello from host-0[12]\n$`)
	j.expect("logs of all pods", j.kubectl("", "logs", "-l", "batch.kubernetes.io/job-name=once"), `hello from host-02\n`)
}

func (j jobFleet) expectHalt() {
	j.apply("fails", 1, "exit 3")
	j.kubectl("", "wait", "--for=condition=failed", "job/fails", "--timeout=60s")
	j.expect("hosts", j.hostStates("fails"), `^Failed Missed$`)
}

func (j jobFleet) hostStates(name string) string {
	return j.Run(j.door, "", "why", "job/"+name, "-o", "jsonpath={.hosts[*].state}")
}

// The door's container survives the death of its agent. The plain host loses power.
func (j jobFleet) expectNoSecondRunAfterCrashes() {
	j.apply("crash", 2, "until [ -e /shared/continue ]; do sleep 0.1; done")
	j.Until("both hosts run the Job", func() bool { return j.starts("crash") == "host-01 host-02" })
	j.Must(j.door.Kill())
	j.Must(j.plain.Crash())
	j.Must(j.door.Start(j.T.Context()))
	j.Must(j.plain.Start(j.T.Context()))
	j.Must(os.WriteFile(filepath.Join(j.dir, "continue"), nil, 0o644))
	j.kubectl("", "wait", "--for=condition=failed", "job/crash", "--timeout=60s")
	j.Until("the door succeeds, and the plain host is interrupted", func() bool { return j.hostStates("crash") == "Succeeded Interrupted" })
	j.Until("both hosts are Ready", func() bool { return j.ready(j.Hosts, 2) })
	for name, want := range map[string]string{"once": "host-01 host-02", "fails": "host-01", "crash": "host-01 host-02"} {
		j.expect("starts of "+name, j.starts(name), "^"+want+"$")
	}
}

func (j jobFleet) each(code int, args ...string) string {
	j.T.Helper()
	cmd := j.door.Picket(j.T.Context(), append([]string{"each", "--timeout=2m"}, args...)...)
	out, _ := cmd.CombinedOutput()
	if got := cmd.ProcessState.ExitCode(); got != code {
		j.T.Errorf("picket each %s exits with %d:\n%s", strings.Join(args, " "), got, out)
	}
	return string(out)
}

func (j jobFleet) expectEach() {
	kernel := regexp.QuoteMeta(readFile(j.T, "/proc/sys/kernel/osrelease"))
	j.Run(j.door, "", "taint", "node", j.plain.Name, "dedicated=db:NoExecute")
	j.expect("each", j.each(0, "-l", "kubernetes.io/os=linux", "--", "uname", "-r"), `^host-01, host-02: exit code 0\n    `+kernel+`\nSucceeded on 2 of 2 hosts\.\n$`)
	j.Run(j.door, "", "taint", "node", j.plain.Name, "dedicated-")
	j.expect("the audit log", j.door.Log(), `msg=audit .*user=unix-socket .*verb=create resource=jobs .*hosts="kubernetes.io/os=linux" .*command="uname -r" code=201`)

	// The command has the host's files and network, and its arguments arrive unchanged.
	script := `echo "$0" ` + j.dir + `/cont*; case "$(</proc/net/fib_trie cat)" in *` + j.door.Address.String() + `*) exit 0;; esac; exit 7`
	output := regexp.QuoteMeta("    $(PATH)$$ " + j.dir + "/continue\n\n")
	j.expect("each with a failure", j.each(1, "--all", "--parallel=1", "--", "sh", "-c", script, "$(PATH)$$"),
		`^host-01: exit code 0\n`+output+`host-02: exit code 7\n`+output+`Succeeded on 1 of 2 hosts, 1 failed\.\n$`)

	j.expect("each with a long output", j.each(1, j.plain.Name, "--limit-bytes=20", "--", "seq", "1500000"), `The beginning of the output is missing`)
	j.expect("the OOM score of each", j.each(0, j.plain.Name, "--", "sh", "-c", "test $(cat /proc/self/oom_score_adj) -lt 900"), `exit code 0`)
	j.expect("each with an image", j.each(0, j.plain.Name, "--image=busybox", "-o", "jsonpath={.hosts[*]['node','output']}", "--", "sh", "-c", "echo /host"+j.dir+"/cont*"),
		`^host-02 /host`+regexp.QuoteMeta(j.dir)+`/continue\n$`)
	j.expect("Jobs", j.Run(j.door, "", "get", "jobs", "-o", "name"), `^$`)
}

// The command's container has copies of all mounts below /host, which must not keep another pod from being removed.
func (j jobFleet) expectInterruptedEach() {
	j.Run(j.door, fleetWeb, "apply", "-f", "-")
	j.Until("a daemon runs", func() bool { return runsOn(j.pods(j.door), j.plain.Name) })
	cmd := j.door.Picket(j.T.Context(), "each", j.plain.Name, "--image=busybox", "--", "sh", "-c", "echo host-02 >>/host"+j.dir+"/sleeps; exec sleep 600")
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	j.Must(cmd.Start())
	j.Until("the command runs", func() bool { return j.starts("sleeps") != "" })
	j.Until("only the daemon and the command have records", func() bool { return j.podRecords(j.plain) == 2 })
	j.Run(j.door, "", "delete", "daemonset/web")
	j.Until("the daemon's files are removed", func() bool { return j.podRecords(j.plain) == 1 })
	j.Must(cmd.Process.Signal(os.Interrupt))
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 1 {
		j.T.Errorf("after Ctrl-C: %v", err)
	}
	j.expect("each after Ctrl-C", out.String(), `error: picket each was interrupted`)
	j.Until("the command has stopped", func() bool { return j.podRecords(j.plain) == 0 })
	j.expect("Jobs after Ctrl-C", j.Run(j.door, "", "get", "jobs", "-o", "name"), `^$`)
}

func (j jobFleet) expectEachBesideCutHost() {
	j.Must(j.Isolate(j.plain))
	j.Until("the door notices the cut", func() bool { return strings.Contains(j.Run(j.door, "", "get", "nodes"), "NotReady") })
	j.expect("each beside a cut host", j.each(1, "--all", "--", "echo", "hello"),
		`^host-01: exit code 0\n    hello\n\nhost-02: missed: .*unreachable.*\n\nSucceeded on 1 of 2 hosts, 1 missed\.\n$`)
	j.Must(j.Heal())
}

// podRecords counts the pods of a host. A record is removed after its pod's containers, mounts and files.
func (f *realFleet) podRecords(h *lab.Host) int {
	count := 0
	for _, pattern := range []string{"*.json", "*.job"} { // of DaemonSets, and of Jobs
		records, err := filepath.Glob(filepath.Join(h.DataDir(), "pods", pattern))
		f.Must(err)
		count += len(records)
	}
	return count
}

// BenchmarkEach compares the whole run of picket each on ten hosts with the time from the POST of a DaemonSet to the first instruction of
// its ten pods. Medians.
func BenchmarkEach(b *testing.B) {
	f, dir := newProbeFleetWith(b, 10, 0, lab.Options{NoDoor: func(i int) bool { return i > 2 }})
	door := f.Hosts[0]
	sets := f.clientset(door).AppsV1().DaemonSets("default")
	settle := func() {
		f.Until("nothing runs", func() bool {
			return !slices.ContainsFunc(f.Hosts, func(h *lab.Host) bool { return f.podRecords(h) > 0 })
		})
		time.Sleep(time.Second) // containerd collects its garbage
	}
	startPods := func(n int) time.Duration {
		defer settle()
		name, began := fmt.Sprintf("probe-%d", n), time.Now()
		_, err := sets.Create(b.Context(), decodeDaemonSet(b, probeSet(name, dir)), metav1.CreateOptions{})
		f.Must(err)
		var took time.Duration
		for _, h := range f.Hosts {
			started, err := runtimetest.AwaitProbe(b.Context(), filepath.Join(dir, name+"-"+h.Name), 1)
			f.Must(err)
			took = max(took, started.Sub(began))
		}
		f.Must(sets.Delete(b.Context(), name, metav1.DeleteOptions{}))
		return took
	}
	each := func() time.Duration {
		defer settle()
		began := time.Now()
		f.Run(door, "", "each", "--all", "--", "uname", "-r")
		return time.Since(began)
	}
	startPods(0) // pulls the image
	var pods, runs []time.Duration
	for b.Loop() {
		pods, runs = append(pods, startPods(len(pods)+1)), append(runs, each())
	}
	b.Logf("pods: %v\neach: %v", pods, runs)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(runtimetest.Median(pods).Milliseconds()), "pods-ms")
	b.ReportMetric(float64(runtimetest.Median(runs).Milliseconds()), "each-ms")
	b.ReportMetric(float64(runtimetest.Median(runs))/float64(runtimetest.Median(pods)), "ratio")
}
