package manifest

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/spec/overrides"
)

// This file locates the errors and warnings about an override: first in the annotation, and then in the file.

// mergeKeys has the lists of a pod that a patch merges, each with the field that identifies an item. A patch replaces all other lists.
var mergeKeys = map[string]string{
	"containers": "name", "initContainers": "name", "env": "name", "volumes": "name", "imagePullSecrets": "name",
	"volumeMounts": "mountPath", "volumeDevices": "devicePath", "hostAliases": "ip",
}

var listSegment = regexp.MustCompile(`^\.(\w+)\[(\d+)\]`)

// patchPath converts the path of a field in the variant to its path in the annotation. An item that the patch lacks is identified by its
// name, as in "volumeMounts[/etc/tls]".
func (v *variant) patchPath(path string) string {
	rest, inPod := strings.CutPrefix(path, podPath)
	var pod, patch map[string]any
	data, err := json.Marshal(&v.ds.Spec.Template.Spec)
	if !inPod || err != nil || json.Unmarshal(data, &pod) != nil || json.Unmarshal(v.patch, &patch) != nil {
		return v.path
	}
	path = v.path
	for m := listSegment.FindStringSubmatch(rest); m != nil && mergeKeys[m[1]] != ""; m = listSegment.FindStringSubmatch(rest) {
		key, items, patchItems := mergeKeys[m[1]], objectsOf(pod[m[1]]), objectsOf(patch[m[1]])
		i, _ := strconv.Atoi(m[2])
		if i >= len(items) {
			break
		}
		pod, patch, rest = items[i], nil, rest[len(m[0]):]
		index := fmt.Sprint(pod[key])
		if j := slices.IndexFunc(patchItems, func(item map[string]any) bool { return item[key] == pod[key] }); j >= 0 {
			patch, index = patchItems[j], strconv.Itoa(j)
		}
		path += "." + m[1] + "[" + index + "]"
	}
	return path + rest
}

func objectsOf(list any) (objects []map[string]any) {
	items, _ := list.([]any)
	for _, item := range items {
		object, _ := item.(map[string]any)
		objects = append(objects, object)
	}
	return objects
}

// annotationLines returns a function that returns the lineSuffix of a path inside picket.io/overrides, and "" for other paths.
func annotationLines(template *corev1.PodTemplateSpec) func(path string) string {
	d := document{text: []byte(template.Annotations[overrides.Annotation]), start: 1}
	return func(path string) string {
		if inner, ok := strings.CutPrefix(path, overridesPath); ok && inner != "" {
			return lineSuffix(d.lineTree().fieldLine(inner))
		}
		return ""
	}
}

// lineSuffix ends the text of an error or warning, because field.Error has no place for a line.
func lineSuffix(line int) string {
	if line == 0 {
		return ""
	}
	return fmt.Sprintf(lineSuffixFormat, line)
}

const lineSuffixFormat = " (line %d of the annotation)"

var lineSuffixPattern = regexp.MustCompile(":?" + strings.Replace(regexp.QuoteMeta(lineSuffixFormat), "%d", `(\d+)`, 1) + "$")

// locate returns the line of a field in the file, and the text of the field's error or warning. It converts a lineSuffix if the annotation
// is a literal block (|), whose lines are lines of the file.
func (t *tree) locate(field, text string) (int, string) {
	node, line := t.find(field)
	m := lineSuffixPattern.FindStringSubmatch(text)
	if m == nil || node == nil || node.Style&yaml.LiteralStyle == 0 {
		return line, text
	}
	inner, _ := strconv.Atoi(m[1])
	return t.offset + node.Line + inner, strings.TrimSuffix(text, m[0])
}
