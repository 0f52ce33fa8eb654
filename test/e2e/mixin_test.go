//go:build realhost

package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/containerd/cgroups/v3"
	"golang.org/x/sys/unix"

	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/scripts/lab"
	"github.com/picketd/picket/scripts/promtest"
)

// mixinRules returns the file with the rules and alerts of kubernetes-mixin. Its dashboards are beside it.
func mixinRules(t *testing.T) string {
	t.Helper()
	rules := os.Getenv("PICKET_MIXIN")
	if rules == "" {
		t.Skip("PICKET_MIXIN names no file with the rules of kubernetes-mixin: see docs/design/testing.md")
	}
	rules, err := filepath.Abs(rules)
	if err != nil {
		t.Fatal(err)
	}
	return rules
}

// fired counts how often each alert has begun to fire. Those for programs that picket does not have fire all the time.
const fired = `count by (alertname) (count_over_time(ALERTS{alertstate="firing", alertname!~"Kube(API|ControllerManager|Proxy|Scheduler)Down"}[3h]))
	+ on (alertname) sum by (alertname) (changes(ALERTS_FOR_STATE[3h]))`

// alertTest returns a test in which a Prometheus sees these scrapes, a minute apart and again and again, for two hours. Each of the alerts
// has to fire once by then, and no other.
func alertTest(name string, scrapes []scrape, alerts string) promtest.RuleTest {
	samples := []map[string]any{}
	for alert := range strings.FieldsSeq(alerts) {
		samples = append(samples, map[string]any{"labels": fmt.Sprintf("{alertname=%q}", alert), "value": 1})
	}
	return promtest.RuleTest{Name: name, Interval: "1m", InputSeries: played(scrapes, 121), Queries: []promtest.QueryTest{{Expr: fired, EvalTime: "2h", Samples: samples}}}
}

func testRules(t *testing.T, rules string, tests []promtest.RuleTest) {
	t.Helper()
	text, err := json.Marshal(promtest.RuleTests{RuleFiles: []string{rules}, Tests: tests})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "tests.json")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	promtest.Promtool(t, "test", "rules", file)
}

// mixinFleet is a fleet of real hosts that is looked at as a Prometheus would.
type mixinFleet struct {
	*realFleet
}

// until scrapes until ok, and returns the last scrape.
func (f mixinFleet) until(what string, ok func(scrape) bool) (s scrape) {
	f.T.Helper()
	f.Until(what, func() bool { s = f.scrape(); return ok(s) })
	return s
}

func (f mixinFleet) scrape() scrape {
	return scrapeKubernetes(f.T, f.Hosts[0].Address.String()+":9747")
}

// well reports whether nothing is wrong in a fleet with web on its three hosts.
func well(s scrape) bool {
	const web = `daemonset="web"`
	return !expires(s) && s.has("kube_daemonset_status_number_available", 3, web) && s.has("kube_daemonset_status_updated_number_scheduled", 3, web) &&
		s.has("kube_daemonset_status_number_misscheduled", 0, web) && !s.has("up", 0) &&
		!s.has("kube_node_status_condition", 0, `condition="Ready"`, `status="true"`) && !strings.Contains(fmt.Sprint(s), `trouble`)
}

// trouble applies a DaemonSet to host-02, with lines for its container and its pod, and returns the first scrape for which ok holds.
func (f mixinFleet) trouble(container, pod string, ok func(scrape) bool) scrape {
	f.T.Helper()
	f.Run(f.Hosts[0], fmt.Sprintf(troubleYAML, "trouble", container, pod), "apply", "-f", "-")
	return f.until("trouble shows", ok)
}

const (
	troubleYAML = `apiVersion: apps/v1
kind: DaemonSet
metadata: {name: %s, labels: {made: for-a-while}}
spec:
  selector: {matchLabels: {app: trouble}}
  template:
    metadata: {labels: {app: trouble}}
    spec:
      nodeSelector: {kubernetes.io/hostname: host-02}
      hostNetwork: true
      terminationGracePeriodSeconds: 0
      containers:
      - {name: c, image: busybox, imagePullPolicy: IfNotPresent, %s}
      %s
---
`
	idle = `command: [sleep, "1000000"]`
)

// Of the alerts of kubernetes-mixin each fires once for the trouble that it is for, on real hosts with real containers.
func TestRealMixin(t *testing.T) {
	rules := mixinRules(t)
	f := mixinFleet{newRealFleet(t, 2, 1, lab.Options{})}
	one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
	f.Must(os.MkdirAll(three.DataDir(), 0o700))
	f.Must(unix.Mount("tmpfs", three.DataDir(), "tmpfs", 0, "size=64m")) // a disk of its own, to fill it
	f.Must(three.Start(t.Context()))
	records := filepath.Join(two.DataDir(), "pods")
	const resources = "resources: {requests: {cpu: 10m, memory: 16Mi}, limits: {cpu: 1, memory: 64Mi}}\n        command:"
	f.Run(one, strings.Replace(fleetWeb, "command:", resources, 1), "apply", "-f", "-")

	t.Run("dashboards", func(t *testing.T) { f.T = t; f.queries(t, rules) })
	for _, trouble := range []struct {
		name   string
		make   func() []scrape
		undo   func()
		alerts string
	}{
		{"all is well", func() []scrape { return f.twice(f.scrape()) }, nil, ""},
		{"a pod is never available", func() []scrape {
			f.Run(one, strings.Replace(fmt.Sprintf(troubleYAML, "trouble", idle, ""), "spec:", "spec:\n  minReadySeconds: 3600", 1), "apply", "-f", "-")
			return []scrape{f.until("it is ready", func(s scrape) bool { return s.has("kube_daemonset_status_number_ready", 1, `"trouble"`) })}
		}, nil, "KubeDaemonSetRolloutStuck"},
		{"a pod is not ready", func() []scrape {
			return []scrape{f.trouble(idle+`, readinessProbe: {exec: {command: ["false"]}, periodSeconds: 1}`, "", func(s scrape) bool {
				return s.has("kube_pod_container_status_running", 1, `pod="trouble-`) && s.has("kube_daemonset_status_current_number_scheduled", 1, `"trouble"`)
			})}
		}, nil, "KubeDaemonSetRolloutStuck KubePodNotReady"},
		{"a container waits", func() []scrape {
			return []scrape{f.trouble(idle+`, env: [{name: A, valueFrom: {configMapKeyRef: {name: none, key: a}}}]`, "", func(s scrape) bool {
				return s.has("kube_pod_container_status_waiting_reason", 1, `reason="CreateContainerConfigError"`)
			})}
		}, nil, "KubeContainerWaiting KubeDaemonSetRolloutStuck KubePodNotReady"},
		{"a container crashes again and again", func() []scrape {
			return []scrape{f.trouble(`command: ["false"]`, "", func(s scrape) bool {
				return s.has("kube_pod_container_status_waiting_reason", 1, `reason="CrashLoopBackOff"`)
			})}
		}, nil, "KubeDaemonSetRolloutStuck KubePodCrashLooping KubePodNotReady"},
		{"a container has too little processor time", func() []scrape {
			return f.twice(f.trouble(`command: [sh, -c, "while true; do true; done"], resources: {limits: {cpu: 50m}}`, "", func(s scrape) bool {
				return s.has("kube_daemonset_status_number_available", 1, `"trouble"`) && s.has("container_processes", 1, `pod="trouble-`)
			}))
		}, nil, "CPUThrottlingHigh"},
		{"pods ask for more than there is", func() []scrape {
			return []scrape{f.trouble(idle+`, resources: {requests: {cpu: 1000, memory: 100Ti}}`, "", func(s scrape) bool {
				return s.has("kube_daemonset_status_number_available", 1, `"trouble"`) && s.has("kube_pod_status_phase", 1, `pod="trouble-`, `phase="Running"`)
			})}
		}, nil, "KubeCPUOvercommit KubeMemoryOvercommit"},
		{"a pod writes too much", func() []scrape {
			before := f.scrape()
			done := filepath.Join(two.Dir, "written")
			f.Must(os.Mkdir(done, 0o755))
			write := fmt.Sprintf(`command: [sh, -c, "mkdir %s/once && head -c 3000000 /dev/zero >/scratch/file; sleep 1000000"]`, done) +
				fmt.Sprintf(`, volumeMounts: [{name: scratch, mountPath: /scratch}, {name: done, mountPath: %s}]`, done)
			volumes := fmt.Sprintf(`volumes: [{name: scratch, emptyDir: {sizeLimit: 1Mi}}, {name: done, hostPath: {path: %s}}]`, done)
			return []scrape{before, f.trouble(write, volumes, func(s scrape) bool {
				return s.has("kubelet_evictions", 1) && s.has("kube_daemonset_status_number_available", 1, `"trouble"`) && !s.has("kube_pod_status_phase", 1, `phase="Failed"`)
			})}
		}, nil, "KubeNodeEviction"},
		{"a pod runs where it should not", func() []scrape {
			f.Run(one, "", "taint", "node", "host-02", "dedicated=db:NoSchedule")
			return []scrape{f.until("it is misscheduled", func(s scrape) bool { return s.has("kube_daemonset_status_number_misscheduled", 1, `"web"`) })}
		}, func() { f.Run(one, "", "taint", "node", "host-02", "dedicated-") }, "KubeDaemonSetMisScheduled KubeDaemonSetRolloutStuck"},
		{"a host cannot make a pod", func() []scrape {
			f.Must(unix.Mount("tmpfs", records, "tmpfs", unix.MS_RDONLY, ""))
			return []scrape{f.trouble(idle, "", func(s scrape) bool {
				return s.has("kube_daemonset_status_desired_number_scheduled", 1, `"trouble"`) && s.has("kube_daemonset_status_current_number_scheduled", 0, `"trouble"`)
			})}
		}, func() { f.Must(unix.Unmount(records, 0)) }, "KubeDaemonSetNotScheduled KubeDaemonSetRolloutStuck"},
		{"a host has as many pods as it may", func() (last []scrape) {
			for all := 0; all < 105; {
				var next strings.Builder
				for range 35 { // as many as a busy machine starts in a minute
					fmt.Fprintf(&next, troubleYAML, fmt.Sprint("trouble-", all), idle, "")
					all++
				}
				f.Run(one, next.String(), "apply", "-f", "-")
				last = []scrape{f.until("all run", func(s scrape) bool { return s.has("kubelet_running_pods", float64(1+all)) })}
			}
			return last
		}, nil, "KubeletTooManyPods"},
		{"a certificate expires", func() []scrape {
			f.certify(two, 3*24*time.Hour)
			return []scrape{f.until("it is in use", expires)}
		}, func() { f.certify(two, 0) }, "KubeletClientCertificateExpiration"},
		{"containerd is down", func() []scrape {
			f.Must(two.StopContainerd())
			return []scrape{f.until("the host is not ready", notReady)}
		}, func() { f.Must(two.RestartContainerd(t.Context())) }, "KubeNodeNotReady"},
		{"an agent comes and goes", func() (all []scrape) {
			for range 2 {
				f.Must(two.Kill())
				all = append(all, f.until("the host is not heard", notReady))
				f.Must(two.Start(t.Context()))
				all = append(all, f.until("it is back", well))
			}
			return all
		}, nil, "KubeNodeReadinessFlapping"},
		{"a disk is full", func() []scrape {
			fill(t, three.DataDir())
			return []scrape{f.until("the others hear of it", func(s scrape) bool {
				return s.has("kube_node_status_condition", 1, `condition="DiskPressure"`, `status="true"`)
			})}
		}, func() { f.Must(os.Remove(filepath.Join(three.DataDir(), "filler"))) }, "KubeNodePressure"},
		{"a host is lost", func() []scrape {
			f.Must(three.Crash())
			return []scrape{f.until("the others miss it", notReady)}
		}, func() { f.Must(three.Start(t.Context())) }, "KubeDaemonSetRolloutStuck KubeNodeNotReady KubeNodeUnreachable KubeletInstanceUnreachable"},
	} {
		t.Run(trouble.name, func(t *testing.T) {
			f.T = t // until the next
			f.until("all is well", well)
			defer func() {
				if trouble.undo != nil {
					trouble.undo()
				}
				f.Run(one, "", "delete", "daemonsets", "--selector=made=for-a-while")
			}()
			testRules(t, rules, []promtest.RuleTest{alertTest(trouble.name, trouble.make(), trouble.alerts)})
		})
	}
}

// notHere are the dashboards of programs that picket does not have, and of persistent volumes.
var notHere = regexp.MustCompile(`apiserver|controller-manager|scheduler|proxy|windows|persistentvolumes`)

// notTold are the metrics of node_exporter, of quotas and of a kubelet's inner life. There is one cluster, without a label.
var notTold = regexp.MustCompile(`node_netstat|:node_memory_MemAvailable|cluster:node_cpu|kube_resourcequota|` +
	`kubelet_(runtime|pod_|cgroup|pleg|node_config)|storage_operation|rest_client|volume_manager|process_|go_goroutines`)

// Every query of kubernetes-mixin's dashboards finds something, unless it is for what no host tells.
func (f mixinFleet) queries(t *testing.T, rules string) {
	var all map[string]promtest.Dashboard
	promtest.ReadYAML(t, filepath.Join(filepath.Dir(rules), "dashboards.json"), &all)
	scrapes := f.twice(f.until("all is well", well))
	pod := ""
	for _, p := range f.pods(f.Hosts[0]) {
		_, pod, _ = strings.Cut(p, "/")
	}
	test := promtest.RuleTest{Interval: "1m", InputSeries: played(scrapes, 31)}
	left := 0
	for name, d := range all {
		if notHere.MatchString(name) {
			continue
		}
		for _, query := range d.Queries("$cluster", "", "$namespace", "default", "$pod", pod, "$node", "host-01", "$workload", "web", "$type", "daemonset", "$instance", "host-01") {
			noDisks := cgroups.Mode() != cgroups.Unified && strings.Contains(query, "container_fs_") // the kernel counts them on cgroup v2 only
			if notTold.MatchString(query) || noDisks || strings.Contains(query, `cluster!=""`) {
				left++
				continue
			}
			test.Queries = append(test.Queries, promtest.QueryTest{Expr: "count(" + query + ") > bool 0", EvalTime: "30m", Samples: []map[string]any{{"labels": "{}", "value": 1}}})
		}
	}
	t.Logf("%d queries, %d others", len(test.Queries), left)
	if len(test.Queries) < 200 {
		t.Errorf("only %d queries are for picket", len(test.Queries))
	}
	testRules(t, rules, []promtest.RuleTest{test})
}

// twice is a scrape with a second one, after the containers have worked for a while.
func (f mixinFleet) twice(first scrape) []scrape {
	time.Sleep(2 * time.Second) // their work
	return []scrape{first, f.scrape()}
}

// expires reports whether a host's certificate ends within four days.
func expires(s scrape) bool {
	for series, is := range s {
		if strings.HasPrefix(series, "kubelet_certificate_manager_client_ttl_seconds{") && is.value < 4*24*3600 {
			return true
		}
	}
	return false
}

func notReady(s scrape) bool {
	return s.has("kube_node_status_condition", 0, `condition="Ready"`, `status="true"`)
}

// certify gives a host a certificate of this validity; 0 is the usual one.
func (f mixinFleet) certify(h *lab.Host, validity time.Duration) {
	f.T.Helper()
	pair, err := f.Authority.IssueHost(pki.Host{Node: h.Name, Addresses: []string{h.Address.String()}, Door: true, Validity: validity}, time.Now())
	f.Must(err)
	dir := filepath.Join(h.Dir, "pki")
	gossip, err := pki.ReadGossipKeys(filepath.Join(dir, pki.FileGossipKeys))
	f.Must(err)
	f.Must(pki.HostKit{CA: f.Authority.TrustedPEM(), Pair: pair, Gossip: gossip}.Write(dir, true))
}

// fill leaves no room on a directory's disk.
func fill(t *testing.T, dir string) {
	t.Helper()
	file, err := os.Create(filepath.Join(dir, "filler"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	block := make([]byte, 4096)
	for err == nil {
		_, err = file.Write(block)
	}
}
