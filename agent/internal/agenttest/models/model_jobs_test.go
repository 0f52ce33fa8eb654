package models

import (
	"net/http"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/picketd/picket/agent/api"
	"github.com/picketd/picket/agent/internal/agenttest"
)

// runJob installs a Job with a held canary, as `helm install --wait --wait-for-jobs` does. The image's tag moves during the hold.
func (m *modelRun) runJob() {
	text := agenttest.TaskOf(`picket.io/waves: "canary=true", picket.io/wave-soak: Hold`, "backoffLimit: 0", "")
	send(m.ModelFleet, viaHelm3, http.MethodPost, "Job/task", "application/yaml", []byte(text))
	host, tested := m.finishTask()
	if !host.canary {
		m.failf("Contained: %s runs the Job before the canary", host.name)
	}
	m.Registry.Move("busybox", "untested")
	m.pass(5 * time.Second)
	if m.checkJobUnfinished(); m.hostWithTask() != nil {
		m.failf("Contained: the Job continues without a promotion")
	}
	if m.job != failsNever {
		return
	}
	_, err := m.door().Backend().Promote(m.T.Context(), types.NamespacedName{Namespace: "default", Name: agenttest.TaskName}, api.Promotion{Job: true}, "ana")
	m.Must(err)
	for range len(m.machines) - 1 {
		if host, image := m.finishTask(); image != tested {
			m.failf("Contained: %s runs the Job with %s, but the canary has tested %s", host.name, image, tested)
		}
	}
	m.await("Reported: the Job is a success", func() bool {
		helm3, others := m.jobVerdicts()
		return helm3 && others
	})
}

func (m *modelRun) hostWithTask() *modelHost {
	if i := slices.IndexFunc(m.machines, func(h *modelHost) bool { return h.Task() != nil }); i >= 0 {
		return m.machines[i]
	}
	return nil
}

// finishTask waits until a host runs the Job, and lets its container exit.
func (m *modelRun) finishTask() (h *modelHost, image string) {
	m.await("a host runs the Job", func() bool {
		m.checkJobUnfinished()
		h = m.hostWithTask()
		return h != nil
	})
	task, code := h.Task(), int32(0)
	if m.job != failsNever {
		code = 1
	}
	h.Fake.Exit(task.ID, code)
	return h, task.ImageRef
}

// jobVerdicts returns whether clients report success. Helm 3 reads the counts, and the others read the condition.
func (m *modelRun) jobVerdicts() (helm3, others bool) {
	j := m.door().TaskJob()
	helm3 = j.Status.Failed <= *j.Spec.BackoffLimit && (j.Spec.Completions == nil || j.Status.Succeeded >= *j.Spec.Completions)
	return helm3, slices.ContainsFunc(j.Status.Conditions, func(c batchv1.JobCondition) bool {
		return c.Type == batchv1.JobComplete && c.Status == corev1.ConditionTrue
	})
}

func (m *modelRun) checkJobUnfinished() {
	if helm3, others := m.jobVerdicts(); helm3 || others {
		m.failf("Reported: the Job has not succeeded on all hosts, but clients report success: Helm 3 %t, others %t", helm3, others)
	}
}
