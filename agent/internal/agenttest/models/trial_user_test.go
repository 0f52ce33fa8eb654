package models

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/internal/advice/report"
	"github.com/picketd/picket/internal/protocol/verdict"
)

// trialVersion is the part of the user's file that a container sees.
type trialVersion struct{ image, config string }

// probePeriod is shorter than every episode.
const probePeriod = 10 * time.Second

func (m *trialRun) annotations() agenttest.JSONMap {
	all := agenttest.JSONMap{"picket.io/progress-deadline": fmt.Sprint(m.deadline.Seconds()), "example.com/build": fmt.Sprint(m.build)}
	var waves, soaks []string
	for wave, soak := range m.soaks {
		waves, soaks = append(waves, fmt.Sprint("wave=", wave)), append(soaks, soak.String())
		if soak == hold {
			soaks[wave] = "Hold"
		}
	}
	set := func(key, value string, applies bool) {
		if applies {
			all["picket.io/"+key] = value
		}
	}
	set("waves", strings.Join(waves, ";"), len(waves) > 0)
	set("wave-soak", strings.Join(soaks, ","), len(waves) > 0)
	set("wave-check", m.query, m.query != "")
	set("protect", "true", m.protected)
	set("on-failure", "Rollback", m.rollback)
	set("max-restarts", fmt.Sprint(m.maxRestarts), m.maxRestarts > 0)
	set("restart-on-config", "true", m.step >= m.configFrom)
	return all
}

func (m *trialRun) spec(v trialVersion) agenttest.JSONMap {
	c := agenttest.JSONMap{"name": "web", "image": v.image, "volumeMounts": []agenttest.JSONMap{{"name": "conf", "mountPath": "/conf"}}}
	if m.probe {
		c["readinessProbe"] = agenttest.JSONMap{"exec": agenttest.JSONMap{"command": []string{"ready"}}, "periodSeconds": probePeriod / time.Second, "failureThreshold": 1}
	}
	if m.limit {
		c["resources"] = agenttest.JSONMap{"limits": agenttest.JSONMap{"ephemeral-storage": "100Mi"}}
	}
	labels, volumes := agenttest.JSONMap{"app": "web"}, []agenttest.JSONMap{{"name": "conf", "configMap": agenttest.JSONMap{"name": "conf"}}}
	if m.inSecret {
		volumes = []agenttest.JSONMap{{"name": "conf", "secret": agenttest.JSONMap{"secretName": "conf"}}}
	}
	return agenttest.JSONMap{
		"selector": agenttest.JSONMap{"matchLabels": labels}, "updateStrategy": agenttest.JSONMap{"rollingUpdate": agenttest.JSONMap{"maxUnavailable": m.maxUnavailable}},
		"template": agenttest.JSONMap{"metadata": agenttest.JSONMap{"labels": labels}, "spec": agenttest.JSONMap{"containers": []agenttest.JSONMap{c}, "volumes": volumes}},
	}
}

// apply does what `apply -f` does with the user's file.
func (m *trialRun) apply(v trialVersion) {
	m.Logf("apply %v, build %d", v, m.build)
	id, field := "ConfigMap/conf", "data"
	if m.inSecret {
		id, field = "Secret/conf", "stringData"
	}
	err := applyObject(m.ModelFleet, m.writer, id, agenttest.JSONMap{}, agenttest.JSONMap{"apiVersion": "v1", field: agenttest.JSONMap{"value": v.config}})
	time.Sleep(instant)
	if err == nil {
		err = applyObject(m.ModelFleet, m.writer, "DaemonSet/web", m.annotations(), agenttest.JSONMap{"apiVersion": "apps/v1", "spec": m.spec(v)})
	}
	if err != nil {
		failf(m.ModelFleet, "Repairable: %v", err)
	}
}

// closeWindow closes the window for at least some time, and returns how long it is closed. It does nothing while the door is down.
func (m *trialRun) closeWindow(least time.Duration) time.Duration {
	if m.doorIsDown() {
		return 0
	}
	text, opens := agenttest.WindowIn(least, 12*time.Hour)
	patchMetadata(m.ModelFleet, "DaemonSet/web", agenttest.JSONMap{"annotations": agenttest.JSONMap{"picket.io/window": text}})
	return time.Until(opens)
}

func (m *trialRun) doorIsDown() bool { return m.Hosts[0].End == nil }

// trialStatus is what a client that watches the DaemonSet concludes.
type trialStatus struct {
	complete, rolledBack bool
	fails                bool   // `apply --wait` exits with an error
	blockedBy            string // the reason of the condition RolloutBlocked
	awaitsPods           bool   // all pods are updated, and the conditions name the hosts on which they are not available
}

// watch returns the zero value if the door is down.
func (m *trialRun) watch() (s trialStatus) {
	if m.doorIsDown() {
		return s
	}
	ds := m.Stored("DaemonSet/web").(*appsv1.DaemonSet)
	progress := report.ConditionOf(ds, "Progressing").Reason
	s.complete = progress == "RolloutComplete" && ds.Status.ObservedGeneration == ds.Generation
	s.rolledBack, s.fails = progress == "RolledBack", report.RolloutError(ds) != nil
	s.awaitsPods = progress == "WaitingForAvailability"
	s.blockedBy = verdict.Of(ds).Reason
	if s != m.lastStatus {
		m.Logf("status %+v", s)
		m.lastStatus = s
	}
	return s
}

// trialWhy is the part of `picket why -o json` that the user reads.
type trialWhy struct {
	Waves   []struct{ State string }
	Check   *struct{ Outcome string }
	Failure *struct {
		Host, Reason string
		ExitCode     *int32
		Message      string
		Check        []struct{ Host, Value string }
	}
}

func (m *trialRun) why(h *trialHost) (why trialWhy) {
	m.Must(json.Unmarshal(m.Encode(h.Why()), &why))
	return why
}

// openWave returns the first wave that has not ended.
func (w trialWhy) openWave() int {
	for i, wave := range w.Waves {
		if wave.State != "Done" {
			return i
		}
	}
	return len(w.Waves)
}

// promote does what a script does: `picket rollout promote` without --yes, which refuses a wave that has not passed its check.
func (m *trialRun) promote(tr *revisionTrial) {
	why := m.why(m.machines[0])
	if why.Check != nil && why.Check.Outcome != "Passed" {
		return
	}
	result, err := m.Hosts[0].Promote(false)
	m.Logf("promote: %s %v", result, err)
	if err == nil {
		tr.promoted[why.openWave()] = true
		m.checkPromotion(tr, why.openWave())
	}
}
