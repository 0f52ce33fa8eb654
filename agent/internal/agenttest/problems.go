package agenttest

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/model/nodes"
	"github.com/picketd/picket/agent/internal/model/objects"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/runtime"
)

// ExpectCondition waits for a condition of host-01 to contain want; for "" it waits for the condition to disappear.
func (h *Host) ExpectCondition(kind corev1.NodeConditionType, want string) {
	h.T.Helper()
	for began := time.Now(); ; h.After(time.Second) {
		got := ConditionOf(h.Node(), kind).Message
		if (got == "") == (want == "") && strings.Contains(got, want) {
			return
		}
		if time.Since(began) > 45*time.Second {
			h.T.Fatalf("%s on %s is %q, want %q", kind, h.Config.Node.Name, got, want)
		}
	}
}

// Problems returns the reasons and hosts of the problems that picket status reports on a host.
func (h *FleetHost) Problems() string {
	var list []string
	for _, p := range h.PodReport().Problems {
		list = append(list, fmt.Sprint(p.Reason, p.Hosts))
	}
	return strings.Join(list, " ")
}

// ConditionOf is a Node's condition, empty when it has none of that type.
func ConditionOf(n *corev1.Node, kind corev1.NodeConditionType) corev1.NodeCondition {
	for _, c := range n.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.NodeCondition{}
}

// HostProblems returns what picket status prints about hosts when it asks this one.
func (h *FleetHost) HostProblems() string {
	var list []corev1.Node
	for _, n := range core.ListCached[*corev1.Node](h.Loop.Env, nodes.Resource) {
		list = append(list, *n)
	}
	status := report.Build(report.Input{Nodes: list})
	h.checkFindings(list, status)
	var text strings.Builder
	for _, p := range status.Problems {
		fmt.Fprintf(&text, "\n%s %s: %s", strings.Join(p.Hosts, ","), p.Reason, p.Message)
	}
	return text.String()
}

// checkFindings checks that the report about peers does not depend on the wording of messages.
func (h *FleetHost) checkFindings(list []corev1.Node, want *report.Status) {
	var reworded []corev1.Node
	for _, n := range list {
		n := n.DeepCopy()
		for i, c := range n.Status.Conditions {
			if c.Type == condition.PeerUnreachable.Type || c.Type == condition.PeerCannotJoin.Type {
				n.Status.Conditions[i].Message = "reworded"
			}
		}
		reworded = append(reworded, *n)
	}

	if got := report.Build(report.Input{Nodes: reworded}); !reflect.DeepEqual(got.Problems, want.Problems) {
		h.T.Fatalf("the findings alone give %+v, want %+v", got.Problems, want.Problems)
	}
}

// PodReport returns what picket status concludes from this host's Nodes, DaemonSets and Jobs.
func (h *Host) PodReport() *report.Status {
	h.T.Helper()
	h.Quiet()
	var hosts []corev1.Node
	for _, n := range core.ListCached[*corev1.Node](h.Loop.Env, nodes.Resource) {
		hosts = append(hosts, *n)
	}
	in := report.Input{Nodes: hosts}
	for _, ds := range core.ListCached[*appsv1.DaemonSet](h.Loop.Env, objects.ResourceDaemonSets) {
		var why *whyinfo.Why
		if !report.IsSettled(ds) {
			var err error
			why, err = (&agent.Backend{Loop: h.Loop}).Why(h.T.Context(), types.NamespacedName{Namespace: ds.Namespace, Name: ds.Name})
			if err != nil {
				h.T.Fatal(err)
			}
		}
		in.DaemonSets = append(in.DaemonSets, report.DaemonSet{DaemonSet: ds, Why: why})
	}
	for _, j := range core.ListCached[*batchv1.Job](h.Loop.Env, objects.ResourceJobs) {
		in.Jobs = append(in.Jobs, *j)
	}
	return report.Build(in)
}

// CrashContainer makes the running container with this name exit.
func (h *Host) CrashContainer(name string) {
	h.T.Helper()
	running := h.Running()
	i := slices.IndexFunc(running, func(c runtime.ContainerStatus) bool { return c.Name == name })
	if i < 0 {
		h.T.Fatalf("container %s does not run", name)
	}
	h.Fake.Exit(running[i].ID, 3)
	h.Quiet()
}

func (f *Fleet) ExpectNoProblem(limit time.Duration) {
	f.Within(limit, "no host reports a problem", func() bool { return f.Everywhere(func(h *FleetHost) bool { return h.PodReport().OK }) })
}
