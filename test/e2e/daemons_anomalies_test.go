//go:build realhost

package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/reasons"
	apiroute "github.com/picketd/picket/internal/protocol/route"
	"github.com/picketd/picket/internal/testkit/sandbox"
	"github.com/picketd/picket/runtime/runtimetest"
	"github.com/picketd/picket/scripts/lab"
)

const (
	defaultSoak = 2 * time.Minute
	// The cases start caseSpacing apart, and at most maxDeploying pods start on the canaries at once. More would overload a small machine.
	caseSpacing  = 2500 * time.Millisecond
	maxDeploying = 5
	// stepTimeout limits a step that takes seconds on an idle machine.
	stepTimeout = 5 * time.Minute
)

// comparedManifest takes a name, a version, a daemon, a command and a directory. The door runs a pod too, which only sleeps, and shows
// that the change has passed.
const comparedManifest = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata:
      labels: {app: %[1]s, version: %[2]s}
      annotations:
        picket.io/overrides: |
          - nodes: kubernetes.io/hostname=host-01
            spec: {terminationGracePeriodSeconds: 0, containers: [{name: daemon, image: busybox, command: [sleep, 1d]}]}
    spec:
      hostNetwork: true
      dnsPolicy: None
      dnsConfig: {nameservers: [127.0.0.1]}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 5
      containers:
      - name: daemon
        image: %[3]s:1
        imagePullPolicy: IfNotPresent
        command: %[4]s
        env: [{name: VERSION, value: %[2]s}]
        volumeMounts: [{name: dir, mountPath: %[5]s}]
      volumes: [{name: dir, hostPath: {path: %[5]s}}]
`

// neighborManifest takes a directory. The pod of a host crashes while that directory has a file with the host's name.
const neighborManifest = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: neighbor, annotations: {picket.io/protect: "false"}}
spec:
  selector: {matchLabels: {app: neighbor}}
  template:
    metadata: {labels: {app: neighbor}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 0
      containers:
      - name: neighbor
        image: busybox
        command: [sh, -c, "until [ -e /dir/$HOST ]; do sleep 3; done; exit 1"]
        env: [{name: HOST, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        volumeMounts: [{name: dir, mountPath: /dir}]
      volumes: [{name: dir, hostPath: {path: %s}}]
`

// anomalyCase is one change of one daemon, with its outcome.
type anomalyCase struct {
	daemon *comparedDaemon
	change string
	bad    bool
	number int

	wasHeld, staysHeld bool // at any time, and one soak time after the soak
}

func (c *anomalyCase) String() string { return c.daemon.name + "/" + c.change }

func (c *anomalyCase) isAmong(changes string) bool {
	return slices.Contains(strings.Fields(changes), c.change)
}

// fleetName names the case's fleet. A neighbor that fails would hold all other cases on its host.
func (c *anomalyCase) fleetName() string {
	if c.change == "failing-neighbor" {
		return c.String()
	}
	return c.daemon.name
}

// anomalyCases returns all cases, the longest first. The others are shuffled, to spread the starts of expensive daemons.
func anomalyCases() (cases []*anomalyCase) {
	for _, d := range comparedDaemons {
		bad := strings.Fields(d.bad)
		for i, change := range slices.Concat(bad, strings.Fields(d.good)) {
			cases = append(cases, &anomalyCase{daemon: d, change: change, bad: i < len(bad), number: len(cases)})
		}
	}
	rand.New(rand.NewPCG(1, 0)).Shuffle(len(cases), func(i, j int) { cases[i], cases[j] = cases[j], cases[i] })
	length := func(c *anomalyCase) int {
		return slices.Index([]string{"idle-canary", "long-outage", "reverted-flood", "slowed-to-5m", "every-5m"}, c.change)
	}
	slices.SortStableFunc(cases, func(a, b *anomalyCase) int { return length(b) - length(a) })
	return cases
}

// Real daemons get bad and good changes that do not crash them. The canary holds half of the bad changes, and hardly any good
// change except the known false alarms.
// PICKET_CHANGES is a regular expression that selects cases, such as rsyslog/wrong-port. The shares are then not checked.
func TestRealDaemonsAnomalies(t *testing.T) {
	root := providedPath(t, "PICKET_SMALL_DAEMONS", "the directory that scripts/small-daemons prints")
	selected := regexp.MustCompile(os.Getenv("PICKET_CHANGES"))
	cases := slices.DeleteFunc(anomalyCases(), func(c *anomalyCase) bool { return !selected.MatchString(c.String()) })
	fleets, deploying := map[string]*anomalyFleet{}, make(chan struct{}, maxDeploying)
	for _, c := range cases {
		if fleets[c.fleetName()] == nil {
			fleets[c.fleetName()] = newAnomalyFleet(t, c.daemon, root)
		}
	}
	var running sync.WaitGroup
	for _, c := range cases {
		running.Go(func() {
			t.Run(c.String(), func(t *testing.T) {
				r := &anomalyRun{fleet: fleets[c.fleetName()], name: fmt.Sprint(c.daemon.name, "-", c.number), deploying: deploying}
				r.daemonBackend = newDaemonBackend(t, r.fleet.canary, r.fleet.door, c.daemon, c.number)
				r.run(c)
			})
		})
		time.Sleep(caseSpacing)
	}
	running.Wait()

	bad, badHeld := countHeld(t, "bad changes", cases, func(c *anomalyCase) bool { return c.bad })
	tcp, tcpHeld := countHeld(t, "bad changes of daemons that use TCP", cases, func(c *anomalyCase) bool { return c.bad && c.daemon.usesTCP })
	countHeld(t, "good changes", cases, func(c *anomalyCase) bool { return !c.bad })
	good, goodHeld := countHeld(t, "good changes without the known false alarms", cases, func(c *anomalyCase) bool {
		return !c.bad && !c.isAmong(knownFalseAlarms)
	})
	if selected.String() != "" {
		return
	}
	if 2*badHeld < bad || 2*tcpHeld < tcp {
		t.Error("want at least half of the bad changes held, and half of those of daemons that use TCP")
	}
	if 100*goodHeld > good {
		t.Error("want at most one of 100 good changes held, without the known false alarms")
	}
}

// countHeld logs the outcomes of a group of cases, and returns its size and how many of its changes stay held.
func countHeld(t *testing.T, group string, cases []*anomalyCase, includes func(*anomalyCase) bool) (all, held int) {
	var staying, released []*anomalyCase
	for _, c := range cases {
		if !includes(c) {
			continue
		}
		all++
		if c.staysHeld {
			staying = append(staying, c)
		} else if c.wasHeld {
			released = append(released, c)
		}
	}
	t.Logf("%d of %d %s stay held: %v\n%d more were held for a while: %v", len(staying), all, group, staying, len(released), released)
	return all, len(staying)
}

// anomalyFleet is a strictly protected fleet for the cases of one daemon, which share its client and its watches.
type anomalyFleet struct {
	door, canary *lab.Host
	client       *kubernetes.Clientset
	pods         sync.Map // the last state of each pod, by podVersion
	holds        sync.Map // for each DaemonSet that was ever held, whether it still is
}

type podVersion struct{ host, app, version string }

func newAnomalyFleet(t *testing.T, d *comparedDaemon, root string) *anomalyFleet {
	hosts, door, canary := newDaemonFleet(t)
	files, err := d.programs(root)
	hosts.Must(err)
	hosts.pushImage(d.name+":1", runtimetest.Image{Files: files})
	hosts.Must(addNetwork(daemonNetwork, canary, door))
	hosts.Must(addNetwork(backendNetwork, door, canary))
	hosts.protect("--strict")
	if d.isScraped {
		hosts.Must(scrapeDaemons(t, door, d))
	}
	f := &anomalyFleet{door: door, canary: canary, client: hosts.clientset(door)}
	f.watch(t.Context(), f.client.AppsV1().RESTClient(), "daemonsets")
	f.watch(t.Context(), f.client.CoreV1().RESTClient(), "pods")
	return f
}

// scrapeDaemons runs a Prometheus on the door, which scrapes all cases of a daemon until the test ends.
func scrapeDaemons(t *testing.T, door *lab.Host, d *comparedDaemon) error {
	targets := ""
	for _, c := range anomalyCases() {
		if c.daemon == d {
			targets += fmt.Sprintf(`"%[1]s%[2]d:%[3]d", "%[1]s%[2]d:%[4]d", `, daemonNetwork, c.number+1, listenPort, movedListenPort)
		}
	}
	dir := t.TempDir()
	config := "scrape_configs: [{job_name: daemons, scrape_interval: 15s, static_configs: [{targets: [" + targets + "]}]}]"
	debian, err := runtimetest.DebianDir()
	if err := cmp.Or(err, os.WriteFile(dir+"/prometheus.yml", []byte(config), 0o600)); err != nil {
		return err
	}
	cmd := exec.Command(debian+"/usr/bin/prometheus", "--config.file="+dir+"/prometheus.yml", "--storage.tsdb.path="+dir+"/data")
	server, err := sandbox.Start(cmd, door.Namespace, dir+"/log")
	t.Cleanup(func() {
		if !server.IsRunning() {
			t.Errorf("Prometheus has exited: %s", sandbox.LogTail(dir+"/log", 10))
		}
		_ = server.Stop(syscall.SIGKILL)
	})
	return err
}

// programs returns the daemon's files from root, or else from the packages of scripts/test-packages.sh.
func (d *comparedDaemon) programs(root string) (map[string]runtimetest.File, error) {
	if _, err := os.Stat(root + d.files[0]); err != nil {
		if root, err = runtimetest.DebianDir(); err != nil {
			return nil, err
		}
	}
	return runtimetest.Programs(root, d.files...)
}

func (f *anomalyFleet) watch(ctx context.Context, client cache.Getter, resource string) {
	_, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: cache.NewListWatchFromClient(client, resource, "default", fields.Everything()),
		Handler:       cache.ResourceEventHandlerFuncs{AddFunc: f.record, UpdateFunc: func(_, object any) { f.record(object) }},
	})
	go informer.RunWithContext(ctx)
}

func (f *anomalyFleet) record(object any) {
	switch o := object.(type) {
	case *corev1.Pod:
		f.pods.Store(podVersion{o.Spec.NodeName, o.Labels["app"], o.Labels["version"]}, o)
	case *appsv1.DaemonSet:
		isHeld := slices.ContainsFunc(o.Status.Conditions, func(c appsv1.DaemonSetCondition) bool {
			return c.Type == reasons.RolloutBlocked && c.Status == corev1.ConditionTrue && c.Reason == reasons.AnomalyHeld
		})
		if _, wasHeld := f.holds.Load(o.Name); isHeld || wasHeld {
			f.holds.Store(o.Name, isHeld)
		}
	}
}

// anomalyRun takes one DaemonSet from the version "old" to the version "new".
type anomalyRun struct {
	*daemonBackend
	fleet     *anomalyFleet
	name      string
	deploying chan struct{} // a semaphore that all cases share
}

func (r *anomalyRun) run(c *anomalyCase) {
	defer r.finish()
	change := r.changeNamed(c.change)
	if change.neighborFails {
		r.apply("neighbor", fmt.Appendf(nil, neighborManifest, r.dir))
	}
	if change.isRevert {
		r.deploy("new", change.new)
		r.await("the door runs the first version", stepTimeout, func() bool { return r.isRunning(r.fleet.door, "new") })
	}
	r.runOldPod(change, uint64(c.number))
	for _, h := range []*lab.Host{r.fleet.door, r.fleet.canary} {
		r.fleet.pods.Delete(podVersion{h.Name, r.name, "new"}) // the pods before a revert
	}
	started := r.deploy("new", change.new)
	r.beginCircumstances(change)
	if change.backlog {
		r.addBacklog()
	}
	settled := started.Add(30 * time.Second)
	if change.outageAt > 0 {
		time.Sleep(change.outageAt)
		r.outage(15 * time.Second)
		settled = time.Now()
	}

	hasPassed := pollUntil(started.Add(2*defaultSoak), func() bool { return r.pod(r.fleet.door, "new") != nil })
	isHeld, wasHeld := r.fleet.holds.Load(r.name)
	c.wasHeld, c.staysHeld = wasHeld, wasHeld && isHeld.(bool) && !hasPassed
	r.t.Logf("%s after %.0f seconds: bad %t, was held %t, stays held %t", c, time.Since(started).Seconds(), c.bad, c.wasHeld, c.staysHeld)
	if c.wasHeld && c.isAmong(neverHeld) {
		r.t.Error("the harmless change was held")
	}
	if c.daemon.usesTCP && c.isAmong("wrong-name wrong-port") && !c.staysHeld {
		r.t.Error("a shipper with a wrong address has passed")
	}
	if change.idle || change.longOutage {
		r.endCircumstances()
	}
	if !c.staysHeld {
		r.await("a change that is not held reaches the door", stepTimeout, func() bool { return r.pod(r.fleet.door, "new") != nil })
	}
	if !c.bad {
		r.await("the new pod works", change.new.Interval+defaultSoak, func() bool { return r.hasWorkedSince(settled) })
	} else if r.hasWorkedSince(settled) {
		r.t.Error("the daemon works with the bad change")
	}
	if !r.isRunning(r.host, "new") {
		r.t.Error("the new pod has crashed")
	}
}

// beginCircumstances begins what lasts for as long as the new pod is judged.
func (r *anomalyRun) beginCircumstances(change silentChange) {
	r.idle.Store(change.idle)
	if change.longOutage {
		r.stop()
	}
	if change.neighborFails {
		r.appendFile(r.host.Name, "")
	}
}

// endCircumstances lets the new pod show that it works.
func (r *anomalyRun) endCircumstances() {
	r.idle.Store(false)
	if r.down.Load() {
		r.start()
	}
}

// runOldPod returns when the old pod has worked for a soak time, and for at least one of its intervals.
func (r *anomalyRun) runOldPod(change silentChange, seed uint64) {
	started := r.deploy("old", change.old)
	r.startFeeding(change.bursts, seed)
	time.Sleep(time.Minute)
	if change.oldBacklog {
		r.addBacklog()
	}
	time.Sleep(time.Until(started.Add(max(defaultSoak, change.old.Interval) + 30*time.Second)))
	r.await("the door runs the old version", stepTimeout, func() bool { return r.isRunning(r.fleet.door, "old") })
	r.await("the old pod works", defaultSoak, func() bool { return r.hasWorkedSince(started.Add(30 * time.Second)) })
	if change.backlog {
		r.outage(30 * time.Second)
	}
}

// addBacklog gives a shipper's file as many lines as it gets in an hour.
func (r *anomalyRun) addBacklog() { r.appendFile("input/lines", inputLines(fromFile, 2400)) }

// deploy applies a version, and returns when the canary runs it.
func (r *anomalyRun) deploy(version string, s daemonSettings) (started time.Time) {
	r.deploying <- struct{}{}
	defer func() { <-r.deploying }()
	command, err := json.Marshal(r.configure(version, s))
	r.must(err)
	r.apply(r.name, fmt.Appendf(nil, comparedManifest, r.name, version, r.daemon.name, command, r.dir))
	r.await("the canary runs the "+version+" version", stepTimeout, func() bool { return r.isRunning(r.host, version) })
	return time.Now()
}

func (r *anomalyRun) apply(name string, manifest []byte) {
	_, err := r.fleet.client.AppsV1().DaemonSets("default").Patch(r.t.Context(), name, types.ApplyPatchType, manifest, metav1.PatchOptions{FieldManager: "test"})
	r.must(err)
}

// pod returns nil if the host has never had a pod of the version.
func (r *anomalyRun) pod(h *lab.Host, version string) *corev1.Pod {
	value, _ := r.fleet.pods.Load(podVersion{h.Name, r.name, version})
	pod, _ := value.(*corev1.Pod)
	return pod
}

func (r *anomalyRun) isRunning(h *lab.Host, version string) bool {
	pod := r.pod(h, version)
	return pod != nil && slices.ContainsFunc(pod.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool { return c.Ready && c.RestartCount == 0 })
}

func (r *anomalyRun) await(what string, timeout time.Duration, ok func() bool) {
	r.t.Helper()
	if !pollUntil(time.Now().Add(timeout), ok) {
		r.t.Fatalf("timed out after %s: %s", timeout, what)
	}
}

// pollUntil reports whether a condition is met before a deadline. Unlike package polltest, it keeps its pace, because the steps of a case
// are timed from its result.
func pollUntil(deadline time.Time, ok func() bool) bool {
	for !ok() && time.Now().Before(deadline) {
		time.Sleep(time.Second)
	}
	return ok()
}

// finish logs the canary's last comparison and output, and deletes the DaemonSet.
func (r *anomalyRun) finish() {
	ctx, cancel := context.WithTimeout(r.t.Context(), stepTimeout)
	defer cancel()
	core, comparison := r.fleet.client.CoreV1(), report.Comparison{Host: r.host.Name}
	body, err := core.RESTClient().Get().AbsPath(apiroute.Comparison.Path(r.host.Name, "default", r.name)).DoRaw(ctx)
	comparison.Err = cmp.Or(err, json.Unmarshal(body, &comparison.Result))
	var output []byte
	if pod := cmp.Or(r.pod(r.host, "new"), r.pod(r.host, "old")); pod != nil {
		output, _ = core.Pods("default").GetLogs(pod.Name, &corev1.PodLogOptions{Timestamps: true, TailLines: new(int64(8))}).DoRaw(ctx)
	}
	r.t.Logf("%s\nThe output ends:\n%s", comparison, output)
	if err := r.fleet.client.AppsV1().DaemonSets("default").Delete(ctx, r.name, metav1.DeleteOptions{}); err != nil {
		r.t.Error(err)
	}
}
