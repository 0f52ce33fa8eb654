package report

import (
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/podspec"
)

// This file recognizes two common mistakes whose fix is known: a wrong image name, and a missing ConfigMap or Secret.

// missingObject matches the kubelet's text for a missing ConfigMap or Secret, in a container's environment or in a volume.
var missingObject = regexp.MustCompile(`(?:CreateContainerConfigError|MountVolume\.SetUp).*: (configmap|secret) "([a-z0-9.-]+)" not found$`)

// createCommand returns the command that creates the object that a pod's message reports as missing; "" for other messages.
func createCommand(namespace, message string) string {
	m := missingObject.FindStringSubmatch(message)
	if m == nil {
		return ""
	}
	kind := strings.Replace(m[1], "secret", "secret generic", 1)
	return "picket create " + kind + " " + m[2] + NamespaceFlag(namespace) + " --from-literal=KEY=VALUE  # or apply its manifest"
}

// setImageCommand returns the command that replaces an image that the registry does not have; "" if no lookup had that result.
func setImageCommand(ds *appsv1.DaemonSet) string {
	messages, spec := "; "+ConditionOf(ds, daemonset.ConditionImages).Message, &ds.Spec.Template.Spec
	for _, c := range podspec.Containers(spec) {
		if strings.Contains(messages, "; "+c.Image+daemonset.ImageNotFound) {
			return "picket set image ds/" + ds.Name + " " + c.Name + "=IMAGE" + NamespaceFlag(ds.Namespace) + "  # or correct the manifest and apply it"
		}
	}
	return ""
}

// markConsequences marks the problems of a daemon set that follow from a wrong image name or a missing object.
func markConsequences(ds *appsv1.DaemonSet, why *daemonset.Why, problems []Problem) {
	wrongImage := setImageCommand(ds) != "" && slices.ContainsFunc(problems, func(p Problem) bool { return p.Reason == daemonset.ImagesRefused })
	missing := slices.ContainsFunc(problems, func(p Problem) bool { return missingObject.MatchString(p.Message) })
	// The wrong name is in the current revision, so it does not explain why a host cannot pull an older revision's image.
	oldImageFails := why != nil && slices.ContainsFunc(why.Hosts, func(h daemonset.WhyHost) bool {
		return !h.Current && ReasonOf(h) == daemonset.CodeImagePullBackOff.String()
	})
	// A rollout that has halted stays visible: it needs a decision, whatever the cause.
	blockedByPods := slices.Contains([]string{daemonset.BlockedByAsideHosts, daemonset.BlockedByFailingHost},
		ConditionOf(ds, daemonset.ConditionBlocked).Reason)
	for i := range problems {
		switch p := &problems[i]; p.Reason {
		case daemonset.RolloutBlocked:
			p.Consequence = blockedByPods && (wrongImage || missing)
		case daemonset.CodeImagePullBackOff.String():
			p.Consequence = wrongImage && !oldImageFails
		case daemonset.CodeAside.String(), daemonset.CodeSurgeFails.String():
			p.Consequence = wrongImage && strings.Contains(p.Message, "ImagePull")
		}
	}
}
