package manifest

import (
	"fmt"
	"strings"
	"testing"
)

func TestWaveCheckNeedsASoakTime(t *testing.T) {
	const daemonSet = `apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: web
  annotations: {picket.io/wave-check: 'up{pod="$(POD)"}', %s}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: main, image: "web:1"}]}
`
	for annotations, wantWarning := range map[string]bool{
		``:                          true,
		`picket.io/waves: a=b`:      true,
		`picket.io/protect: "true"`: false,
		`picket.io/waves: a=b, picket.io/wave-soak: 1m`:      false,
		`picket.io/protect: "true", picket.io/wave-soak: 5m`: false,
		`picket.io/protect: "true", picket.io/wave-soak: 0s`: true,
	} {
		checked := Check("web.yaml", fmt.Appendf(nil, daemonSet, annotations))
		warnings := fmt.Sprint(checked.File.Warnings)
		if len(checked.Errors) > 0 || strings.Contains(warnings, "and a soak time") != wantWarning {
			t.Errorf("with %q: errors %v, warnings %s", annotations, checked.Errors, warnings)
		}
	}
}
