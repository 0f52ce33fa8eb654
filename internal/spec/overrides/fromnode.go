package overrides

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const maxFromNode = 32

// reservedPrefixes match the keys that picket sets on pods, or that affect how a pod runs or is accessed. Operators may write Nodes, and
// must not control these keys.
var reservedPrefixes = []string{
	"picket.io/",
	"kubectl.kubernetes.io/",
	corev1.DeprecatedAppArmorBetaContainerAnnotationKeyPrefix,
	corev1.SeccompContainerAnnotationKeyPrefix,
	corev1.SeccompPodAnnotationKey,
	"kubernetes.io/config.",
	"kubernetes.io/ingress-bandwidth",
	"kubernetes.io/egress-bandwidth",
	appsv1.ControllerRevisionHashLabelKey,
	"pod-template-generation",
}

// FromNode returns the sorted keys of picket.io/from-node. The caller must not change them.
func (s *Set) FromNode() []string {
	if s == nil {
		return nil
	}
	return s.fromNode
}

// CopyFromNode copies a Node's zone and region labels, and its labels and annotations with the keys of FromNode, to a pod. It overwrites
// nothing.
func (s *Set) CopyFromNode(pod, node *metav1.ObjectMeta) {
	copyKeys(&pod.Labels, node.Labels, corev1.LabelTopologyZone, corev1.LabelTopologyRegion)
	copyKeys(&pod.Labels, node.Labels, s.FromNode()...)
	copyKeys(&pod.Annotations, node.Annotations, s.FromNode()...)
}

func copyKeys(to *map[string]string, from map[string]string, keys ...string) {
	for _, key := range keys {
		value, found := from[key]
		if _, taken := (*to)[key]; taken || !found {
			continue
		}
		if *to == nil {
			*to = map[string]string{}
		}
		(*to)[key] = value
	}
}

func parseFromNode(template *metav1.ObjectMeta) (keys []string, errs Errors) {
	keys = strings.FieldsFunc(template.Annotations[AnnotationFromNode], func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	slices.Sort(keys)
	keys = slices.Compact(keys)
	if len(keys) > maxFromNode {
		return nil, Errors{{Annotation: AnnotationFromNode, Text: fmt.Sprintf("has %d keys: list at most %d", len(keys), maxFromNode)}}
	}
	for _, key := range keys {
		if problem := keyProblem(key, template); problem != "" {
			errs = append(errs, Error{Annotation: AnnotationFromNode, Text: fmt.Sprintf("cannot copy %.100q: %s", key, problem)})
		}
	}
	return keys, errs
}

func keyProblem(key string, template *metav1.ObjectMeta) string {
	_, isLabel := template.Labels[key]
	_, isAnnotation := template.Annotations[key]
	switch {
	case len(content.IsLabelKey(key)) > 0:
		return `it is not a valid key of a label or annotation; list only keys, as in "rack, example.com/uplink"`
	case slices.ContainsFunc(reservedPrefixes, func(prefix string) bool { return strings.HasPrefix(strings.ToLower(key), prefix) }):
		return "the key is reserved, because it affects how the pod is run or managed; use another key on the Nodes"
	case isLabel || isAnnotation:
		return "the pod template sets this key itself; remove it from the template's metadata, or use another key on the Nodes"
	}
	return ""
}
