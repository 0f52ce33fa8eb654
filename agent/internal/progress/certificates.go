package progress

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/picketd/picket/agent/internal/configs"
	"github.com/picketd/picket/agent/internal/host/specs"
	"github.com/picketd/picket/internal/plan/daemonset"
	"github.com/picketd/picket/internal/revision"
	"github.com/picketd/picket/internal/spec/revisionmeta"
	"github.com/picketd/picket/internal/spec/statusof"
)

// expiringCertificate returns specs.Entry.Certificate. It requests a plan for when a certificate becomes a problem.
func (m *Manager) expiringCertificate(d *specs.Entry, sum appsv1.DaemonSetStatus, notable []daemonset.Status) configs.OutdatedCertificate {
	isBlocked := statusof.DaemonSet(sum, daemonset.ConditionBlocked).Status == corev1.ConditionTrue
	awaitsDeletion := d.Object.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType
	hasSkipped := d.Object.Annotations[revisionmeta.AnnotationSkipped] != ""
	if !isBlocked && !awaitsDeletion && !hasSkipped {
		return configs.OutdatedCertificate{}
	}

	var inUse []revision.Content
	for _, r := range d.History.Revisions {
		runs := func(s daemonset.Status) bool { return s.HasPod && s.Silent == "" && s.Revision == r.Hash() }
		if r.Hash() == d.History.Current().Hash() || slices.ContainsFunc(notable, runs) {
			inUse = append(inUse, r.Pinned()...)
		}
	}

	c := configs.FindOutdatedCertificate(m.Store, d.Object, inUse)
	if !c.Expires.IsZero() && m.Now().Before(c.ProblemSince()) {
		d.WakeUpBy(c.ProblemSince())
		return configs.OutdatedCertificate{}
	}
	return c
}
