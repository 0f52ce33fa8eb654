package podspec

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
)

// CopyPlacement copies the fields that only select a pod's hosts. The field os selects hosts too, but also changes the containers.
func CopyPlacement(to, from *corev1.PodSpec) {
	to.NodeSelector, to.Affinity, to.Tolerations, to.NodeName = from.NodeSelector, from.Affinity, from.Tolerations, from.NodeName
}

// SamePlacement compares the fields of CopyPlacement.
func SamePlacement(a, b *corev1.PodSpec) bool {
	var x, y corev1.PodSpec
	CopyPlacement(&x, a)
	CopyPlacement(&y, b)
	return equality.Semantic.DeepEqual(x, y)
}
