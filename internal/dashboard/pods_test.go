//go:build realhost

package dashboard_test

import (
	"context"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/api/apitest"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/prune"
)

const lastLine = `exited with code 3 (7 restarts). Last log line: "the first line <img`

func TestPagesShowWhyAPodCrashes(t *testing.T) {
	s := simulateShop(t)
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.reads("1 problem", lastLine)
	b.look("#/daemonset/default/web")
	b.reads("Revisions", lastLine)
	b.look("#/pod/default/" + s.podOf("web", 1).Name)
	b.reads("IP address", lastLine)
}

const lastLineOfUnstable = `exited with code 3. Last log line: "the first line <img`

// A pod that is unstable is a problem while it is ready, with or without a daemon set.
func TestUnstablePodsAreProblems(t *testing.T) {
	s := simulateShop(t)
	pod := s.podOf("web", 1)
	pod.Status.ContainerStatuses[0].LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 3}
	pod.Status.Conditions = append(pod.Status.Conditions, corev1.PodCondition{Type: daemonset.PodUnstable, Status: corev1.ConditionTrue, Message: "container web repeatedly exits"})
	s.Cache.Set(apitest.Pods, pod)
	s.change("web", func(told *daemonset.Status) {
		told.Ready, told.Available, told.Code, told.Unstable = true, true, 0, true
	}, 1)
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.reads("1 problem", "is unstable", lastLineOfUnstable, "complete, but pods are unstable")

	s.change("web", func(told *daemonset.Status) { told.Unstable = false }, 1)
	b.reads("Nothing is wrong")

	node := s.nodes["host-0002"].DeepCopy()
	node.Status.Conditions = append(node.Status.Conditions, corev1.NodeCondition{
		Type: daemonset.NodePodsUnstable, Status: corev1.ConditionTrue, Message: daemonset.UnstablePodsMessage([]types.NamespacedName{{Namespace: "default", Name: pod.Name}}),
	})
	found := map[string][]finding.Finding{reasons.PodsUnstable: {{Namespace: "default", Pod: pod.Name, Message: "the pod is unstable"}}}
	metav1.SetMetaDataAnnotation(&node.ObjectMeta, finding.Annotation, finding.Encode(found))
	s.Cache.Set(apitest.Nodes, node)
	b.reads("1 problem", lastLineOfUnstable)
}

// prunable is a door on which a ConfigMap was removed from its file.
type prunable struct{}

func (prunable) Prune(context.Context, prune.Request) (prune.Result, error) {
	return prune.Result{Objects: []prune.Object{{Ref: prune.Ref{Kind: "ConfigMap", Namespace: "default", Name: "old"}}}}, nil
}

func TestNotesAreShownAndAreNoProblems(t *testing.T) {
	s := simulate(t, 3, 1, []string{"web"}, func(o *api.Options) { o.Pruner = prunable{} })
	s.sets["web"].object.Spec.Template.Spec.NodeSelector = map[string]string{"gpu": "a"}
	s.change("web", func(told *daemonset.Status) { *told = daemonset.Status{Node: told.Node, Generation: 1} }, 0, 1, 2)
	b := open(t, s.Config(t, "ann", "picket:viewers"))
	b.reads("Nothing is wrong", "this DaemonSet matches no host: node selector gpu=a", "picket get nodes --show-labels")
	b.reads("Removed from the manifests directory, but still in the fleet: configmap/default/old", "picket prune --dry-run")
	b.picture("notes", 1280, 700)
}
