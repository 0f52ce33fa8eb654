package daemonset

import "strings"

// jobPrefix begins the name of the internal DaemonSet that stands for a Job. No real DaemonSet can have such a name. The pods of an
// internal DaemonSet are named after its Job, and owned by it.
const jobPrefix = "job:"

// NameForJob returns the name of the internal DaemonSet of a Job.
func NameForJob(job string) string { return jobPrefix + job }

// JobOf is the inverse of NameForJob. It returns any other name unchanged, and false.
func JobOf(daemonSet string) (job string, ok bool) { return strings.CutPrefix(daemonSet, jobPrefix) }

// IsJob reports whether a name is a result of NameForJob.
func IsJob(daemonSet string) bool { return strings.HasPrefix(daemonSet, jobPrefix) }
