package daemonset

import (
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
)

// jobPrefix begins the name of the internal DaemonSet that stands for a Job. No real DaemonSet can have such a name. The pods of an
// internal DaemonSet are named after its Job, and owned by it.
const jobPrefix = "job:"

// NameForJob returns the name of the internal DaemonSet of a Job.
func NameForJob(job string) string { return jobPrefix + job }

// JobOf is the inverse of NameForJob. It returns any other name unchanged, and false.
func JobOf(daemonSet string) (job string, ok bool) { return strings.CutPrefix(daemonSet, jobPrefix) }

// IsJob reports whether a name is a result of NameForJob.
func IsJob(daemonSet string) bool { return strings.HasPrefix(daemonSet, jobPrefix) }

// isFinishedJob reports whether a status describes a Job's pod that has finished.
func (b *Blueprint) isFinishedJob(s Status) bool {
	isFinished := s.Phase == corev1.PodSucceeded || s.Phase == corev1.PodFailed
	return isFinished && IsJob(b.daemonSet)
}

// finishedState returns the state of main container i of such a pod. A status has one exit code, which is attributed to the first.
func (b *Blueprint) finishedState(s Status, i int) corev1.ContainerState {
	end := &corev1.ContainerStateTerminated{Reason: CodeCompleted.String(), StartedAt: metav1.NewTime(s.Created), FinishedAt: metav1.NewTime(s.Since)}
	switch {
	case s.Phase == corev1.PodSucceeded:
		// All containers have completed with exit code 0.
	case s.Job.Exited && i == 0:
		end.ExitCode, end.Reason = int32(s.Job.ExitCode), reasons.Error
	default:
		end.ExitCode, end.Reason, end.Message = 255, reasons.Unknown, "the exit code is unknown here; see the pod on its own host"
	}
	return corev1.ContainerState{Terminated: end}
}
