package models

import (
	"context"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	kruntime "k8s.io/apimachinery/pkg/runtime"
	"k8s.io/kubectl/pkg/polymorphichelpers"

	"github.com/picketd/picket/agent"
	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/agent/internal/cache"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/protocol/reasons"
)

// modelVerdicts records which waiting clients would report success for a DaemonSet.
type modelVerdicts struct {
	of                    *appsv1.DaemonSet
	kubectl, helm3, helm4 bool
	held                  bool // picket's commands also succeed if the update waits for a promotion
	halted                bool
	text                  string
}

func (v modelVerdicts) allSucceed() bool { return v.kubectl && v.helm3 && v.helm4 }

func (m *modelRun) verdictsOf(ds *appsv1.DaemonSet) modelVerdicts {
	v, s := modelVerdicts{of: ds}, ds.Status
	brief := &appsv1.DaemonSet{Spec: appsv1.DaemonSetSpec{UpdateStrategy: ds.Spec.UpdateStrategy}, Status: s} // the rest is expensive to convert
	brief.Generation = ds.Generation
	content, err := kruntime.DefaultUnstructuredConverter.ToUnstructured(brief)
	m.Must(err)
	_, v.kubectl, err = (&polymorphichelpers.DaemonSetStatusViewer{}).Status(&unstructured.Unstructured{Object: content}, 0)
	m.Must(err)

	holds := func(c appsv1.DaemonSetConditionType) bool {
		return report.ConditionOf(ds, c).Status == corev1.ConditionTrue
	}
	observed, desired := s.ObservedGeneration == ds.Generation, s.DesiredNumberScheduled
	v.helm3 = observed && s.UpdatedNumberScheduled == desired && s.NumberReady >= desired-int32(m.maxUnavailable())
	v.helm4 = observed && !holds("Stalled") && !holds("Reconciling") && // the rules of kstatus
		min(s.CurrentNumberScheduled, s.UpdatedNumberScheduled, s.NumberAvailable, s.NumberReady) >= desired
	blocked := report.ConditionOf(ds, daemonset.ConditionBlocked)
	v.held = observed && holds(daemonset.ConditionBlocked) && blocked.Reason == reasons.WaveHeld
	v.halted = observed && blocked.Reason == "HostStuck"
	v.text = fmt.Sprintf("generation %d, observed %d; of %d pods %d updated, %d ready, %d available; %s",
		ds.Generation, s.ObservedGeneration, desired, s.UpdatedNumberScheduled, s.NumberReady, s.NumberAvailable, blocked.Reason)
	return v
}

// modelBackend records what the fastest client reads after it has written a Secret: the DaemonSet before the loop's next round.
type modelBackend struct {
	*agent.Backend
	run *modelRun
}

func (b modelBackend) Write(ctx context.Context, w cache.Write) (written cache.Object, err error) {
	if b.run.afterSecret = nil; w.Resource != agenttest.ModelResource("Secret/") {
		return b.Backend.Write(ctx, w)
	}
	err = b.Loop.Do(ctx, func() (err error) {
		b.Loop.Refresh()
		written, err = b.Loop.RouteWrite(w)
		b.run.afterSecret = b.run.Stored("DaemonSet/web")
		return err
	})
	return written, err
}

// checkReported checks that no client reports success unless the wanted version runs.
func (m *modelRun) checkReported(read cache.Object) {
	ds, _ := read.(*appsv1.DaemonSet)
	if ds == nil || m.door().End == nil {
		return
	}
	if before := m.verdicts; ds != before.of {
		if m.verdicts = m.verdictsOf(ds); m.verdicts.text != before.text {
			m.Logf("%s", m.verdicts.text)
		}
	}
	if ds.Generation > 100 {
		m.failf("the doors keep rewriting the DaemonSet")
	}
	if m.wanted == nil {
		return
	}
	var lacking []string
	tolerated := m.maxUnavailable() // by Helm 3, for new pods that are not ready
	for _, h := range m.machines {
		if m.lacksWanted(h) {
			lacking = append(lacking, h.name)
			if !h.sees(m.wanted) && h.sees(m.versions[0]) {
				tolerated = 0
			}
		}
	}
	switch v := m.verdicts; {
	case len(lacking) > 0 && (v.kubectl || v.helm4), len(lacking) > tolerated && v.helm3 && (m.owner == viaHelm3 || m.owner == viaHelm4):
		m.failf("Reported: the change does not work on %v, but clients report success: kubectl %t, Helm 3 %t, Helm 4 %t", lacking, v.kubectl, v.helm3, v.helm4)
	case v.held && slices.Contains(lacking, m.machines[m.canary].name):
		m.failf("Reported: the update waits for a promotion, but the change does not work on the canary")
	}
}

// lacksWanted reports whether the door can know that the wanted version does not work on a host.
func (m *modelRun) lacksWanted(h *modelHost) bool {
	v := m.wanted
	if h.away || v.crashes[h] > 0 && !m.failureKnown(v) { // the report of the crash is on its way
		return false
	}
	return !slices.ContainsFunc(h.processes, func(p *modelProcess) bool {
		return p.view == v.views[h.database][0] && (p.failure == failsNever || p.failure == failsLate && !m.failureKnown(v))
	})
}

func (h *modelHost) reportsFailure() bool {
	return slices.ContainsFunc(h.FleetStatus().Problems, func(p report.Problem) bool { return p.Reason != reasons.Progressing })
}

// checkFailureReported checks `picket status` on all hosts after a halt or a rollback.
func (m *modelRun) checkFailureReported() {
	for _, h := range m.machines {
		if !m.wanted.retired {
			m.await("Reported: picket status reports the failure on "+h.name, h.reportsFailure)
			continue
		}
		if !h.reportsFailure() {
			m.failf("Reported: picket status on %s reports no problem after the rollback", h.name)
		}
		for _, p := range h.FleetStatus().Problems {
			if strings.Contains(p.Command, "rollout undo") && !strings.Contains(p.Command, "--to-revision") {
				m.failf("Reported: picket status on %s recommends a return to the failed revision: %s", h.name, p.Command)
			}
		}
	}
}
