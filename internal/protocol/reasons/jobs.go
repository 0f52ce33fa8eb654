package reasons

// Jobs.
//
// `picket why job/NAME` shows the state and the reason of each host. A Job can also fail with [DeadlineExceeded](#deadlineexceeded),
// [HostLost](#hostlost), [NoHosts](#nohosts), [ProgressDeadlineExceeded](#progressdeadlineexceeded) or [RebootFailed](#rebootfailed), and
// wait with [WaveHeld](#waveheld) or [WindowClosed](#windowclosed). A Job that has failed never continues: fix the cause, and create a new
// Job for the remaining hosts. The reason for which a Job has finished is also the reason of an event on the Job.
const (
	// Appears as: reason of a failed Job, problem in `picket status`
	// Cause: A host has failed in all its attempts, or cannot reboot.
	// Fix: Run `picket why job/NAME`, and read the logs of the failed pod.
	_ = "BackoffLimitExceeded"

	// Appears as: reason of the Job condition `Blocked`, problem in `picket status`
	// Cause: The Job waits for a host that is not Ready, has not synced with its peers, cannot list its containers, or has not responded
	// for 30 seconds.
	// Fix: Repair the host before the progress deadline. On a door, `picket why job/NAME` prints a command that lets the other hosts
	// continue.
	HostNotReady = "HostNotReady"

	// Appears as: problem in `picket status`
	// Cause: A Job with `picket.io/on-failure: Continue` has failed on some hosts, and continues on the others.
	// Fix: Run `picket why job/NAME`. To stop the Job, delete it.
	HostsFailed = "HostsFailed"

	// Appears as: reason of the Job condition `Complete`, problem in `picket status`
	// Cause: The Job has succeeded on all hosts that ran it. Other hosts were unreachable from the start, or have lost their state since.
	// Fix: Run `picket why job/NAME` to list the missed hosts, and create a new Job for them.
	HostsMissed = "HostsMissed"

	// Appears as: reason of the Job condition `Blocked`, problem in `picket status`
	// Cause: An unreachable host counts against `parallelism`, or a door cannot reboot because another door is unreachable.
	// Fix: The same as for [HostNotReady](#hostnotready).
	HostUnreachable = "HostUnreachable"

	// Appears as: reason of the Job condition `Blocked`
	// Cause: Two doors have each accepted a Job that reboots hosts. Only the older Job runs.
	// Fix: Delete one of the Jobs, unless you want the hosts to reboot twice.
	OtherReboot = "OtherReboot"
)
