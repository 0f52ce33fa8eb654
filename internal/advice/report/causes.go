package report

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/podspec"
)

// This file recognizes two common mistakes whose fix is known: a wrong image name, and a missing ConfigMap or Secret.

// wrongImages returns the wrong image names of a daemon set. why may be nil.
func wrongImages(why *whyinfo.Why) finding.Images {
	if why == nil {
		return finding.Images{}
	}
	found, _ := finding.Decode[finding.Images](why.Annotations) // the annotation exists only if a name is wrong
	return found
}

// setImageCommand returns the command that replaces an image that the registry does not have; "" if no lookup had that result.
func setImageCommand(ds *appsv1.DaemonSet, images finding.Images) string {
	for _, c := range podspec.Containers(&ds.Spec.Template.Spec) {
		if slices.Contains(images.NotFound, c.Image) {
			return "picket set image ds/" + ds.Name + " " + c.Name + "=IMAGE" + NamespaceFlag(ds.Namespace) + "  # or correct the manifest and apply it"
		}
	}
	return ""
}

// markConsequences marks the problems of a daemon set that follow from a wrong image name or a missing object.
func markConsequences(ds *appsv1.DaemonSet, why *whyinfo.Why, problems []Problem) {
	images := wrongImages(why)
	wrongImage := setImageCommand(ds, images) != "" && slices.ContainsFunc(problems, func(p Problem) bool { return p.Reason == reasons.RegistryRefused })
	missing := slices.ContainsFunc(problems, func(p Problem) bool { return missingObject.MatchString(p.Message) })
	// The wrong name is in the current revision, so it does not explain why a host cannot pull an older revision's image.
	oldImageFails := why != nil && slices.ContainsFunc(why.Hosts, func(h whyinfo.Host) bool {
		return !h.Current && ReasonOf(h) == daemonset.CodeImagePullBackOff.String()
	})
	// A rollout that has halted stays visible: it needs a decision, whatever the cause.
	blockedByPods := slices.Contains([]string{reasons.CannotMakePod, reasons.HostUnavailable},
		ConditionOf(ds, daemonset.ConditionBlocked).Reason)
	for i := range problems {
		switch p := &problems[i]; p.Reason {
		case reasons.Blocked:
			p.Consequence = blockedByPods && (wrongImage || missing)
		case daemonset.CodeImagePullBackOff.String():
			p.Consequence = wrongImage && !oldImageFails
		case daemonset.CodeAside.String(), daemonset.CodeSurgeFails.String():
			p.Consequence = wrongImage && slices.Contains(images.PullFails, p.Hosts[0])
		}
	}
}

// foldDetails shows what happens next, and which contents a rollback has restored, with the problem of a daemon set that causes it.
func foldDetails(problems []Problem) {
	isDetail := func(p Problem) bool {
		return p.Reason == reasons.UpdateAtRisk || (p.Reason == reasons.ConfigOutdated && p.Consequence)
	}
	cause := slices.IndexFunc(problems, func(p Problem) bool { return !isDetail(p) && !p.Consequence && !p.IsProgress() })
	for i, p := range problems {
		if !isDetail(p) {
			continue
		}
		problems[i].Consequence = cause >= 0
		if cause >= 0 {
			problems[cause].Details = append(problems[cause].Details, p.Message)
		}
	}
}
