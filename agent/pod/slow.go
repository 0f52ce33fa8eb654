package pod

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/internal/protocol/reasons"
	"github.com/picketd/picket/internal/sys/waitfor"
)

// This file reports what a slow action waits for. A time limit alone would not do: a system call on a dead mount ignores it.

// slowAfter is when an action is first reported, and how often its subject is read again.
const slowAfter = 15 * time.Second

// slowAction is an action in progress that has been reported.
type slowAction struct {
	subject *waitfor.Subject // also identifies the action
	message string
	overdue bool // it has ignored its time limit
}

// subject returns what an action waits for, unless a step names something more exact.
func (a action) subject() string {
	switch a.kind {
	case actionEnsureImage:
		return "the pull of image " + a.image.Ref
	case actionSetUpPod, actionTearDownPod:
		return "the pod's namespaces and network"
	case actionPublishPorts, actionUnpublishPorts:
		return "the firewall rules of the pod's host ports"
	case actionMountVolumes, actionRemountVolumes, actionRefreshVolumes, actionCleanUp, actionReadMessage:
		return "the pod's files and volumes"
	case actionPostStart:
		return "the postStart hook of container " + a.name
	case actionPreStop:
		return "the preStop hook of container " + a.name
	}
	return "containerd to " + string(a.kind) + " " + a.name
}

// performWatched performs an action, and reports it while it is slow.
func (w *Worker) performWatched(ctx context.Context, a action) (event, error) {
	ctx, subject := waitfor.Track(ctx, a.subject())
	mayTakeLong := a.kind == actionEnsureImage || a.kind == actionPostStart || a.kind == actionPreStop
	done, tick := make(chan struct{}), time.NewTicker(slowAfter)
	defer tick.Stop()
	var result event
	var err error
	go func() {
		defer close(done)
		result, err = w.exec.perform(ctx, a)
	}()
	for waited := slowAfter; ; waited += slowAfter {
		select {
		case <-done:
			return func(m *machine, now time.Time) {
				m.slow = slices.DeleteFunc(m.slow, func(s slowAction) bool { return s.subject == subject })
				result(m, now)
			}, err
		case <-tick.C:
		}
		s := slowAction{subject: subject, message: "waiting for " + subject.String(), overdue: !mayTakeLong && waited > actionTimeout}
		w.post(func(m *machine, _ time.Time) {
			if m.recordSlow(s) && !mayTakeLong {
				w.log.Warn("a step of a pod is slow", "state", s.message)
				m.report(corev1.EventTypeWarning, reasons.SlowStep, "%s", s.message)
			}
		})
	}
}

// recordSlow adds or updates a slow action, and reports whether its message is new.
func (m *machine) recordSlow(s slowAction) bool {
	i := slices.IndexFunc(m.slow, func(known slowAction) bool { return known.subject == s.subject })
	if i < 0 {
		m.slow = append(m.slow, s)
		return true
	}
	isNew := m.slow[i].message != s.message
	m.slow[i] = s
	return isNew
}
