package manifest

import (
	"fmt"
	"strings"
	"testing"
)

func TestInvalidDefaultsAreRefused(t *testing.T) {
	for data, want := range map[string]string{
		`protect: "true", waves: "2 hosts; zone=a; 50%", wave-soak: "Hold, 1m", progress-deadline: "90"`: "",
		`protect: "yes"`:            `data[protect]: Unsupported value: "yes": supported values: "true", "false"`,
		`picket.io/waves: "1 host"`: "did you mean waves?",
		`wave-sock: 1m`:             "data[wave-sock]: Forbidden: is not a key of the fleet's defaults: did you mean wave-soak?",
		`something: x`:              "the keys are protect, waves",
		`waves: ""`:                 "remove the key",
		`waves: "10%; 1 host"`:      `data[waves]: Invalid value: "10%; 1 host": "1 host" can only be the first wave`,
		`waves: "10%; 10%"`:         "a percentage includes the earlier percentages",
		`max-restarts: "-1"`:        "data[max-restarts]",
	} {
		for _, name := range []string{"picket-defaults", "other"} {
			_, err := Decode("defaults.yaml", fmt.Appendf(nil, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s, namespace: kube-system}\ndata: {%s}", name, data))
			switch {
			case name == "other" && strings.Contains(data, "/"):
			case name == "other" || want == "":
				if err != nil {
					t.Errorf("%s with %s: %v", name, data, err)
				}
			case err == nil || !strings.Contains(err.Error(), want):
				t.Errorf("%s: got %v, want %s", data, err, want)
			}
		}
	}
}
