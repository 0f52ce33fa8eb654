package report

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/overrides"
)

// ChangedLabels lists the pods of a daemon set that were created for other node labels: another override matches their host now, or a
// value that was copied from the Node has changed. Such pods keep running, so they are not a problem.
type ChangedLabels struct {
	DaemonSet string   `json:"daemonSet"` // "namespace/name"
	Hosts     []string `json:"hosts"`
	Pods      []string `json:"pods"` // in the order of Hosts
	Message   string   `json:"message"`
	Command   string   `json:"command"` // replaces the pods
}

// DependsOnLabels reports whether the pods of a daemon set depend on the labels of their hosts. If so, even a settled daemon set may have
// pods that were created for other labels, which only its Why shows.
func DependsOnLabels(ds *appsv1.DaemonSet) bool {
	return overrides.Used(ds.Spec.Template.Annotations)
}

// addChangedLabels omits the pods of unreachable hosts, which cannot be replaced, and the pods that are already being replaced.
func (s *Status) addChangedLabels(ds DaemonSet) {
	if ds.Why == nil {
		return
	}
	c := ChangedLabels{DaemonSet: ds.Namespace + "/" + ds.Name}
	for _, h := range ds.Why.Hosts {
		isReplaceable := h.Placed && h.Pod != ""
		if h.LabelsChanged && isReplaceable && !slices.Contains([]string{reasons.Silent, reasons.Rebooting, reasons.Terminating}, h.State) {
			c.Hosts, c.Pods = append(c.Hosts, h.Host), append(c.Pods, h.Pod)
		}
	}
	switch len(c.Pods) {
	case 0:
		return
	case 1:
		c.Message = fmt.Sprintf("the pod on %s was created for other node labels, and keeps its settings until you replace it", c.Hosts[0])
	default:
		c.Message = fmt.Sprintf("the pods on %s were created for other node labels, and keep their settings until you replace them", daemonset.Named(c.Hosts))
	}
	c.Command = replaceCommand(ds.DaemonSet, c.Pods)
	s.LabelsChanged = append(s.LabelsChanged, c)
}

// maxDeletedPods limits the pods that a suggested command deletes, because a deletion ignores maxUnavailable.
const maxDeletedPods = 5

func replaceCommand(ds *appsv1.DaemonSet, pods []string) string {
	namespace := NamespaceFlag(ds.Namespace)
	command := "picket delete pod " + strings.Join(pods[:min(len(pods), maxDeletedPods)], " ") + namespace
	switch {
	case len(pods) == 1:
		return command
	case len(pods) <= maxDeletedPods:
		return command + "  # stops them at the same time"
	case ds.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType:
		return command + "  # stops them at the same time; picket status then lists the next pods"
	}
	return "picket rollout restart ds/" + ds.Name + namespace + "  # replaces all pods in a rolling update"
}

// HasOverrides reports whether a table of the hosts needs a column for OverrideText.
func HasOverrides(hosts []whyinfo.Host) bool {
	return slices.ContainsFunc(hosts, func(h whyinfo.Host) bool { return h.Override > 0 || h.LabelsChanged })
}

// OverrideText returns a host's override, such as "2 (role=db)" or "none, labels changed".
func OverrideText(h whyinfo.Host) string {
	text := overrideNumber(h.Override)
	if h.OverrideName != "" {
		text += " (" + h.OverrideName + ")"
	}
	return text + labelsRemark(h)
}

func overrideNumber(n int) string {
	if n == 0 {
		return "none"
	}
	return strconv.Itoa(n)
}

func labelsRemark(h whyinfo.Host) string {
	if h.LabelsChanged {
		return ", labels changed"
	}
	return ""
}
