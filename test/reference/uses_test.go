package reference

import (
	"go/types"
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/plan/daemonset"
)

// The uses of a reason. A reason needs a comment of its own, whose field "Appears as" has each of its uses, unless it is only a
// detail. For a detail it is enough to be named in such a field, or to be in a table.
const (
	warningEvent   = "Warning event"
	nodeCondition  = "Node condition"
	taint          = "taint"
	podStatus      = "pod status"
	containerState = "container state"
	setCondition   = "DaemonSet condition"
	detail         = "detail"
)

// sinks are the fields in which users see reasons.
var sinks = []struct{ path, typeName, field, use string }{
	{"k8s.io/api/core/v1", "Event", "Reason", warningEvent},
	{"k8s.io/api/core/v1", "NodeCondition", "Type", nodeCondition},
	{"k8s.io/api/core/v1", "NodeCondition", "Reason", detail},
	{"k8s.io/api/core/v1", "Taint", "Key", taint},
	{"k8s.io/api/core/v1", "PodStatus", "Reason", podStatus},
	{"k8s.io/api/core/v1", "PodCondition", "Type", detail},
	{"k8s.io/api/core/v1", "PodCondition", "Reason", detail},
	{"k8s.io/api/core/v1", "ContainerStateWaiting", "Reason", containerState},
	{"k8s.io/api/core/v1", "ContainerStateTerminated", "Reason", containerState},
	{"k8s.io/api/apps/v1", "DaemonSetCondition", "Type", setCondition},
	{"k8s.io/api/apps/v1", "DaemonSetCondition", "Reason", detail},
	{"k8s.io/api/batch/v1", "JobCondition", "Reason", detail},
	{"k8s.io/apimachinery/pkg/apis/meta/v1", "Condition", "Reason", detail},
	{module + "internal/advice/condition", "Row", "Type", nodeCondition},
	{module + "internal/advice/report", "Problem", "Reason", detail},
	{module + "internal/advice/report", "DaemonSetLine", "Rollout", detail},
}

// notTraced has the expressions at which the search for reasons stops, and why no reason is missed.
var notTraced = map[string]string{
	"blueprint_containers.go: reason":                 "it repeats the state of a container on another host",
	"blueprint_containers.go: CodeCompleted.String()": "it repeats the state of a container on another host",
	`codes.go: "Code" + strconv.Itoa(int(c))`:         "it is a code of a newer release",
	`codes.go: "None"`:                                "it is the absence of a reason",
	"job.go: CodeCompleted.String()":                  "it repeats the state of a container on another host",
	"node.go: slices.Sorted(maps.Keys(problems))":     "SetProblem takes a condition.Row, whose Type is a sink",
	`hostlabels.go: strings.Cut(spec, "=")`:           "it is a taint of the user",
	"execute.go: action.Reason":                       "findReasons traces it, and asks the action for the type of its event",
	"plan.go: finish.Reason":                          "it repeats the reason of a finished Job's condition",
	"store.go: c.Reason":                              "it is a reason of the condition ImagesResolved",
}

// constants returns the constants that can reach a variable, each with whether it is only the reason of Normal events. It fails the test
// for a value that is computed.
func (f *flow) constants(t *testing.T, v types.Object) (onlyNormal map[string]bool) {
	t.Helper()
	onlyNormal = map[string]bool{}
	if len(f.inputs[v]) == 0 {
		t.Errorf("nothing is assigned to %s", v)
	}
	seen := map[input]bool{}
	for _, start := range f.inputs[v] {
		f.trace(start, seen, func(in input) bool {
			switch text := f.text(in.expr); {
			case notTraced[f.describe(in.expr)] != "":
				return false
			case text != "":
				normal, known := onlyNormal[text]
				onlyNormal[text] = in.normal && (normal || !known)
			case f.info.Types[in.expr].Value == nil && len(f.origins(in)) == 0:
				t.Errorf("%s: cannot find the values of %q, which reach %s: use constants, or explain it in notTraced",
					f.fset.Position(in.expr.Pos()), f.describe(in.expr), v)
			}
			return true
		})
	}
	return onlyNormal
}

// findReasons returns the uses of each reason in the source.
func findReasons(t *testing.T) map[string][]string {
	f, uses := newFlow(loadSource(t)), map[string][]string{}
	add := func(reason, use string, normal bool) {
		if normal {
			use = detail
		}
		uses[reason] = append(uses[reason], use)
	}
	for _, sink := range sinks {
		for reason, normal := range f.constants(t, f.member(t, sink.path, sink.typeName, sink.field)) {
			add(reason, sink.use, normal)
		}
	}
	for reason := range f.constants(t, f.member(t, module+"internal/plan/daemonset", "Action", "Reason")) {
		add(reason, warningEvent, daemonset.Action{Reason: reason}.EventType() == corev1.EventTypeNormal)
	}
	f.checkConditions(t, uses)
	return uses
}

// checkConditions fails the test for a Node condition that has no row, which pods could write.
func (f *flow) checkConditions(t *testing.T, uses map[string][]string) {
	for reason, as := range uses {
		if _, found := condition.Lookup(corev1.NodeConditionType(reason)); !found && slices.Contains(as, nodeCondition) {
			t.Errorf("the condition %s needs a row in internal/advice/condition/table.go", reason)
		}
	}
}

func TestReasonsAppearAsDocumented(t *testing.T) {
	uses := findReasons(t)
	appearsAs, explained := readReasons(t)
	for _, reason := range slices.Sorted(maps.Keys(uses)) {
		if !explained[reason] {
			t.Errorf("%s %q needs a constant with a comment in package reasons", reason, uses[reason])
			continue
		}
		for _, use := range uses[reason] {
			if use != detail && !strings.Contains(appearsAs[reason], use) {
				t.Errorf("%s needs a comment of its own in package reasons, with %q in %q", reason, use, placesLabel)
			}
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(explained)) {
		if uses[reason] == nil {
			t.Errorf("package reasons explains %s, which picket does not report", reason)
		}
	}
}
