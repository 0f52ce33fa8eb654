package rollout

import (
	"context"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/internal/core"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/sys/chans"
)

const (
	// probeInterval is the pause between two probes of containerd. A probe that takes longer than that delays the host's turn.
	probeInterval = 500 * time.Millisecond
	probeTimeout  = 10 * time.Second
)

// needsProbe reports whether the host has a next pod and its wave and the window are open. At other times no host waits for its containerd.
func (m *Manager) needsProbe(name types.NamespacedName, d *specs.Entry) bool {
	own := &d.OwnStatus
	hasOldPod := own.HasPod && !own.Updated
	if d.Object == nil || !hasOldPod {
		return false
	}
	if own.Code == daemonset.CodeWave {
		return false
	}
	if d.Window(m.Now()).Holds(own.Revision) {
		return false
	}
	return len(m.localPods.Pods.Observed(name).Warm) > 0
}

// startProbe probes containerd in the background for as long as that is needed. It is called in the loop.
func (m *Manager) startProbe(ctx context.Context, name types.NamespacedName, d *specs.Entry) {
	p := &d.Probe
	if p.Running || !m.needsProbe(name, d) {
		return
	}
	p.Running = true
	runtime := m.Runtime
	// report passes a result to the loop, and returns whether to continue. Only the last result of a probe may end the goroutine.
	report := func(silent time.Time, last bool) bool {
		again := make(chan bool, 1)
		err := m.Do(ctx, func() error {
			if last && !m.needsProbe(name, d) {
				p.Running, silent = false, time.Time{}
			}
			// Only the first missed probe sets the time, so that later probes do not extend the wait before the host abstains.
			if silent.IsZero() != p.SilentSince.IsZero() {
				p.SilentSince = silent
				d.MarkDirty()
			}
			again <- p.Running
			return nil
		})
		return err == nil && <-again
	}
	go func() {
		for {
			asked := m.Now()
			responded := probeRuntime(ctx, runtime, func() { report(asked, false) })
			var silent time.Time
			if !responded {
				silent = asked
			}
			isNeeded := report(silent, true)
			if !isNeeded {
				return
			}
			slept := chans.Sleep(ctx, probeInterval)
			if !slept {
				return // the agent is stopping
			}
		}
	}()
}

// probeRuntime reports whether containerd responds to a call. If that takes longer than probeInterval, it calls slow and keeps waiting.
func probeRuntime(ctx context.Context, runtime core.ContainerRuntime, slow func()) bool {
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
	case <-time.After(probeInterval):
		slow()
		return <-result == nil
	}
}
