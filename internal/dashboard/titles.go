package dashboard

import (
	"cmp"
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/failure"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/spec/statusof"
)

// daemonSetTitles has the titles for the reasons of pods and rollouts that have a more specific title than the default.
var daemonSetTitles = map[string]string{
	daemonset.CodeCrashLoopBackOff.String():           "Container keeps crashing",
	daemonset.CodeOOMKilled.String():                  "Container ran out of memory",
	daemonset.CodeError.String():                      "Container exited with an error",
	daemonset.CodeImagePullBackOff.String():           "Image pull failed",
	daemonset.CodeErrImageNeverPull.String():          "Image is missing",
	daemonset.CodeInvalidImageName.String():           "Image name is invalid",
	daemonset.CodeCreateContainerConfigError.String(): "Container cannot be created",
	daemonset.CodeCreateContainerError.String():       "Container cannot be created",
	daemonset.CodeRunContainerError.String():          "Container cannot start",
	daemonset.CodeStartError.String():                 "Container cannot start",
	daemonset.CodeProbe.String():                      "Readiness probe failed",
	daemonset.CodeAside.String():                      "New pod cannot be created",
	daemonset.CodeSurgeFails.String():                 "New pod is not ready",
	reasons.NoPod:                                     "Pod is missing",
	reasons.Unstable:                                  "Pod is unstable",
	reasons.Blocked:                                   "Rollout is blocked",
	reasons.Delayed:                                   "Rollout is delayed",
	reasons.RolledBack:                                "Update was rolled back",
	string(failure.ConditionAtRisk):                   "Update may fail",
	reasons.Retrying:                                  "Failed update is retried",
	reasons.ConfigOutdated:                            "Configuration is outdated",
	reasons.FallbackImage:                             "Image tag lookup failed",
	reasons.RegistryRefused:                           "Image tag lookup failed",
	reasons.RegistryUnreachable:                       "Image tag lookup failed",
	reasons.InvalidOverrides:                          "Overrides are invalid",
	string(condition.PodRequestsRefused.Type):         condition.PodRequestsRefused.Title,
}

// jobTitles has the titles for the reasons of Jobs that have not failed.
var jobTitles = map[string]string{
	reasons.HostsMissed:     "Job missed hosts",
	reasons.HostUnreachable: "Job is blocked",
	reasons.HostNotReady:    "Job is blocked",
	reasons.HostsFailed:     "Job is failing",
}

// titleOf returns the heading of a problem. It depends first on what has the problem, so an unknown reason, such as one from a newer
// release or from a daemon, also gets a meaningful title. node is the first host of the problem.
func titleOf(p report.Problem, node *corev1.Node) string {
	switch {
	case p.Job != "":
		return cmp.Or(jobTitles[p.Reason], "Job has failed")
	case p.DaemonSet != "" && len(p.Hosts) == 0:
		return cmp.Or(daemonSetTitles[p.Reason], "DaemonSet is not available")
	case p.DaemonSet != "":
		return cmp.Or(daemonSetTitles[p.Reason], "Pod is not ready")
	}
	if _, found := report.DaemonConditions(node)[corev1.NodeConditionType(p.Reason)]; found {
		return "Daemon reports a host problem"
	}
	ready := statusof.Node(node, corev1.NodeReady)
	switch {
	case p.Reason != ready.Reason:
		return hostTitle(p.Reason)
	case ready.Status == corev1.ConditionFalse:
		return condition.Ready.Title
	}
	return "Host is unreachable"
}

// hostTitle returns the title for a Node condition, or for a problem that the report finds itself.
func hostTitle(reason string) string {
	switch reason {
	case reasons.OtherGossipKeys:
		return "Gossip keys differ"
	case reasons.OtherAuthorities:
		return "CA bundle differs"
	case reasons.RebootOverdue:
		return "Host has not returned from its reboot"
	}
	row, _ := condition.Lookup(corev1.NodeConditionType(reason))
	return cmp.Or(row.Title, splitWords(reason))
}

var wordStart = regexp.MustCompile(`[A-Z][a-z]`)

// splitWords converts the type of a newer release's condition to words: "FanBroken" becomes "Fan broken".
func splitWords(name string) string {
	if name == "" {
		return "Host has a problem"
	}
	return name[:1] + wordStart.ReplaceAllStringFunc(name[1:], func(start string) string { return " " + strings.ToLower(start) })
}
