package daemonset

import (
	"maps"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/json"

	"github.com/picketd/picket/internal/spec/overrides"
)

// These annotations record a pod's Origin. Users cannot change them.
const (
	// AnnotationOverride is the number of the override that a pod was created from. A pod without an override does not have it.
	AnnotationOverride = "picket.io/override"
	// AnnotationNotOnNode lists the keys of picket.io/from-node that the Node did not have when the pod was created.
	AnnotationNotOnNode = "picket.io/not-on-node"
	// AnnotationCopied is Origin.Copied. The API does not show it.
	AnnotationCopied = "picket.io/copied"
)

// Origin is everything that a pod takes from its Node when it is created. A revision and an Origin determine the pod.
type Origin struct {
	Override int // 0 if none matches
	// Copied is the JSON of the labels and annotations that are copied from the Node; "" if there are none.
	Copied string
}

type copiedValues struct {
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// OriginFor returns the Origin of a pod that is created from a template on a Node now.
func OriginFor(template *corev1.PodTemplateSpec, node *corev1.Node) Origin {
	set := overrides.Of(template)
	var pod metav1.ObjectMeta
	set.CopyFromNode(&pod, &node.ObjectMeta)
	maps.DeleteFunc(pod.Labels, func(key, _ string) bool { _, own := template.Labels[key]; return own })
	return Origin{Override: set.Match(node.Labels), Copied: copiedValues{pod.Labels, pod.Annotations}.encode()}
}

// OriginOf returns the Origin that a pod was created with.
func OriginOf(pod *corev1.Pod) Origin {
	return Origin{Override: ParseOverride(pod.Annotations[AnnotationOverride]), Copied: pod.Annotations[AnnotationCopied]}
}

// ParseOverride reads a value of AnnotationOverride.
func ParseOverride(text string) int {
	if text == "" {
		return 0
	}
	n, _ := strconv.Atoi(text)
	return n
}

// CopiedLabels returns a value of Origin.Copied without the annotations.
func CopiedLabels(copied string) string {
	return copiedValues{Labels: decodeCopied(copied).Labels}.encode()
}

// CopiedFor returns a value of Origin.Copied without the zone and the region if a running pod lacks these labels.
func CopiedFor(running *corev1.Pod, copied string) string {
	c := decodeCopied(copied)
	for _, key := range []string{corev1.LabelTopologyZone, corev1.LabelTopologyRegion} {
		if !metav1.HasLabel(running.ObjectMeta, key) {
			delete(c.Labels, key)
		}
	}
	return c.encode()
}

func (c copiedValues) encode() string {
	if len(c.Labels)+len(c.Annotations) == 0 {
		return ""
	}
	text, _ := json.Marshal(c) // maps of strings cannot fail
	return string(text)
}

// decodeCopied treats damaged values as absent, so that AnnotationNotOnNode lists their keys.
func decodeCopied(copied string) (c copiedValues) {
	if copied != "" && json.Unmarshal([]byte(copied), &c) != nil {
		return copiedValues{}
	}
	return c
}

// addCopied adds copied values to a pod's metadata, but only with keys that the template allows.
func addCopied(pod *metav1.ObjectMeta, set *overrides.Set, copied string) {
	c := decodeCopied(copied)
	set.CopyFromNode(pod, &metav1.ObjectMeta{Labels: c.Labels, Annotations: c.Annotations})
	var missing []string
	for _, key := range set.FromNode() {
		if !metav1.HasLabel(*pod, key) && !metav1.HasAnnotation(*pod, key) {
			missing = append(missing, key)
		}
	}
	setOrRemove(pod, AnnotationNotOnNode, strings.Join(missing, ","))
}

// record adds the Origin to a pod's metadata.
func (o Origin) record(pod *metav1.ObjectMeta, set *overrides.Set) {
	addCopied(pod, set, o.Copied)
	setOrRemove(pod, AnnotationCopied, o.Copied)
	delete(pod.Annotations, AnnotationOverride)
	if o.Override > 0 {
		setOrRemove(pod, AnnotationOverride, strconv.Itoa(o.Override))
	}
}

// setOrRemove sets an annotation, or removes it if the value is empty.
func setOrRemove(pod *metav1.ObjectMeta, key, value string) {
	delete(pod.Annotations, key)
	if value != "" {
		metav1.SetMetaDataAnnotation(pod, key, value)
	}
}
