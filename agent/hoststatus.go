package agent

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/hostinfo"
	"github.com/picketd/picket/agent/internal/nodes"
)

// reportContainerd publishes whether containerd answers.
func (l *loop) reportContainerd(up bool) {
	l.changeStatus(func(w *nodes.Status) { w.ContainerdUp = up })
}

// changeStatus changes this host's status and publishes it.
func (l *loop) changeStatus(change func(*nodes.Status)) {
	before, now := l.status, l.now()
	change(&l.status)
	if w := l.status; w.ContainerdUp != before.ContainerdUp || w.GoingDown != before.GoingDown || w.Deleted != before.Deleted || w.Outdated != before.Outdated {
		l.status.Since = now
	}
	for i := range l.status.Pressures {
		if p := &l.status.Pressures[i]; p.On != before.Pressures[i].On {
			p.Since = now
		}
	}
	_ = l.fleet.setStatus(nodes.StatusUnit, l.status.Encode())
	l.publishNode(l.node)
}

// updatePressure processes a measurement of this host's resources. When disk pressure begins, it first has unused images removed.
func (l *loop) updatePressure(s hostinfo.Supplies) {
	short, why := l.shortages.Thresholds.Short(s)
	changed := l.status
	for i, on := range l.shortages.Update(short, l.now()) {
		if p := &changed.Pressures[i]; p.On != on {
			p.On = on
			l.recordPressure(nodes.Pressure(i), on, why)
		}
	}
	if changed == l.status {
		return
	}
	if changed.Pressures[nodes.DiskPressure].On && !l.status.Pressures[nodes.DiskPressure].On {
		signal(l.diskPressureBegan)
	}
	l.changeStatus(func(w *nodes.Status) { w.Pressures = changed.Pressures })
}

func (l *loop) recordPressure(p nodes.Pressure, on bool, why string) {
	names, why := nodes.PressureNames[p], strings.TrimSuffix(why, "; ")
	event, because := names.EnoughEvent, ""
	if on {
		event, because = names.ShortEvent, " ("+why+")"
	}
	l.log.Warn("a condition of this host has changed", "condition", names.Condition, "status", on, "why", why)
	l.events.Record(l.node.Reference(), corev1.EventTypeNormal, event, fmt.Sprintf("Node %s status is now: %s%s", l.node.Name, event, because))
}

// pressureEvery is the kubelet's eviction monitoring period.
const pressureEvery = 10 * time.Second

// pressureJob measures the host. It does not run in the loop, which must not wait for a disk.
func (a *Agent) pressureJob() job {
	imagefs := ""
	return job{every: pressureEvery, first: true, run: func(ctx context.Context) error {
		if dir, err := a.imageStore(ctx); err == nil { // while containerd does not answer, the last directory is used
			imagefs = dir
		}
		r := hostinfo.Measure(a.cfg.DataDir, imagefs)
		refused := shorten(a.runtime.NetworkRefused())
		_ = a.loop.do(ctx, func() error { // after an error the loop has ended, or the next measurement reports it
			a.loop.updatePressure(r)
			a.loop.setProblem(nodes.ConditionNetwork, "ForwardingRefused", refused)
			return nil
		})
		return nil
	}}
}

func (a *Agent) imageStore(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
	defer cancel()
	return a.runtime.ImageStore(ctx)
}
