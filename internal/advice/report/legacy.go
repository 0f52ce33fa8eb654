package report

import (
	"regexp"
	"strings"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/daemonset"
	"github.com/picketd/picket/internal/advice/condition"
	"github.com/picketd/picket/internal/protocol/finding"
	"github.com/picketd/picket/internal/spec/podspec"
)

// This file recovers findings from the messages of releases below fleet level 8, which send none. Do not extend it: send a finding.

var workloadLine = regexp.MustCompile(`^(DaemonSet|Pod) ([a-z0-9-]+)/([a-z0-9.-]+): (.*)$`)

// legacyFinding returns the finding in a message of a Node condition. For most conditions it has only that message.
func legacyFinding(row condition.Row, message string) finding.Finding {
	f := finding.Finding{Message: message}
	switch row {
	case condition.PeerUnreachable:
		f.Cause = legacyCause(message)
		fallthrough
	case condition.PeerCannotJoin:
		if host, rest, found := strings.Cut(message, ": "); found {
			f.Host, f.Message = host, rest
		}
	case condition.PodsUnstable:
		if pod, found := daemonset.UnstablePodIn(message); found {
			f.Namespace, f.Pod = pod.Namespace, pod.Name
		}
	case condition.PodRequestsRefused:
		switch match := workloadLine.FindStringSubmatch(message); {
		case match == nil:
		case match[1] == "DaemonSet":
			f.Namespace, f.DaemonSet, f.Message = match[2], match[3], match[4]
		default:
			f.Namespace, f.Pod = match[2], match[3]
		}
	}
	return f
}

func legacyCause(message string) finding.Cause {
	switch {
	case strings.Contains(message, "; open "):
		return finding.PortBlocked
	case strings.Contains(message, "MTU"):
		return finding.LargePacketsLost
	}
	return ""
}

// legacyImages returns the wrong image names of a daemon set. why may be nil.
func legacyImages(ds *appsv1.DaemonSet, why *daemonset.Why) (found finding.Images) {
	messages, spec := "; "+ConditionOf(ds, daemonset.ConditionImages).Message, &ds.Spec.Template.Spec
	for _, c := range podspec.Containers(spec) {
		if strings.Contains(messages, "; "+c.Image+daemonset.ImageNotFound) {
			found.NotFound = append(found.NotFound, c.Image)
		}
	}
	if why == nil || len(found.NotFound) == 0 {
		return found
	}
	for _, h := range why.Hosts {
		if strings.Contains(h.Message, "ImagePull") {
			found.PullFails = append(found.PullFails, h.Host)
		}
	}
	return found
}
