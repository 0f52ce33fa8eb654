package report

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/podspec"
	"github.com/picketd/picket/internal/spec/revisionmeta"
)

// ImageAtRisk is an image that several hosts need, that only one host has, and that no registry serves. It does not affect Status.OK,
// because nothing fails while that host is up.
type ImageAtRisk struct {
	Image     string `json:"image"` // with its digest
	Host      string `json:"host"`
	DaemonSet string `json:"daemonSet"` // "namespace/name"
	Message   string `json:"message"`
	// Command copies the image to the other hosts. It contains SELECTOR if the user must select the hosts.
	Command string `json:"command"`
}

// addImages adds the images at risk that belong to one of the daemon sets.
func (s *Status) addImages(list []whyinfo.FleetImage, sets []DaemonSet, nodes []corev1.Node) {
	for _, i := range list {
		of := slices.IndexFunc(sets, func(ds DaemonSet) bool {
			return daemonset.HasOneOfSeveral(ds.Status) && slices.Contains(i.DaemonSets, ds.Namespace+"/"+ds.Name)
		})
		if of < 0 || len(i.Running) != 1 {
			continue
		}
		risk := ImageAtRisk{
			Image: i.Pinned(), Host: i.Running[0], DaemonSet: sets[of].Namespace + "/" + sets[of].Name,
			Message: fmt.Sprintf("only %s has this image, and it cannot be pulled from a registry: %s", i.Running[0], i.Registry),
			Command: "picket image pull " + i.Pinned() + hostsFlag(sets[of].DaemonSet, nodes),
		}
		s.Images = append(s.Images, risk)
	}
}

// addTagLookup reports a failed tag lookup. The failure is a problem if it may be why the rollout is incomplete, which it always is with a
// fallback image. Pods that run images that the registry has not confirmed get only a note. why may be nil.
func (s *Status) addTagLookup(ds *appsv1.DaemonSet, why *whyinfo.Why, line *DaemonSetLine) {
	c, command := ConditionOf(ds, daemonset.ConditionImages), whyCommand(ds)
	switch c.Reason {
	case reasons.LocalImages:
		line.Message, line.Command = c.Message, command
	case reasons.FallbackImage, reasons.RegistryRefused, reasons.RegistryUnreachable:
		runsEverywhere := isComplete(ds) || IsDoneWhereReachable(ds, true)
		mayBeCause := c.Reason == reasons.FallbackImage || why == nil || mayLackImages(ds, why, c.Reason)
		if !runsEverywhere && mayBeCause {
			switch setImage := setImageCommand(ds, wrongImages(why)); {
			case setImage == "":
			case why != nil && why.Rollout.Files != "":
				c.Message += ". " + revisionmeta.CorrectFiles(why.Rollout.Files)
			default:
				command = setImage
			}
			s.add(Problem{DaemonSet: ds.Namespace + "/" + ds.Name, Reason: c.Reason, Message: c.Message, Since: timeOrNil(c.LastTransitionTime), Command: command})
		}
	}
}

// mayLackImages reports whether a rollout may be waiting for the registry. A fleet without a registry runs the images that its hosts have,
// so an unreachable registry does not explain a container that has started. A refused tag may, because the image is not the intended one.
func mayLackImages(ds *appsv1.DaemonSet, why *whyinfo.Why, lookup string) bool {
	switch why.Rollout.State {
	case reasons.WaitingForReboot, reasons.Complete: // why is newer than ds, so a host may be back by now
		return false
	case reasons.Progressing, reasons.Blocked, reasons.Delayed:
		for _, c := range podspec.Containers(&ds.Spec.Template.Spec) {
			if c.ImagePullPolicy == corev1.PullAlways {
				return true
			}
		}
	}
	return slices.ContainsFunc(why.Hosts, func(h whyinfo.Host) bool {
		hasOtherCause := slices.Contains([]string{reasons.CrashLoopBackOff, reasons.ReadinessProbe, reasons.Other, reasons.CreateContainerConfigError}, kindOf(h))
		return HasProblem(h) && (!hasOtherCause || lookup == reasons.RegistryRefused)
	})
}

// hostsFlag returns the --hosts flag that selects the hosts of a daemon set. The flag cannot express affinity or taints.
func hostsFlag(ds *appsv1.DaemonSet, nodes []corev1.Node) string {
	on := labels.Set(ds.Spec.Template.Spec.NodeSelector)
	selected := 0
	for i := range nodes {
		if on.AsSelector().Matches(labels.Set(nodes[i].Labels)) {
			selected++
		}
	}
	switch {
	case selected != int(ds.Status.DesiredNumberScheduled):
		return " --hosts=SELECTOR"
	case len(on) > 0:
		return " --hosts=" + on.String()
	}
	return ""
}
