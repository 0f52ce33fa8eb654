package report

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
)

// This file lets a command that waits show why pods do not work, and recognize a cause that it has shown before.

// probePatience is how long a readiness probe may fail before that is an error. Most daemons fail their first probe.
const probePatience = 10 * time.Second

// HasError reports whether a host's pod, or its next pod, has an error, so that it is not only slow.
func HasError(h whyinfo.Host, now time.Time) bool {
	switch h.Reason {
	case "":
		return false
	case reasons.Aside, reasons.SurgePodFails:
		return true
	case reasons.ReadinessProbe:
		return h.Since != nil && now.Sub(h.Since.Time) >= probePatience
	}
	return HasFailedToStart(h, 0)
}

// kindOf returns one value for all the reasons that a failing container passes through.
func kindOf(h whyinfo.Host) string {
	switch h.Reason {
	case reasons.Error, reasons.Completed, reasons.OOMKilled, reasons.StartError, reasons.RunContainerError, reasons.Unstable:
		return reasons.CrashLoopBackOff
	}
	return ReasonOf(h)
}

// Trouble is the cause that a group of hosts has in common.
type Trouble struct {
	// Line names the hosts and the cause.
	Line string
	// Kind is equal for similar causes in one revision. Detail distinguishes them; it is "" if only the kind is known.
	Kind, Detail string
}

// DiagnoseTrouble returns the causes of the matching hosts that report a reason. It requests one pod for each group of hosts.
func DiagnoseTrouble(pods Pods, why *whyinfo.Why, match func(whyinfo.Host) bool) (list []Trouble) {
	matching := slices.DeleteFunc(slices.Clone(why.Hosts), func(h whyinfo.Host) bool { return h.Reason == "" || !match(h) })
	groups := GroupHosts(matching)
	for _, g := range groups[:min(len(groups), MaxDiagnosed)] {
		h, hosts := g.First, daemonset.Named(g.Names)
		t := Trouble{Line: h.Message, Kind: kindOf(h)}
		switch h.Reason {
		case reasons.Aside:
			t.Line = diagnoseAside(pods, why.Namespace, why.Name, h.Host, h.Message)
			t.Detail = WithoutVariables(strings.ReplaceAll(t.Line, h.Pod, ""))
		case reasons.SurgePodFails: // the name of that pod is known only on its own host
		default:
			t = diagnoseFailingPod(pods, why.Namespace, h)
			if !h.Current {
				hosts += " (old pod)"
			}
		}
		if t.Line != "" {
			list = append(list, Trouble{Line: hosts + ": " + t.Line, Kind: h.RevisionHash + " " + t.Kind, Detail: t.Detail})
		}
	}
	return list
}

// diagnoseFailingPod returns no Line if a container has exited, but runs again by the time that its pod is read.
func diagnoseFailingPod(pods Pods, namespace string, h whyinfo.Host) Trouble {
	t := Trouble{Line: h.Message, Kind: kindOf(h)}
	ctx, cancel := context.WithTimeout(context.Background(), podReadTimeout)
	defer cancel()
	pod, err := pods.Pod(ctx, namespace, h.Pod)
	if err != nil {
		return t // the host has sent a short reason
	}
	d, exit := diagnosePod(pods, pod)
	t.Line = cmp.Or(d.Message, h.Message)
	switch {
	case exit != "":
		t.Kind, t.Detail = reasons.CrashLoopBackOff, exit
	case t.Kind == reasons.CrashLoopBackOff:
		t.Line = d.Message
	case t.Kind != reasons.ImagePullBackOff && t.Kind != reasons.ReadinessProbe:
		t.Detail = WithoutVariables(strings.ReplaceAll(t.Line, h.Pod, ""))
	}
	return t
}

// variables matches the words with a digit, such as counts, times and IDs, and the padding of columns.
var variables = regexp.MustCompile(`\S*\d\S*|\s+`)

// WithoutVariables returns a key that is equal for texts which differ only in their numbers.
func WithoutVariables(text string) string { return variables.ReplaceAllString(text, "") }
