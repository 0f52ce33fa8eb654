//go:build realhost

package agent_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/cluster/clustertest"
	"github.com/picketd/picket/internal/join"
	"github.com/picketd/picket/internal/protocol/fleetlevel"
	"github.com/picketd/picket/internal/testkit/longtest"
	"github.com/picketd/picket/scripts/promtest"
)

// recordInterval is that of the recorder, and of the rules' evaluation.
const recordInterval = time.Minute

// recorder scrapes a fleet as Prometheus does, and keeps the series that the alerting rules use.
type recorder struct {
	fleet   *agenttest.TokenFleet
	rules   string
	series  map[string][]string
	scrapes int
}

// record scrapes all hosts for some time.
func (r *recorder) record(duration time.Duration) {
	for range duration / recordInterval {
		for _, h := range r.fleet.Hosts {
			target := `{job="picket",instance="` + h.Config.Node.Name + `"`
			if !slices.Contains(r.fleet.Up(), h) {
				r.add("up"+target+"}", "0")
				continue
			}
			r.add("up"+target+"}", "1")
			for line := range strings.Lines(h.Scrape("")) {
				end := strings.LastIndex(line, " ")
				if name, labels, _ := strings.Cut(line[:end], "{"); name[0] != '#' && strings.Contains(r.rules, name) {
					r.add(name+target+","+cmp.Or(labels, "}"), strings.TrimSpace(line[end:]))
				}
			}
		}
		r.scrapes++
		time.Sleep(recordInterval)
	}
}

// add records a value of this scrape. Of a host that was installed again, only the newest installation counts.
func (r *recorder) add(series, value string) {
	values := r.series[series]
	values = values[:min(len(values), r.scrapes)]
	for len(values) < r.scrapes {
		values = append(values, "stale")
	}
	r.series[series] = append(values, value)
}

// expectNoAlert lets promtool evaluate the rules over the recording.
func (r *recorder) expectNoAlert(t *testing.T) {
	t.Helper()
	test := promtest.RuleTest{Interval: "1m", Queries: []promtest.QueryTest{{
		Expr: `count_over_time(ALERTS{alertstate="firing"}[1d])`, EvalTime: fmt.Sprint(r.scrapes-1, "m"),
	}}}
	for series, values := range r.series {
		test.InputSeries = append(test.InputSeries, promtest.InputSeries{Series: series, Values: strings.Join(values, " ") + " stale"})
	}
	dir := t.TempDir()
	text, err := json.Marshal(promtest.RuleTests{RuleFiles: []string{"rules.yml"}, Tests: []promtest.RuleTest{test}})
	if err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{"rules.yml": r.rules, "test.yml": string(text)} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	promtest.Promtool(t, "test", "rules", filepath.Join(dir, "test.yml"))
}

func TestNoAlertFiresForOrdinaryEvents(t *testing.T) {
	longtest.SkipUnlessEnabled(t)
	r := &recorder{rules: agenttest.ReadText(t, rulesDir+"/picket-rules.yml"), series: map[string][]string{}}
	agenttest.WithTokenFleet(t, 2, func(t *testing.T, f *agenttest.TokenFleet) {
		r.fleet = f
		door := f.Hosts[0]
		door.Apply(agenttest.WebOf("busybox", ""))
		r.record(2 * time.Minute)

		// As in a busy fleet, the gossip about a new host is slower than that host's first objects.
		admit := func(name string, changes ...func(join.Token, *join.Grant)) (h *agenttest.FleetHost) {
			token := f.Token("", changes...)
			f.Net.Drop(func(p clustertest.Traffic) bool { return !p.Stream && p.Size > 120 })
			time.AfterFunc(5*time.Second, func() { f.Net.Drop(nil) })
			h = f.Join(token, name)
			r.record(3 * time.Minute)
			return h
		}
		first, second := admit("plain-1"), admit("plain-2")
		admit("plain-3")

		first.Kill()
		first.Fake.Reboot()
		r.record(time.Minute)
		first.Boot()
		r.record(3 * time.Minute)

		second.Kill()
		r.record(time.Minute)
		time.Sleep(time.Minute) // it takes that long to free the name, and no host may be down for two scrapes
		admit("plain-2", agenttest.ReinstallGrant)

		for _, h := range f.Up() { // an upgrade
			h.Becomes(fleetlevel.Known)
			r.record(time.Minute)
		}

		renewed := f.Hosts[1]
		keys := agenttest.ReadText(t, renewed.Config.Cluster.GossipKeys)
		renewed.CertifyFor(agenttest.ShortLifetime)
		f.Must(os.WriteFile(renewed.Config.Cluster.GossipKeys, []byte(keys), 0o600))
		r.record(agenttest.ShortLifetime + agent.RenewalInterval)
		if renewed.Leaf().Equal(renewed.Trust.Identity().Given()) {
			t.Error("the certificate was not renewed")
		}
	})
	r.expectNoAlert(t)
}
