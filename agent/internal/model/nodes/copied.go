package nodes

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/picketd/picket/internal/plan/daemonset"
)

// maxCopied is the size above which a Report omits the copied annotations. The host itself still shows them on its pods.
const maxCopied = 16 << 10

// copiedValues is the format of Report.Copied. It is keyed by DaemonSet and not by pod, so that replacing a pod does not change the Report.
type copiedValues struct {
	Default string            `json:"default,omitempty"` // the most common value
	Others  map[string]string `json:"others,omitempty"`
}

// EncodeCopied returns Report.Copied for the values of daemonset.Origin.Copied, by DaemonSet. It is nil if all values are empty.
func EncodeCopied(byDaemonSet map[string]string) json.RawMessage {
	encoded := encodeCopied(byDaemonSet)
	if len(encoded) <= maxCopied {
		return encoded
	}
	labels := map[string]string{}
	for name, value := range byDaemonSet {
		labels[name] = daemonset.CopiedLabels(value)
	}
	return encodeCopied(labels)
}

func encodeCopied(byDaemonSet map[string]string) json.RawMessage {
	c, counts := copiedValues{Others: maps.Clone(byDaemonSet)}, map[string]int{}
	for _, value := range slices.Sorted(maps.Values(byDaemonSet)) {
		counts[value]++
		if counts[value] > counts[c.Default] {
			c.Default = value
		}
	}
	maps.DeleteFunc(c.Others, func(_, value string) bool { return value == c.Default })
	if c.Default == "" && len(c.Others) == 0 {
		return nil
	}
	encoded, _ := json.Marshal(c) // strings cannot fail
	return encoded
}

// CopiedBy returns daemonset.Origin.Copied of a DaemonSet's pod from Report.Copied.
func CopiedBy(encoded json.RawMessage, daemonSet string) string {
	var c copiedValues
	if len(encoded) == 0 || json.Unmarshal(encoded, &c) != nil {
		return ""
	}
	if value, differs := c.Others[daemonSet]; differs {
		return value
	}
	return c.Default
}
