package daemonset

import (
	"fmt"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/internal/spec/overrides"
)

// templateGenerationLabel is a label that Kubernetes keeps for old clients (DaemonSetTemplateGenerationKey of extensions/v1beta1).
const templateGenerationLabel = "pod-template-generation"

// NewPod returns the pod of revision rev for node: the template with the tolerations, affinity, labels and owner that
// Kubernetes' controller adds. Equal arguments give an equal pod; n, a counter of the host, makes uid and name unique (see NameShare).
// It has the override and the copied values that OriginFor selects. The pod has no defaults, status or creationTimestamp yet.
func NewPod(ds *appsv1.DaemonSet, rev *appsv1.ControllerRevision, node *corev1.Node, n uint64) (*corev1.Pod, error) {
	template, err := Template(rev)
	if err != nil {
		return nil, err
	}
	return NewPodFrom(ds, rev, node.Name, OriginFor(template, node), n)
}

// NewPodFrom is NewPod for a given Origin.
func NewPodFrom(ds *appsv1.DaemonSet, rev *appsv1.ControllerRevision, node string, origin Origin, n uint64) (*corev1.Pod, error) {
	template, set, err := renderRevision(rev, origin.Override)
	if err != nil {
		return nil, err
	}
	id := deriveUUID("Pod", string(ds.UID), node, strconv.FormatUint(n, 10))
	chooseSuffix(&id, ds.UID, node, n)
	pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
	origin.record(&pod.ObjectMeta, set)
	pod.Name = podName(ds.Name, id)
	pod.Namespace = ds.Namespace
	pod.UID = types.UID(id.String())
	pod.OwnerReferences = []metav1.OwnerReference{ownerRef(ds)}
	pod.GenerateName = pod.OwnerReferences[0].Name + "-"
	if pod.Labels == nil {
		pod.Labels = map[string]string{}
	}
	if !IsJob(ds.Name) {
		pod.Labels[appsv1.ControllerRevisionHashLabelKey] = RevisionHash(rev)
	}
	if generation, err := strconv.ParseInt(ds.Annotations[appsv1.DeprecatedTemplateGeneration], 10, 64); err == nil {
		pod.Labels[templateGenerationLabel] = strconv.FormatInt(generation, 10)
	}
	pod.Spec.Tolerations = Tolerations(&pod.Spec)
	pod.Spec.NodeName = node
	bindTo(&pod.Spec, node)
	return pod, nil
}

// renderRevision returns the template of a revision with one of its overrides.
func renderRevision(rev *appsv1.ControllerRevision, override int) (*corev1.PodTemplateSpec, *overrides.Set, error) {
	template, err := Template(rev)
	if err != nil {
		return nil, nil, err
	}
	set, err := overrides.Parse(template)
	needsRendering := set != nil || override != 0
	if err == nil && needsRendering {
		template, err = set.Render(template, override)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("cannot render the pod template of revision %s: %w", rev.Name, err)
	}
	return template, set, nil
}

// bindTo replaces the pod's required node affinity by one for its host; preferences stay.
func bindTo(spec *corev1.PodSpec, node string) {
	if spec.Affinity == nil {
		spec.Affinity = &corev1.Affinity{}
	}
	if spec.Affinity.NodeAffinity == nil {
		spec.Affinity.NodeAffinity = &corev1.NodeAffinity{}
	}
	spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution = &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchFields: []corev1.NodeSelectorRequirement{{
				Key: metav1.ObjectNameField, Operator: corev1.NodeSelectorOpIn, Values: []string{node},
			}},
		}},
	}
}
