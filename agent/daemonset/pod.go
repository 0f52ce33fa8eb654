package daemonset

import (
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// templateGenerationLabel is a label that Kubernetes keeps for old clients (DaemonSetTemplateGenerationKey of extensions/v1beta1).
const templateGenerationLabel = "pod-template-generation"

// NewPod returns the pod of revision rev for node: the template with the tolerations, affinity, labels and owner that
// Kubernetes' controller adds. Equal arguments give an equal pod; n, a counter of the host, makes uid and name unique (see NameShare).
// The pod has no defaults, status or creationTimestamp yet.
func NewPod(ds *appsv1.DaemonSet, rev *appsv1.ControllerRevision, node *corev1.Node, n uint64) (*corev1.Pod, error) {
	template, err := Template(rev)
	if err != nil {
		return nil, err
	}
	id := deriveUUID("Pod", string(ds.UID), node.Name, strconv.FormatUint(n, 10))
	chooseSuffix(&id, ds.UID, node.Name, n)
	pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
	pod.Name = podName(ds.Name, id)
	pod.GenerateName = ds.Name + "-"
	pod.Namespace = ds.Namespace
	pod.UID = types.UID(id.String())
	pod.OwnerReferences = []metav1.OwnerReference{ownerRef(ds)}
	if pod.Labels == nil {
		pod.Labels = map[string]string{}
	}
	pod.Labels[appsv1.ControllerRevisionHashLabelKey] = RevisionHash(rev)
	if generation, err := strconv.ParseInt(ds.Annotations[appsv1.DeprecatedTemplateGeneration], 10, 64); err == nil {
		pod.Labels[templateGenerationLabel] = strconv.FormatInt(generation, 10)
	}
	pod.Spec.Tolerations = Tolerations(&pod.Spec)
	pod.Spec.NodeName = node.Name
	bindTo(&pod.Spec, node.Name)
	return pod, nil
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
