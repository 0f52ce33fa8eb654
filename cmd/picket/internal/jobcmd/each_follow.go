package jobcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// eachPatience is how long picket each waits for an API that does not respond, and for a Job that runs on no reachable host.
	eachPatience = 30 * time.Second
	// eachPatiencePerHost is added in large fleets, whose statuses spread more slowly.
	eachPatiencePerHost = 10 * time.Millisecond
	// lastOutputTimeout is how long the stop of an aborted run waits for the output so far.
	lastOutputTimeout = 3 * time.Second

	minEachPause, maxEachPause = 20 * time.Millisecond, time.Second
)

// Why picket each stops before all hosts have a result.
var (
	errJobDeleted  = errors.New("the Job was deleted")
	errEachStalled = errors.New("the Job could not continue")
	errEachTimeout = errors.New("--timeout passed")
	errInterrupted = errors.New("picket each was interrupted")
)

// eachJob reads the state of the Job of picket each.
type eachJob interface {
	// report returns errJobDeleted if the Job no longer exists.
	report(ctx context.Context) (*job.Report, error)
	// log returns the first limit bytes of a pod's output.
	log(ctx context.Context, pod string, limit int64) ([]byte, error)
	// waitingReason returns why a pod's container has not started; "" if that is unknown.
	waitingReason(ctx context.Context, pod string) string
}

// eachFollower waits for the hosts of a Job, and reads the output of each host as soon as the host has its result.
type eachFollower struct {
	job      eachJob
	outputs  *outputReader
	progress *eachProgress

	last *job.Report
	// answered is when the last report arrived. advanced is when a report last had new counts, or a reachable host that was running.
	answered, advanced time.Time
	// unsettled is when a report last had a pending host, or when the first report arrived.
	unsettled time.Time
}

func newEachFollower(j eachJob, limitBytes int64, progress *eachProgress) *eachFollower {
	now := time.Now()
	return &eachFollower{job: j, outputs: newOutputReader(j, limitBytes), progress: progress, last: &job.Report{}, answered: now, advanced: now}
}

// follow returns the result on the Job's hosts, and an error if it was interrupted or lost the Job. The result shows the other problems.
func (f *eachFollower) follow(ctx context.Context, timeout time.Duration) (*eachResult, error) {
	defer f.progress.clear()
	reading, stopReading := context.WithCancel(context.WithoutCancel(ctx))
	defer stopReading()
	limited, cancel := context.WithTimeoutCause(ctx, timeout, errEachTimeout)
	defer cancel()
	err := f.poll(limited, reading)
	if ctx.Err() != nil {
		err = errInterrupted
	}
	for _, h := range f.last.Hosts {
		f.outputs.start(reading, h)
	}
	limitReading := func() { time.AfterFunc(lastOutputTimeout, stopReading) }
	if err != nil {
		limitReading()
	}
	defer context.AfterFunc(ctx, limitReading)()
	result := newEachResult(f.last, f.outputs.wait(), err)
	result.addPullErrors(f.outputs.pullErrors)
	if errors.Is(err, errEachTimeout) || errors.Is(err, errEachStalled) {
		err = nil
	}
	return result, err
}

// poll returns nil when no further result is expected. It polls less often as the run gets longer, and if reports are expensive.
func (f *eachFollower) poll(ctx, reading context.Context) error {
	for began := time.Now(); ; {
		asked := time.Now()
		r, err := f.job.report(ctx)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, errJobDeleted):
			return err
		case err != nil && time.Since(f.answered) > eachPatience:
			return fmt.Errorf("cannot read the state of the Job: %v", err)
		case err != nil:
			f.advanced = time.Now() // for example, the command restarts picketd
		default:
			if done, err := f.observe(reading, r); done {
				return err
			}
		}
		pause := max(minEachPause, time.Since(began)/20, 4*time.Since(asked))
		chans.Sleep(ctx, min(pause, maxEachPause))
	}
}

// observe handles a report, and reports whether waiting is over.
func (f *eachFollower) observe(reading context.Context, r *job.Report) (done bool, err error) {
	f.answered = time.Now()
	running := slices.ContainsFunc(r.Hosts, func(h job.Host) bool { return h.State == job.Running && !h.Unreachable })
	if running || r.Counts != f.last.Counts {
		f.advanced = f.answered
	}
	pending := slices.ContainsFunc(r.Hosts, isPending)
	if pending || f.unsettled.IsZero() {
		f.unsettled = f.answered
	}
	f.last = r
	f.progress.show(r)
	for _, h := range r.Hosts {
		if !isPending(h) && !lacksPod(h) {
			f.outputs.start(reading, h)
		}
		f.outputs.savePullError(reading, h)
	}
	if !pending {
		return !slices.ContainsFunc(r.Hosts, lacksPod) || time.Since(f.unsettled) > outputRetryTime, nil
	}
	return time.Since(f.advanced) > eachPatience+time.Duration(len(r.Hosts))*eachPatiencePerHost, errEachStalled
}

// lacksPod reports whether a host has succeeded with an unknown pod. The Job's finish can arrive before the status that names the pod.
func lacksPod(h job.Host) bool { return h.State == job.Succeeded && h.Pod == "" }

func isPending(h job.Host) bool { return h.State == job.Waiting || h.State == job.Running }
