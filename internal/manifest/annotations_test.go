package manifest

import (
	"slices"
	"strings"
	"testing"
)

// An annotation with a value that would count as the default is refused, one that nobody reads is named.
func TestAnnotationsOfUpdates(t *testing.T) {
	for _, c := range []struct {
		own, template string
		errors        []string
		warnings      []string
	}{
		{own: `picket.io/paused: "true", picket.io/on-failure: rollback, picket.io/progress-deadline: 90s, picket.io/unreachable: Count, example.com/a: b`},
		{own: `picket.io/rolled-back: a>b`},
		{
			own: `picket.io/paused: "yes", picket.io/on-failure: Rolback, picket.io/progress-deadline: 10m`,
			errors: []string{
				`metadata.annotations[picket.io/on-failure]: Unsupported value: "Rolback": supported values: "Halt", "Rollback"`,
				`metadata.annotations[picket.io/paused]: Unsupported value: "yes": supported values: "true", "false"`,
				`metadata.annotations[picket.io/progress-deadline]: Invalid value: "10m": must be a number of seconds, such as 600`,
			},
		},
		{
			own: `picket.io/onfailure: Rollback`, template: `picket.io/paused: "true"`,
			warnings: []string{
				`metadata.annotations[picket.io/onfailure]: is not a known picket annotation: did you mean picket.io/on-failure?`,
				`spec.template.metadata.annotations[picket.io/paused]: has no effect on the pod template: move it to the DaemonSet's metadata.annotations`,
			},
		},
		{
			own: `picket.io/wave: canary, picket.io/owner: ops`,
			warnings: []string{
				`metadata.annotations[picket.io/owner]: is not a known picket annotation`,
				`metadata.annotations[picket.io/wave]: is not a known picket annotation: did you mean picket.io/waves?`,
			},
		},
		{template: `picket.io/back-off: kubernetes, picket.io/restart-on-placement: "false"`},
		{
			template: `picket.io/restart-on-placement: "no"`,
			errors:   []string{`spec.template.metadata.annotations[picket.io/restart-on-placement]: Unsupported value: "no": supported values: "true", "false"`},
		},
		{own: `picket.io/image-source: Registry`, template: `picket.io/image-source: registry`},
		{
			own: `picket.io/image-source: Peers`, template: `picket.io/image-source: ""`,
			errors: []string{
				`metadata.annotations[picket.io/image-source]: Unsupported value: "Peers": supported values: "Registry"`,
				`spec.template.metadata.annotations[picket.io/image-source]: Unsupported value: "": supported values: "Registry"`,
			},
		},
		{
			own: `picket.io/back-off: Kubernetes`, template: `picket.io/back-off: 10s`,
			errors:   []string{`spec.template.metadata.annotations[picket.io/back-off]: Unsupported value: "10s": supported values: "Kubernetes"`},
			warnings: []string{`metadata.annotations[picket.io/back-off]: has no effect on the DaemonSet itself: move it to spec.template.metadata.annotations`},
		},
	} {
		ds := defaulted(decodeDaemonSet(t, webYAML))
		ds.Annotations, ds.Spec.Template.Annotations = annotationsOf(c.own), annotationsOf(c.template)
		var errors, warnings []string
		for _, err := range Validate(ds, nil) {
			errors = append(errors, err.Error())
		}
		for _, w := range Doubts(ds) {
			warnings = append(warnings, w.String())
		}
		if !slices.Equal(errors, c.errors) || !slices.Equal(warnings, c.warnings) {
			t.Errorf("%s:\n%s\n%s", c.own, strings.Join(errors, "\n"), strings.Join(warnings, "\n"))
		}
	}
}

func annotationsOf(text string) map[string]string {
	annotations := map[string]string{}
	for pair := range strings.SplitSeq(text, ", ") {
		if key, value, ok := strings.Cut(pair, ": "); ok {
			annotations[key] = strings.Trim(value, `"`)
		}
	}
	return annotations
}
