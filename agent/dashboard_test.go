//go:build realhost

package agent_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/host/reboot/reboottest"
	"github.com/picketd/picket/internal/fleetinfo"
	"github.com/picketd/picket/internal/pki"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/scripts/promtest"
)

// rulesDir has the files that users copy to their Prometheus.
const rulesDir = "../deploy/prometheus"

// TestQueriesFindWhatAgentsExpose gives promtool the metrics of a fleet. Every query of the dashboard has to find something there, and the
// alerts' own tests may use only such series.
func TestQueriesFindWhatAgentsExpose(t *testing.T) {
	exposed := scrapedFleet(t)
	queries := promtest.RuleTest{Interval: "1m", InputSeries: exposed}
	var picket promtest.Dashboard
	promtest.ReadYAML(t, "../deploy/grafana/picket.json", &picket)
	for _, query := range picket.Queries("$job", "picket", "$namespace", "default", "$daemonset", "web", "$instance", "host-01") {
		queries.Queries = append(queries.Queries, promtest.QueryTest{Expr: "count(" + query + ") > bool 0", EvalTime: "30m", Samples: []map[string]any{{"labels": "{}", "value": 1}}})
	}
	if len(queries.Queries) < 20 {
		t.Errorf("the dashboard has only %d queries", len(queries.Queries))
	}
	rules, err := filepath.Abs(rulesDir + "/picket-rules.yml")
	if err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(promtest.RuleTests{RuleFiles: []string{rules}, Tests: []promtest.RuleTest{queries}})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "queries.yml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	promtest.Promtool(t, "test", "rules", file)

	known := map[string]bool{}
	for _, s := range exposed {
		maps.Insert(known, maps.All(labelsOf(s.Series)))
	}
	var alerts promtest.RuleTests
	promtest.ReadYAML(t, rulesDir+"/picket-rules_test.yml", &alerts)
	for _, test := range alerts.Tests {
		for _, s := range test.InputSeries {
			if shipperSeries.MatchString(s.Series) {
				continue
			}
			for label := range labelsOf(s.Series) {
				if !known[label] {
					t.Errorf("the test of %s uses %s, but no agent exposes %s", test.Name, s.Series, label)
				}
			}
		}
	}
}

// shipperSeries matches what the job for daemons scrapes. test/shippers compares these names with the real shippers.
var shipperSeries = regexp.MustCompile(`^(otelcol_|syslogng_|up\{job="daemons")`)

var label = regexp.MustCompile(`(\w+)="([^"]*)"`)

// labelsOf returns the metric with each of its labels, and with the label's value where picket chooses it.
func labelsOf(series string) map[string]bool {
	name, labels, _ := strings.Cut(series, "{")
	found := map[string]bool{name: true}
	for _, l := range label.FindAllStringSubmatch(labels, -1) {
		switch l[1] {
		case "state", "reason", "set", "certificate", "status":
			found[name+" with "+l[0]] = true
		default:
			found[name+" with "+l[1]] = true
		}
	}
	return found
}

// failUpdates leaves a DaemonSet in each state of a failed update.
func failUpdates(f *agenttest.Fleet) {
	first := f.Hosts[0]
	for _, h := range f.Hosts {
		h.ProbesExitWith(1) // only a container named bad has a probe
	}
	apply := func(name, policy, container, state string) {
		text := agenttest.WebWithSpec(policy, `containers: [{name: `+container+`, image: "busybox:1"}]`)
		first.Apply(strings.ReplaceAll(text, "web", name))
		series := regexp.MustCompile(`daemonset="` + name + `".*state="` + state)
		f.Within(2*time.Minute, name+" is "+state, func() bool {
			time.Sleep(time.Second) // a scrape is expensive
			if state == "" {
				return first.DaemonSet(name).Status.NumberAvailable == 2
			}
			return series.MatchString(first.Scrape("picket_rollout_failure"))
		})
	}
	for _, c := range [][3]string{{"undone", "Rollback", "RolledBack"}, {"halted", "Halt", "Halted"}, {"retried", "Rollback", "RolledBack"}} {
		apply(c[0], c[1], "good", "")
		apply(c[0], c[1], "bad", c[2])
	}
	apply("retried", `Rollback, picket.io/paused: "true"`, "bad", "Retrying")
}

// scrapedFleet returns what Prometheus has of a fleet with an ephemeral host, updates, a container, a Job and a reboot that fail, and
// hosts that have just gone down.
func scrapedFleet(t *testing.T) (list []promtest.InputSeries) {
	agenttest.WithFleet(t, 2, func(t *testing.T, f *agenttest.Fleet) {
		first := f.Hosts[0]
		f.MakeRebootable()
		first.Firmware().Set(reboottest.State{RebootErr: errors.New("inhibited")})
		failUpdates(f)
		first.Apply(strings.Replace(agenttest.RebootJob(job.RebootAlways), "name: task", "name: kernel", 1))
		f.Within(time.Minute, "the reboot fails", func() bool { return first.Scrape("kube_job_failed") != "" })
		f.AddEphemeral("spot-1", pki.EphemeralValidity)
		first.Apply(agenttest.WebUpdating("busybox", "1", agenttest.Waved+`, picket.io/on-failure: Rollback, picket.io/window: "Sat 00:00-12:00 UTC"`)) // with all reasons for which an update may wait
		f.Within(time.Minute, "web runs", func() bool { return first.DaemonSet("web").Status.NumberReady == 3 })
		first.Apply(agenttest.TaskOf("", "activeDeadlineSeconds: 1", ""))
		f.Within(time.Minute, "the Job fails", func() bool { return strings.Contains(first.Scrape("kube_job_failed"), `"task"`) })
		f.Within(time.Minute, "its container waits", func() bool {
			for _, c := range first.Fake.List() {
				first.Fake.Exit(c.ID, 1)
			}
			return strings.Contains(first.Scrape("kube_pod_container_status_waiting_reason"), `pod="web-`)
		})
		first.Agent().Loop.Hosts.Reboots.Set("host-08", fleetinfo.Reboot{Job: "default/kernel"})
		first.Agent().Loop.Hosts.Reboots.Set("host-09", fleetinfo.Reboot{Job: "default/kernel", Overdue: true})
		for _, h := range f.Hosts {
			target := `{job="picket",instance="` + h.Config.Node.Name + `"`
			up := "1"
			if h != first {
				up = "0"
			}
			list = append(list, promtest.InputSeries{Series: "up" + target + "}", Values: up + "x60"})
			for line := range strings.Lines(h.Scrape("")) {
				if strings.HasPrefix(line, "#") {
					continue
				}
				end := strings.LastIndex(line, " ")
				name, labels, _ := strings.Cut(line[:end], "{")
				list = append(list, promtest.InputSeries{Series: name + target + "," + cmp.Or(labels, "}"), Values: strings.TrimSpace(line[end:]) + "x60"})
			}
		}
	})
	return list
}
