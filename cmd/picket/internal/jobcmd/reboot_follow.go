package jobcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/picketd/picket/cmd/picket/internal/cli"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	rebootPollInterval = time.Second
	// replicationPatience is how long a host may lack a Job that another host has created, or the last status of a host.
	replicationPatience = 5 * time.Second
	// finishPatience is how long after a deadline the doors may take to fail the Job. If no door is left, that never happens.
	finishPatience = time.Minute
)

// followExisting follows the Job in the arguments, or else the latest one.
func (c *rebootCommand) followExisting(ctx context.Context, args []string) (err error) {
	var j *batchv1.Job
	if len(args) == 0 {
		j, err = c.latestJob(ctx)
	} else {
		_ = wait.PollUntilContextTimeout(ctx, rebootPollInterval, replicationPatience, true, func(context.Context) (bool, error) {
			j, err = c.client.BatchV1().Jobs(c.namespace).Get(ctx, jobArgument(args[0]), metav1.GetOptions{})
			return !apierrors.IsNotFound(err), nil
		})
	}
	switch {
	case err != nil:
		return err
	case j == nil:
		return errors.New("there is no Job that reboots hosts")
	case !job.OptionsOf(j).Reboots():
		return fmt.Errorf("job/%s reboots no hosts. Run: picket why %s", j.Name, jobTarget(j))
	}
	fmt.Fprintf(c.text, "Following job.batch/%s\n", j.Name)
	return c.followJob(ctx, j)
}

// followJob prints the progress and the result of a Job.
func (c *rebootCommand) followJob(ctx context.Context, j *batchv1.Job) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt)
	defer stop()
	r, err := (&rebootFollower{job: j, fetch: jobClient{c.client, j}.report, out: c.text, warnings: cli.Escaping(c.streams.ErrOut)}).follow(ctx)
	if err != nil {
		return err
	}
	printRebootResult(c.text, j, r)
	if err := cli.PrintResult(c.output, r, c.streams.Out, func(io.Writer) error { return nil }); err != nil {
		return err
	}
	if !isRebootComplete(r) {
		return cmdutil.ErrExit
	}
	return nil
}

// isRebootComplete reports whether the Job has succeeded on all hosts that it was created for.
func isRebootComplete(r *job.Report) bool {
	return r.State == reasons.Complete && !slices.ContainsFunc(r.Hosts, func(h job.Host) bool { return h.State != job.Succeeded })
}

// rebootFollower polls a Job until it has finished. It tolerates errors, because the host that it asks may be rebooting.
type rebootFollower struct {
	job           *batchv1.Job
	fetch         func(context.Context) (*job.Report, error)
	out, warnings io.Writer

	printed    map[string]bool // the lines about hosts; another door may be behind, and would repeat them
	obstacle   string          // why the Job does not run, at the last poll
	polls      int             // since obstacle changed
	failing    bool            // the last request failed
	progressed time.Time
	found      time.Time // when a host last had the Job
}

func (f *rebootFollower) follow(ctx context.Context) (*job.Report, error) {
	f.printed, f.progressed, f.found = map[string]bool{}, time.Now(), time.Now()
	options := job.OptionsOf(f.job)
	patience, hints := options.Deadline+options.Settle+finishPatience, strings.TrimSpace(rebootHints(f.job))
	for {
		r, err := f.fetch(ctx)
		interval := rebootPollInterval
		switch {
		case ctx.Err() != nil:
			return nil, fmt.Errorf("interrupted, but job/%s continues to reboot hosts.\n%s", f.job.Name, hints)
		case errors.Is(err, errJobDeleted):
			if time.Since(f.found) > replicationPatience {
				return nil, fmt.Errorf("job/%s was deleted before it finished. A host that had begun its reboot completes it", f.job.Name)
			}
		case apierrors.IsForbidden(err), apierrors.IsUnauthorized(err):
			return nil, fmt.Errorf("cannot follow job/%s, which continues to reboot hosts: %w", f.job.Name, err)
		case err != nil:
			f.warn(err)
		default:
			f.printProgress(r)
			if r.Finished != nil {
				return f.awaitLastStatuses(ctx, r), nil
			}
			interval *= time.Duration(1 + len(r.Hosts)/500)
		}
		if time.Since(f.progressed) > patience {
			return nil, fmt.Errorf("job/%s has reported no progress for %s, and has not finished. Run: picket status\n%s", f.job.Name, patience, hints)
		}
		chans.Sleep(ctx, interval)
	}
}

// awaitLastStatuses returns the final report of a finished Job. The finish can arrive before the last statuses of the hosts.
func (f *rebootFollower) awaitLastStatuses(ctx context.Context, r *job.Report) *job.Report {
	_ = wait.PollUntilContextTimeout(ctx, rebootPollInterval/4, replicationPatience, true, func(ctx context.Context) (bool, error) {
		if !slices.ContainsFunc(r.Hosts, mayBeOutdated) {
			return true, nil
		}
		if next, err := f.fetch(ctx); err == nil && next.Finished != nil {
			r = next
		}
		return false, nil
	})
	for i, h := range r.Hosts {
		if h.Reason == job.HostNoDetails || (r.Reason == job.ReasonCompleted && mayBeOutdated(h)) {
			h.State, h.Reason, h.Message = job.Succeeded, job.HostNoDetails, ""
			if r.Hosts[i].State == job.Rebooting || job.OptionsOf(f.job).Reboot == job.RebootAlways {
				h.Reason = ""
			}
			r.Hosts[i] = h
		}
	}
	f.printProgress(r)
	return r
}

// mayBeOutdated reports whether a host of a finished Job probably has a newer status.
func mayBeOutdated(h job.Host) bool {
	return !h.Unreachable && (h.Reason == job.HostNoDetails || h.State == job.Running || h.State == job.Rebooting)
}

func (f *rebootFollower) warn(err error) {
	if !f.failing {
		fmt.Fprintf(f.warnings, "Warning: cannot read the progress, perhaps because the host that serves it is rebooting; retrying: %v\n", err)
	}
	f.failing, f.found = true, time.Now()
}

func (f *rebootFollower) printProgress(r *job.Report) {
	f.failing, f.found = false, time.Now()
	for _, h := range r.Hosts {
		quiet := h.State == job.Waiting || h.State == job.Running || h.State == job.Missed || h.State == job.NotPlaced || h.Reason == job.HostNoDetails
		waits := h.Reason == job.HostBusy || h.Reason == job.HostCheckingBefore
		if line := h.Node + ": " + describeReboot(h); (!quiet || waits) && !f.printed[line] {
			f.printed[line], f.progressed = true, time.Now()
			f.printLine(line)
		}
	}
	obstacle := ""
	if r.State == reasons.Blocked || r.State == reasons.Held || r.State == job.JobSuspended {
		obstacle = r.Message
	}
	f.polls++
	if obstacle != f.obstacle {
		f.obstacle, f.polls = obstacle, 0
	}
	if obstacle != "" && f.polls == 2 { // most obstacles last only a moment
		f.printLine(obstacle)
	}
	if r.State == reasons.Held || r.State == job.JobSuspended || r.Reason == reasons.OtherReboot || len(r.Waves) > 0 || job.OptionsOf(f.job).HasPod {
		f.progressed = time.Now() // the deadline does not limit these
	}
}

func (f *rebootFollower) printLine(line string) {
	fmt.Fprintln(f.out, time.Now().Format(time.TimeOnly), line)
}

// isRebooted reports whether a host has rebooted and is back in service.
func isRebooted(h job.Host) bool {
	return h.State == job.Succeeded && h.Reason != job.HostRebootNotRequired && h.Reason != job.HostNoDetails && h.Reason != job.HostRelapsed
}

func describeReboot(h job.Host) string {
	switch {
	case isRebooted(h):
		return "rebooted, and its daemons are available"
	case h.State.IsFailure():
		return "failed: " + h.Message
	case h.Message == "":
		return strings.ToLower(string(h.State))
	}
	return h.Message
}

// printRebootResult prints the result of a finished Job.
func printRebootResult(out io.Writer, j *batchv1.Job, r *job.Report) {
	rebooted, skipped := 0, 0
	others := map[string][]string{} // by description
	for _, h := range r.Hosts {
		what := ""
		switch {
		case isRebooted(h):
			rebooted++
		case h.Reason == job.HostNoDetails:
			what = "Succeeded, but did not report whether a reboot was required"
		case h.Reason == job.HostRelapsed:
			what = "Failed after its turn"
		case h.State == job.Succeeded:
			skipped++
		case h.State == job.Missed:
			what = "Not rebooted (" + h.Message + ")"
		case h.State == job.NotPlaced:
			what = "Not rebooted (the host no longer matches the selection)"
		case h.State.IsFailure():
			what = "Failed"
		default:
			what = "Still rebooting"
		}
		if what != "" {
			others[what] = append(others[what], h.Node)
		}
	}
	summary := "Rebooted " + cli.Pluralize(rebooted, "host")
	if skipped > 0 {
		summary += "; " + cli.Pluralize(skipped, "host") + " required no reboot"
	}
	fmt.Fprintf(out, "\n%s.\n", summary)
	for _, what := range slices.Sorted(maps.Keys(others)) {
		fmt.Fprintf(out, "%s: %s\n", what, daemonset.Named(others[what]))
	}
	if r.State == reasons.Failed {
		fmt.Fprintf(out, "The Job has failed, and no further host will reboot: %s.\n", r.Message)
	}
	if r.State == reasons.Failed || r.Counts.Missed > 0 {
		cli.PrintWithCommand(out, "To see all hosts, and to remove the Job from picket status:", "picket why "+jobTarget(j)+"\n    picket delete "+jobTarget(j))
	}
}
