package pod

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// These labels of containers repeat the pod's annotations of the same names, so that a lost record can be rebuilt with the override and
// the values that the pod took from its Node.
const (
	LabelOverride = "picket.io/override"
	labelCopied   = "picket.io/copied"
)

// maxLabelValue leaves room for the key within containerd's limit of 4,096 bytes per label.
const maxLabelValue = 4000

func addOriginLabels(labels, annotations map[string]string) {
	if override := annotations[LabelOverride]; override != "" {
		labels[LabelOverride] = override
	}
	for i, rest := 0, annotations[labelCopied]; rest != ""; i++ {
		size := min(len(rest), maxLabelValue)
		for size < len(rest) && size > maxLabelValue-utf8.UTFMax && !utf8.RuneStart(rest[size]) {
			size--
		}
		labels[copiedKey(i)], rest = rest[:size], rest[size:]
	}
}

// CopiedOf returns the annotation picket.io/copied of a pod from the labels of one of its containers.
func CopiedOf(labels map[string]string) string {
	var copied strings.Builder
	for i := 0; labels[copiedKey(i)] != ""; i++ {
		copied.WriteString(labels[copiedKey(i)])
	}
	return copied.String()
}

func copiedKey(part int) string {
	if part == 0 {
		return labelCopied
	}
	return fmt.Sprintf("%s.%d", labelCopied, part)
}
