package pod

import (
	"context"
	"errors"
	"fmt"
	goruntime "runtime"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/runtime"
)

const (
	// checkTries is how often a check that cannot be run is tried before the error is reported (the kubelet's maxProbeRetries).
	checkTries = 3
	// maxOutput is how many bytes of a check's output are kept, and of an HTTP body are read: the kubelet's 10 KiB.
	maxOutput = 10 << 10
	// networkChecks limits concurrent network probes. A probe without a response holds a connection until its timeout.
	networkChecks = 64
)

// Checks limits how many probes run at once, over all pods of an agent. nil: no limit.
type Checks struct{ exec, network chan struct{} }

// NewChecks returns the limits for one agent. A command in a container costs the host some 20 ms of CPU time, so few run at once.
func NewChecks() *Checks {
	return &Checks{exec: make(chan struct{}, 2*goruntime.NumCPU()), network: make(chan struct{}, networkChecks)}
}

// acquireSlot waits until the probe may run. ok is false if ctx is canceled first.
func (c *Checks) acquireSlot(ctx context.Context, probe *corev1.Probe) (free func(), ok bool) {
	if c == nil {
		return func() {}, true
	}
	slots := c.network
	if probe.Exec != nil {
		slots = c.exec
	}
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, true
	case <-ctx.Done():
		return nil, false
	}
}

// checkResult is the result of one check. The zero value is a pass.
type checkResult struct {
	failed bool
	warned bool // it passed, but with a warning
	output string
}

func checkFailure(format string, args ...any) checkResult {
	return checkResult{failed: true, output: fmt.Sprintf(format, args...)}
}

var errNoIP = errors.New("the pod has no IP")

// runCheck runs one check as soon as Checks permits. An error means that the check could not be run: it neither passed nor failed.
func (p *prober) runCheck(ctx context.Context, x probeTask) (a checkResult, err error) {
	free, ok := p.cfg.Checks.acquireSlot(ctx, x.probe)
	if !ok {
		return checkResult{}, ctx.Err()
	}
	defer free()
	if x.probe.Exec == nil {
		x.ip = p.cfg.reachableAt(x.ip)
	}
	for range checkTries {
		a, err = runHandler(ctx, p.cfg.Runtime, x)
		if err == nil || ctx.Err() != nil {
			break
		}
	}
	if err != nil && x.health != nil && !isRuntimeAway(err) { // as with Docker, for example if the image lacks the program
		return checkFailure("%v", err), nil
	}
	return a, err
}

// isRuntimeAway reports whether a check could not be run because the container does not run, or containerd is unavailable. Other events
// report that.
func isRuntimeAway(err error) bool {
	return errors.Is(err, runtime.ErrUnavailable) || errors.Is(err, runtime.ErrNotFound)
}

func runHandler(ctx context.Context, r Runtime, x probeTask) (checkResult, error) {
	timeout := secondsOr(x.probe.TimeoutSeconds, 1)
	switch h := x.probe.ProbeHandler; {
	case h.Exec != nil:
		return checkExec(ctx, r, x.id, expandStatic(h.Exec.Command, x.container.Env), timeout)
	case h.HTTPGet != nil:
		return checkHTTP(ctx, h.HTTPGet, x.container, x.ip, timeout)
	case h.TCPSocket != nil:
		return checkTCP(ctx, h.TCPSocket, x.container, x.ip, timeout)
	case h.GRPC != nil:
		return checkGRPC(ctx, h.GRPC, x.ip, timeout)
	}
	return checkResult{}, errors.New("the probe has no handler")
}

// limitedOutput keeps the first maxOutput bytes and discards the rest without an error. It is safe for concurrent use.
type limitedOutput struct {
	mu   sync.Mutex
	text strings.Builder
}

func (o *limitedOutput) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.text.Write(p[:min(len(p), maxOutput-o.text.Len())])
	return len(p), nil
}

func (o *limitedOutput) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}
