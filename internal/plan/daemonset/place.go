package daemonset

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	corev1helpers "k8s.io/component-helpers/scheduling/corev1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/picketd/picket/internal/protocol/stopped"
)

// discardLogger is the logger that component-helpers requires; its zero value logs nothing.
var discardLogger klog.Logger

// Place is Select, except that a host on which a user has stopped the DaemonSet is not placed.
func Place(ds *appsv1.DaemonSet, node *corev1.Node) Placement {
	if stop := stopped.On(node).Of(ds.Namespace, ds.Name); stop != nil {
		return notPlaced(cause{code: CodeStopped, localDetail: stop.String()})
	}
	return Select(ds, node)
}

// Select answers the two questions of Kubernetes' NodeShouldRunDaemonPod for one host. Plan handles the timers of NoExecute taints
// that are tolerated for a limited time, because they need saved state and the time.
//
// It decides which Secrets and images a host keeps, so that a stopped daemon can start again without a door.
func Select(ds *appsv1.DaemonSet, node *corev1.Node) Placement {
	spec := &ds.Spec.Template.Spec
	why := nodeMismatch(spec, node)
	if why.code != CodeNone {
		return notPlaced(why)
	}
	tolerations := Tolerations(spec)
	if taint, ok := untoleratedTaint(node, tolerations, corev1.TaintEffectNoExecute); ok {
		return notPlaced(cause{code: CodeTaint, detail: taint.ToString()})
	}
	if taint, ok := untoleratedTaint(node, tolerations, corev1.TaintEffectNoSchedule); ok {
		p := notPlaced(cause{code: CodeTaint, detail: taint.ToString()})
		p.ShouldContinue = true
		return p
	}
	return Placement{ShouldRun: true, ShouldContinue: true}
}

func notPlaced(why cause) Placement {
	return Placement{Reason: messageArgs{cause: why}.formatMessage(), cause: why}
}

// untoleratedTaint returns the node's first taint of this effect that is not tolerated.
func untoleratedTaint(node *corev1.Node, tolerations []corev1.Toleration, effect corev1.TaintEffect) (corev1.Taint, bool) {
	ofEffect := func(t *corev1.Taint) bool { return t.Effect == effect }
	return corev1helpers.FindMatchingUntoleratedTaint(discardLogger, node.Spec.Taints, tolerations, ofEffect, true)
}

// nodeMismatch returns why the pod's spec (nodeName, os, nodeSelector, required affinity) excludes the node; zero if it does not.
func nodeMismatch(spec *corev1.PodSpec, node *corev1.Node) cause {
	if spec.NodeName != "" && spec.NodeName != node.Name {
		return cause{code: CodeNodeName, detail: spec.NodeName}
	}
	// A kubelet would refuse such a pod after it was placed; here it is not placed at all.
	os := node.Labels[corev1.LabelOSStable]
	if spec.OS != nil && os != "" && string(spec.OS.Name) != os {
		return cause{code: CodeOS, detail: string(spec.OS.Name), localDetail: os}
	}
	ok, err := nodeaffinity.NewRequiredNodeAffinity(spec.NodeSelector, spec.Affinity).Match(node)
	if ok {
		return cause{}
	}
	missing := missingLabels(spec.NodeSelector, node.Labels)
	if missing != "" {
		return cause{code: CodeNodeSelector, detail: missing}
	}
	if err != nil {
		return cause{code: CodeAffinityUnreadable, detail: err.Error()}
	}
	terms := spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms
	return cause{code: CodeAffinity, detail: describeTerms(terms)}
}

// missingLabels returns the pairs of selector that are not in labels, sorted.
func missingLabels(selector, labels map[string]string) string {
	var missing []string
	for key, want := range selector {
		if have, ok := labels[key]; !ok || have != want {
			missing = append(missing, key+"="+want)
		}
	}
	slices.Sort(missing)
	return strings.Join(missing, ",")
}

// describeTerms returns an affinity as readable text: "zone In [a b], disktype Exists or metadata.name In [host-01]".
func describeTerms(terms []corev1.NodeSelectorTerm) string {
	var either []string
	for _, term := range terms {
		var all []string
		for _, r := range slices.Concat(term.MatchExpressions, term.MatchFields) {
			text := r.Key + " " + string(r.Operator)
			if len(r.Values) > 0 {
				text += fmt.Sprint(" ", r.Values)
			}
			all = append(all, text)
		}
		if len(all) == 0 {
			all = []string{"an empty term, which matches no host"}
		}
		either = append(either, strings.Join(all, ", "))
	}
	if len(either) == 0 {
		return "it has no terms"
	}
	return strings.Join(either, " or ")
}
