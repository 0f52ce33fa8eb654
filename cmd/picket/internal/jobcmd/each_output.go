package jobcmd

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"time"
	"unique"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/plan/job"
	"github.com/picketd/picket/internal/protocol/prunedlog"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// maxOutputRequests limits the concurrent requests for output, which the door forwards to the hosts.
	maxOutputRequests = 16
	// outputRetryTime is how long a failed request for output is repeated. The host's agent may be restarting.
	outputRetryTime = 10 * time.Second
)

// hostOutput is what a command wrote on one host, to stdout and stderr.
type hostOutput struct {
	text      unique.Handle[string] // equal outputs share their memory
	truncated bool
	pruned    bool // the host has removed the beginning
	err       error
}

// outputReader reads the output of hosts in the background. Only one goroutine may call its methods.
type outputReader struct {
	job     eachJob
	limit   int64
	slots   chan struct{}
	running sync.WaitGroup
	byHost  map[string]*hostOutput
	// pullErrors are by host. Read them only after wait.
	pullErrors map[string]*string
}

func newOutputReader(j eachJob, limit int64) *outputReader {
	return &outputReader{job: j, limit: limit, slots: make(chan struct{}, maxOutputRequests), byHost: map[string]*hostOutput{}, pullErrors: map[string]*string{}}
}

// start begins to read the output of a host, unless it has done so before or the host has no output.
func (r *outputReader) start(ctx context.Context, h job.Host) {
	hasRun := h.ExitCode != nil || h.State == job.Succeeded
	if r.byHost[h.Node] != nil || (!hasRun && (h.State != job.Running || h.Unreachable || h.Pod == "")) {
		return
	}
	output := &hostOutput{text: unique.Make("")}
	r.byHost[h.Node] = output
	if h.Pod == "" {
		output.err = errors.New("the host reports no pod")
		return
	}
	r.running.Go(func() {
		var text []byte
		text, output.err = r.read(ctx, h)
		if !hasRun && apierrors.IsBadRequest(output.err) { // the container has not started
			output.err = nil
		}
		text, output.pruned = bytes.CutPrefix(text, []byte(prunedlog.Notice))
		output.text, output.truncated = unique.Make(string(text[:min(int64(len(text)), r.limit)])), int64(len(text)) > r.limit
	})
}

// savePullError begins to read why a host cannot pull the image. Only the pod has that text, and the host deletes the pod when it gives up.
func (r *outputReader) savePullError(ctx context.Context, h job.Host) {
	isPullError := h.Reason == daemonset.CodeErrImagePull.String() || h.Reason == daemonset.CodeImagePullBackOff.String()
	if !isPullError || h.Pod == "" || r.pullErrors[h.Node] != nil {
		return
	}
	text := new(string)
	r.pullErrors[h.Node] = text
	r.running.Go(func() {
		r.slots <- struct{}{}
		*text = r.job.waitingReason(ctx, h.Pod)
		<-r.slots
	})
}

// read returns more bytes than the limit, if there are more.
func (r *outputReader) read(ctx context.Context, h job.Host) ([]byte, error) {
	var first time.Time
	for pause := minEachPause; ; pause = min(2*pause, maxEachPause) {
		r.slots <- struct{}{}
		if first.IsZero() {
			first = time.Now()
		}
		text, err := r.job.log(ctx, h.Pod, r.limit+1+int64(len(prunedlog.Notice)))
		<-r.slots
		if err == nil || h.State == job.Running || time.Since(first) > outputRetryTime {
			return text, err
		}
		if !chans.Sleep(ctx, pause) {
			return nil, err
		}
	}
}

// wait returns the outputs by host, when all requests have ended.
func (r *outputReader) wait() map[string]*hostOutput {
	r.running.Wait()
	return r.byHost
}
