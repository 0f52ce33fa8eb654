package report

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/protocol/whyinfo"
	"github.com/picketd/picket/internal/spec/protect"
)

const (
	// refusalPatience is how long a manifest file may be refused before that is final. picketd tries it again after 30 seconds.
	refusalPatience = 35 * time.Second
	// crashPatience is how long a new pod may crash before that is final, for example while the service that it needs starts too.
	crashPatience = 20 * time.Second
	// crashLogLines is how many lines of a crashing container's log a problem has.
	crashLogLines = 10
)

// Evidence reads what explains a failure, with the rights of the user.
type Evidence interface {
	Pods
	// FailureLog is DescribeFailureLog.
	FailureLog(ctx context.Context, why *whyinfo.Why) string
}

// Conclude adds what a program needs that waits for the fleet: the progress of each daemon set, whether waiting can still end a problem,
// and the files and the log of a failure. sets are those of Build's input.
func (s *Status) Conclude(ctx context.Context, sets []DaemonSet, e Evidence, now time.Time) {
	for i := range s.Problems {
		switch p := &s.Problems[i]; p.Reason {
		case reasons.ManifestsOutdated, reasons.RolledBack:
			p.Final = true
		case reasons.ManifestsInvalid:
			p.Final = p.Since != nil && now.Sub(p.Since.Time) >= refusalPatience
		}
	}
	if isHeld(s.Formats) {
		return // the report has no daemon sets
	}

	j := judge{evidence: e, now: now, othersStart: slices.ContainsFunc(sets, isStillStarting)}
	for i, ds := range sets {
		s.DaemonSets[i].Progress = countedProgress(s.DaemonSets[i])
		if ds.Why != nil {
			s.DaemonSets[i].Progress = Progress(ds.Why) + s.describeErrors(ds.Why, now)
		}
		if p := s.mainProblem(ds); p != nil {
			j.conclude(ctx, ds, p)
		}
	}
}

// mainProblem returns the problem that best explains why a daemon set fails; nil if it has none.
func (s *Status) mainProblem(ds DaemonSet) *Problem {
	for _, fits := range []func(Problem) bool{
		func(p Problem) bool { return p.Final },
		func(p Problem) bool { return p.Pod != "" },
		func(p Problem) bool { return !p.IsProgress() },
	} {
		for i, p := range s.Problems {
			if p.DaemonSet == ds.Namespace+"/"+ds.Name && !p.Consequence && fits(p) {
				return &s.Problems[i]
			}
		}
	}
	return nil
}

// isStillStarting reports whether a daemon set creates its first pods without an error. Other daemons may crash until it runs.
func isStillStarting(ds DaemonSet) bool {
	if ds.Why == nil || ds.Why.Rollout.State != reasons.Progressing || ds.Why.Rollout.Available > 0 {
		return false
	}
	return !slices.ContainsFunc(ds.Why.Hosts, func(h whyinfo.Host) bool { return HasFailedToStart(h, 0) })
}

// judge holds the arguments of one call of Conclude.
type judge struct {
	evidence    Evidence
	now         time.Time
	othersStart bool
}

func (j judge) conclude(ctx context.Context, ds DaemonSet, p *Problem) {
	if p.Reason == reasons.ConfigOutdated && isComplete(ds.DaemonSet) {
		p.Final = true
	}
	if ds.Why == nil {
		return
	}
	p.Files = ds.Why.Rollout.Files
	switch hosts := hostsWithoutImage(ds); {
	case p.Final:
		p.Evidence = j.evidence.FailureLog(ctx, ds.Why)
	case len(hosts) > 0:
		p.Final, p.Evidence = true, "The pull has failed on "+daemonset.Named(hosts)
	default:
		p.Final = j.hasMissedFirstDeadline(ds)
	}
	if p.Evidence == "" {
		j.examineCrash(ctx, ds, p)
	}
	p.Evidence = strings.TrimSpace(p.Evidence)
}

// hostsWithoutImage returns the hosts that have failed to pull an image that the registry does not have. The registry's answer alone
// is not enough, because the hosts may have the image.
func hostsWithoutImage(ds DaemonSet) []string {
	images := wrongImages(ds.Why)
	if len(images.NotFound) == 0 {
		return nil
	}
	var hosts []string
	for _, h := range ds.Why.Hosts {
		podFails := h.Current && ReasonOf(h) == daemonset.CodeImagePullBackOff.String()
		if podFails || slices.Contains(images.PullFails, h.Host) {
			hosts = append(hosts, h.Host)
		}
	}
	return hosts
}

func (j judge) hasMissedFirstDeadline(ds DaemonSet) bool {
	if !StartsWithoutTrial(ds.DaemonSet) || ds.Why.Rollout.Available > 0 {
		return false
	}
	return slices.ContainsFunc(ds.Why.Hosts, func(h whyinfo.Host) bool {
		if h.Since == nil {
			return false
		}
		waited := j.now.Sub(h.Since.Time)
		return waited >= protect.ProgressDeadline(ds.Annotations) && HasFailedToStart(h, waited)
	})
}

// examineCrash adds the log of a new pod that crashes. Where the hosts do not limit its restarts, it applies the limit of protection.
func (j judge) examineCrash(ctx context.Context, ds DaemonSet, p *Problem) {
	i := slices.IndexFunc(ds.Why.Hosts, func(h whyinfo.Host) bool { return h.Current && HasFailedToStart(h, 0) })
	if i < 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*podReadTimeout)
	defer cancel()
	pod, err := j.evidence.Pod(ctx, ds.Namespace, ds.Why.Hosts[i].Pod)
	if err != nil {
		p.Evidence = "Cannot read the failed pod: " + err.Error()
		return
	}
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if !isCrashing(pod, c) {
			continue
		}
		p.Evidence = j.crashLog(ctx, pod, c)
		limit, applies := unenforcedRestartLimit(ds)
		hadTime := !j.othersStart && j.now.Sub(pod.CreationTimestamp.Time) >= crashPatience
		if applies && hadTime && int(c.RestartCount) >= limit {
			p.Final = true
			p.Evidence += adviseMoreRestarts(p.Evidence, limit)
		}
		return
	}
}

// unenforcedRestartLimit returns after how many restarts a client gives up on a revision. It does not apply if a pod of the revision
// works, or if the hosts will end the update themselves.
func unenforcedRestartLimit(ds DaemonSet) (limit int, applies bool) {
	limit, isSet := daemonset.MaxRestarts(ds.DaemonSet)
	if !isSet {
		limit, _ = strconv.Atoi(protect.OfConfigMap(nil)[protect.MaxRestarts]) // a built-in number
	}
	hostsDecide := (isSet || protect.RollsBack(ds.Annotations)) && !StartsWithoutTrial(ds.DaemonSet)
	works := slices.ContainsFunc(ds.Why.Hosts, func(h whyinfo.Host) bool {
		return h.Current && h.State == reasons.Available && !HasProblem(h)
	})
	return limit, !hostsDecide && !works
}

func (j judge) crashLog(ctx context.Context, pod *corev1.Pod, c corev1.ContainerStatus) string {
	options := corev1.PodLogOptions{Container: c.Name, Previous: c.State.Terminated == nil, LimitBytes: new(int64(maxLogBytes))}
	for lines := int64(crashLogLines); ; lines /= 2 { // the limit cuts off the end, so long lines leave room for fewer lines
		options.TailLines = new(lines)
		log, err := j.evidence.Log(ctx, pod, options)
		if err != nil {
			return "Cannot read the log of the failed pod: " + err.Error()
		}
		if len(log) < maxLogBytes || lines == 1 {
			return quoteLog(pod.Spec.NodeName, log)
		}
	}
}
