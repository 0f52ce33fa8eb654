//go:build realhost

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/picketd/picket/scripts/promtest"
)

// scrape is what Prometheus has after one look at all targets, by series.
type scrape map[string]sample

type sample struct {
	value   float64
	counter bool
}

// scrapeKubernetes asks a host for the targets of a Kubernetes cluster, and then those, as Prometheus does. It returns nothing while the
// agent starts and has no list.
func scrapeKubernetes(t testing.TB, address string) scrape {
	t.Helper()
	client := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	list, err := fetch(client, "http://"+address+"/sd/kubernetes")
	if err != nil {
		return nil
	}
	var groups []struct {
		Targets []string
		Labels  map[string]string
	}
	if err := json.Unmarshal(list, &groups); err != nil {
		t.Fatal(err)
	}
	answers, errs := make([]string, len(groups)), make([]error, len(groups))
	var all sync.WaitGroup
	for i, g := range groups {
		all.Go(func() {
			text, err := fetch(client, "http://"+g.Targets[0]+g.Labels["__metrics_path__"])
			answers[i], errs[i] = string(text), err
		})
	}
	all.Wait()
	seen := scrape{}
	for i, g := range groups {
		delete(g.Labels, "__metrics_path__")
		up := sample{}
		if errs[i] == nil {
			up.value = 1
			seen.add(t, answers[i], g.Labels)
		}
		seen[seriesOf("up", g.Labels, nil)] = up
	}
	return seen
}

func fetch(client *http.Client, url string) ([]byte, error) {
	answer, err := client.Get(url)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s %s", url, answer.Status, text)
	}
	return text, err
}

// add reads what a target has answered.
func (s scrape) add(t testing.TB, text string, target map[string]string) {
	t.Helper()
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(text))
	if err != nil {
		t.Fatalf("%v: %v", target, err)
	}
	for name, family := range families {
		for _, m := range family.Metric {
			series := seriesOf(name, target, m.Label)
			if _, twice := s[series]; twice {
				t.Errorf("told twice: %s", series)
			}
			s[series] = sample{m.GetGauge().GetValue() + m.GetCounter().GetValue() + m.GetUntyped().GetValue(), family.GetType() == dto.MetricType_COUNTER}
		}
	}
}

func seriesOf(name string, target map[string]string, own []*dto.LabelPair) string {
	labels := maps.Clone(target)
	for _, l := range own {
		if _, taken := target[l.GetName()]; taken {
			labels["exported_"+l.GetName()] = l.GetValue()
			continue
		}
		labels[l.GetName()] = l.GetValue()
	}
	var list []string
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		list = append(list, label+"="+strconv.Quote(labels[label]))
	}
	return name + "{" + strings.Join(list, ",") + "}"
}

// has reports whether a series with this beginning and these parts has the value.
func (s scrape) has(name string, value float64, parts ...string) bool {
	for series, is := range s {
		missing := func(part string) bool { return !strings.Contains(series, part) }
		if is.value == value && strings.HasPrefix(series, name+"{") && !slices.ContainsFunc(parts, missing) {
			return true
		}
	}
	return false
}

// played are the series of a Prometheus that has seen these scrapes a minute apart, over and over again. Counters go on growing.
func played(scrapes []scrape, minutes int) (list []promtest.InputSeries) {
	all := scrape{}
	for _, s := range scrapes {
		maps.Copy(all, s)
	}
	for _, series := range slices.Sorted(maps.Keys(all)) {
		total, last := 0.0, 0.0
		values := make([]string, minutes)
		for i := range values {
			is, there := scrapes[i%len(scrapes)][series]
			switch {
			case !there:
				values[i] = "stale"
				continue
			case !is.counter:
				total = is.value
			case i == 0:
				total = is.value
			case i%len(scrapes) > 0:
				total += max(0, is.value-last)
			}
			last, values[i] = is.value, strconv.FormatFloat(total, 'g', -1, 64)
		}
		list = append(list, promtest.InputSeries{Series: series, Values: strings.Join(values, " ")})
	}
	return list
}
