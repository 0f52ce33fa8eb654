package agent

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/daemonset"
)

const (
	// probeEvery is the pause between two probes of containerd. A probe that takes longer than that delays the host's turn.
	probeEvery = 500 * time.Millisecond
	// probeTimeout limits one probe.
	probeTimeout = 10 * time.Second
)

// runtimeProbe detects a containerd that accepts calls and does not answer them, while this host waits for its turn in an update. It
// affects only the planner, which treats the host like one whose containerd is stopped: the host does not begin its turn, and abstains
// after a few seconds. Pods and their workers are not told, so a slow answer restarts nothing.
type runtimeProbe struct {
	running     bool      // a goroutine sends probes
	silentSince time.Time // since when containerd has not answered; zero if it does
}

// markWarm marks the warm pods as not prepared while containerd does not answer. An error that a worker reports later is replaced, because
// it would make the host wait again before it abstains.
func (p *runtimeProbe) markWarm(warm []daemonset.Warm) {
	if p.silentSince.IsZero() {
		return
	}
	for i := range warm {
		w := &warm[i]
		if w.Prepared = false; w.Trouble == "" || w.TroubleSince.After(p.silentSince) {
			w.Trouble, w.TroubleSince = "ContainerdUnavailable: containerd does not answer", p.silentSince
		}
	}
}

// needsProbe reports whether the host has a next pod and its wave is open. At other times no host waits for its containerd.
func (l *loop) needsProbe(name types.NamespacedName, d *entry) bool {
	return d.object != nil && d.ownStatus.HasPod && !d.ownStatus.Updated && d.ownStatus.Code != daemonset.CodeWave && len(l.pods.Observed(name).Warm) > 0
}

// startProbe probes containerd in the background for as long as that is needed. It is called in the loop.
func (l *loop) startProbe(ctx context.Context, name types.NamespacedName, d *entry) {
	p := &d.probe
	if p.running || !l.needsProbe(name, d) {
		return
	}
	p.running = true
	runtime := l.runtime
	// report passes a result to the loop, and returns whether to continue. Only the last result of a probe may end the goroutine.
	report := func(silent time.Time, last bool) bool {
		again := make(chan bool, 1)
		err := l.do(ctx, func() error {
			if last && !l.needsProbe(name, d) {
				p.running, silent = false, time.Time{}
			}
			if silent.IsZero() != p.silentSince.IsZero() {
				p.silentSince, d.dirty = silent, true
			}
			again <- p.running
			return nil
		})
		return err == nil && <-again
	}
	go func() {
		for {
			asked, silent := l.now(), time.Time{}
			if !probeRuntime(ctx, runtime, func() { report(asked, false) }) {
				silent = asked
			}
			if !report(silent, true) {
				return
			}
			select {
			case <-time.After(probeEvery):
			case <-ctx.Done():
				return
			}
		}
	}()
}

// probeRuntime reports whether containerd answers a call. It calls slow, and continues to wait, if that takes longer than probeEvery.
func probeRuntime(ctx context.Context, runtime containerRuntime, slow func()) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	result := make(chan error, 1)
	go func() {
		_, err := runtime.Version(ctx)
		result <- err
	}()
	select {
	case err := <-result:
		return err == nil
	case <-time.After(probeEvery):
		slow()
		return <-result == nil
	}
}
