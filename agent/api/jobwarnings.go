package api

import (
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/manifest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/spec/statusof"
	"github.com/picketd/picket/internal/text/shortlist"
)

// jobHostWarnings warns if a new Job matches no host, or matches hosts that it will skip.
func jobHostWarnings(cache *cache.Cache, obj cache.Object) []string {
	if _, ok := obj.(*batchv1.Job); !ok {
		return nil
	}
	workload, _ := manifest.Workload(obj)
	placed, notReady := 0, []string(nil)
	for _, node := range cachedNodes(cache) {
		reachable := *node // an unreachable host still belongs to the Job
		reachable.Spec.Taints = slices.DeleteFunc(slices.Clone(node.Spec.Taints), func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeUnreachable })
		if !daemonset.Place(workload, &reachable).ShouldRun {
			continue
		}
		placed++
		if ready := statusof.Node(node, corev1.NodeReady); ready.Type != "" && ready.Status != corev1.ConditionTrue {
			notReady = append(notReady, node.Name)
		}
	}
	const maxNamed = 5
	switch {
	case placed == 0:
		return []string{"spec.template.spec: no host matches the Job, so it fails: check its nodeSelector, affinity and tolerations"}
	case len(notReady) == 0:
		return nil
	}
	return []string{"hosts that are not ready run the Job only if they return before it finishes: " + shortlist.Commas.Join(notReady, maxNamed)}
}
