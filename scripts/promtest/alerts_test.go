//go:build realhost

package promtest

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// rulesDir has the files that users copy to their Prometheus.
const rulesDir = "../../deploy/prometheus"

func TestAlerts(t *testing.T) {
	Promtool(t, "check", "config", rulesDir+"/prometheus.yml") // and the rules that it names
	Promtool(t, "test", "rules", rulesDir+"/picket-rules_test.yml")

	var rules struct {
		Groups []struct {
			Rules []struct {
				Alert               string
				Labels, Annotations map[string]string
			}
		}
	}
	ReadYAML(t, rulesDir+"/picket-rules.yml", &rules)
	var tests RuleTests
	ReadYAML(t, rulesDir+"/picket-rules_test.yml", &tests)
	page, err := os.ReadFile("../../docs/alerts.md")
	if err != nil {
		t.Fatal(err)
	}
	var alerts, tested, explained []string
	for _, group := range rules.Groups {
		for _, r := range group.Rules {
			if r.Alert == "" {
				continue
			}
			alerts = append(alerts, r.Alert)
			if r.Labels["severity"] == "" || r.Annotations["summary"] == "" || r.Annotations["description"] == "" ||
				!strings.HasSuffix(r.Annotations["runbook_url"], "/docs/alerts.md#"+strings.ToLower(r.Alert)) {
				t.Errorf("%s lacks its severity, summary, description or runbook_url", r.Alert)
			}
		}
	}
	for _, test := range tests.Tests {
		tested = append(tested, test.Name)
	}
	for _, heading := range regexp.MustCompile(`(?m)^## (Picket\w+)$`).FindAllStringSubmatch(string(page), -1) {
		explained = append(explained, heading[1])
	}
	if !slices.Equal(alerts, tested) || !slices.Equal(alerts, explained) {
		t.Errorf("not the same, in the same order:\nalerts             %s\ntheir tests        %s\nin docs/alerts.md  %s", alerts, tested, explained)
	}
}
