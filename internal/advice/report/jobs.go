package report

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// The Jobs of `picket each` have the label LabelManagedBy with the value ManagedByEach.
const (
	LabelManagedBy = "app.kubernetes.io/managed-by"
	ManagedByEach  = "picket-each"
)

// JobLine has the state of a Job, and the numbers of its hosts.
type JobLine struct {
	Namespace string      `json:"namespace"`
	Name      string      `json:"name"`
	Created   metav1.Time `json:"created"`
	State     string      `json:"state"` // one of package job's Job constants
	Desired   int32       `json:"desired"`
	Running   int32       `json:"running"`
	Succeeded int32       `json:"succeeded"`
	Failed    int32       `json:"failed"`
	Missed    int32       `json:"missed"`
	// Message and Command are a note, not a problem: the Job is suspended, or waits for a promotion or its window.
	Message string `json:"message,omitempty"`
	Command string `json:"command,omitempty"`
}

// IsDone reports whether the Job has succeeded on all its hosts.
func (l JobLine) IsDone() bool { return l.State == reasons.Complete && l.Missed == 0 }

// addJob adds the line of a Job, and at most one problem. Call it after addHosts.
func (s *Status) addJob(j *batchv1.Job) {
	state, c := job.StateOf(j)
	line := JobLine{
		Namespace: j.Namespace, Name: j.Name, Created: j.CreationTimestamp, State: state, Desired: int32(job.Desired(j)),
		Running: j.Status.Active, Succeeded: j.Status.Succeeded, Failed: j.Status.Failed, Missed: int32(job.MissedHosts(j)),
	}
	key, target := j.Namespace+"/"+j.Name, "job/"+j.Name+NamespaceFlag(j.Namespace)
	line.Command = resumeCommand(j, state, c.Reason, target)
	if line.Command != "" {
		line.Message = c.Message
	}
	s.Jobs = append(s.Jobs, line)
	p := Problem{Job: key, Reason: c.Reason, Message: c.Message, Since: timeOrNil(c.LastTransitionTime), Command: whyJobCommand(key)}
	switch finished := state == reasons.Complete || state == reasons.Failed; {
	case line.IsDone():
		return
	case finished:
		p.Command += "  # to clear this problem, run: picket delete " + target
	case j.Labels[LabelManagedBy] == ManagedByEach: // the command shows its user what happens
		return
	case state == job.JobFailing, state == reasons.Blocked && !s.isWaitExpected(c.Reason):
	case line.Failed > 0:
		p.Reason, p.Since = reasons.HostsFailed, nil
		p.Message = fmt.Sprintf("failed on %d of %d hosts so far, and continues", line.Failed, line.Desired)
	default:
		return
	}
	s.add(p)
}

// resumeCommand returns the command that continues a Job that waits for a user; "" for another Job.
func resumeCommand(j *batchv1.Job, state, reason, target string) string {
	switch {
	case reason == reasons.WindowClosed:
		return job.IgnoreWindowCommand(target)
	case state == reasons.Held:
		return "picket rollout promote " + target
	case state != job.JobSuspended:
		return ""
	case j.Spec.Suspend != nil && *j.Spec.Suspend:
		return "picket patch " + target + ` -p '{"spec":{"suspend":false}}'`
	}
	return "picket patch " + target + ` -p '{"spec":{"parallelism":1}}'`
}

// isWaitExpected reports whether reboots explain why a Job is blocked: it waits for an older Job, or all missing hosts are rebooting.
func (s *Status) isWaitExpected(reason string) bool {
	return reason == reasons.OtherReboot || (s.Hosts.Rebooting > 0 && s.Hosts.NotHeard+s.Hosts.NotReady == 0)
}

// JobHostGroup holds the hosts that have the same state and reason for a Job.
type JobHostGroup struct {
	First job.Host // represents the group; it has the earliest time of its hosts
	Names []string
}

// jobStateOrder lists the states that need attention first.
var jobStateOrder = []job.State{job.Failed, job.Interrupted, job.Missed, job.Rebooting, job.Running, job.Waiting, job.Succeeded, job.NotPlaced}

// GroupJobHosts groups hosts by state, reason, exit code and number of attempts. Groups with a problem come first.
func GroupJobHosts(hosts []job.Host) []*JobHostGroup {
	type key struct {
		state            job.State
		reason, exitCode string
		attempts         int
	}
	groups, found := []*JobHostGroup{}, map[key]*JobHostGroup{}
	for _, h := range hosts {
		k := key{h.State, h.Reason, ExitCodeText(h), h.Attempts}
		g := found[k]
		if g == nil {
			g = &JobHostGroup{First: h}
			found[k], groups = g, append(groups, g)
		}
		g.Names = append(g.Names, h.Node)
		if !h.Since.IsZero() && h.Since.Before(&g.First.Since) {
			g.First.Since = h.Since
		}
	}
	slices.SortStableFunc(groups, func(a, b *JobHostGroup) int {
		return cmp.Or(slices.Index(jobStateOrder, a.First.State)-slices.Index(jobStateOrder, b.First.State), len(b.Names)-len(a.Names))
	})
	return groups
}

// ExitCodeText returns the exit code of a host's last attempt; "" if there is none.
func ExitCodeText(h job.Host) string {
	if h.ExitCode == nil {
		return ""
	}
	return fmt.Sprint(*h.ExitCode)
}

// DiagnoseJobHost returns what a host knows about the failure of its pod of a Job, and the command that shows more. It returns nothing for
// a host that has no pod or is unreachable.
func DiagnoseJobHost(pods Pods, namespace string, h job.Host) Diagnosis {
	if h.Pod == "" || h.Unreachable {
		return Diagnosis{}
	}
	d := Diagnosis{Command: "picket logs " + h.Pod + NamespaceFlag(namespace)}
	ctx, cancel := context.WithTimeout(context.Background(), podReadTimeout)
	defer cancel()
	pod, err := pods.Pod(ctx, namespace, h.Pod)
	if err != nil {
		return d
	}
	d.Message = daemonset.ExplainPod(pod)
	if d.Message != "" {
		d.Command = cmp.Or(createCommand(namespace, d.Message), "picket describe pod "+h.Pod+NamespaceFlag(namespace))
		return d
	}
	containers := slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
	i := slices.IndexFunc(containers, func(c corev1.ContainerStatus) bool {
		return c.State.Terminated != nil && c.State.Terminated.ExitCode != 0
	})
	if i >= 0 {
		c, exit := containers[i], containers[i].State.Terminated
		output, _ := lastOutput(pods, pod, corev1.PodLogOptions{Container: c.Name}, exit)
		d.Message = fmt.Sprintf("container %s exited with code %d", c.Name, exit.ExitCode) + output
		if len(containers) > 1 {
			d.Command += " -c " + c.Name
		}
	}
	return d
}
