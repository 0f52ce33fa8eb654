package agent

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/picketd/picket/internal/advice/report"
)

// trialVersion is the part of the user's file that a container sees.
type trialVersion struct{ image, config string }

// probePeriod is shorter than every episode.
const probePeriod = 10 * time.Second

func (m *trialRun) annotations() jsonMap {
	all := jsonMap{"picket.io/progress-deadline": fmt.Sprint(m.deadline.Seconds()), "example.com/build": fmt.Sprint(m.build)}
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

func (m *trialRun) spec(v trialVersion) jsonMap {
	c := jsonMap{"name": "web", "image": v.image, "volumeMounts": []jsonMap{{"name": "conf", "mountPath": "/conf"}}}
	if m.probe {
		c["readinessProbe"] = jsonMap{"exec": jsonMap{"command": []string{"ready"}}, "periodSeconds": probePeriod / time.Second, "failureThreshold": 1}
	}
	if m.limit {
		c["resources"] = jsonMap{"limits": jsonMap{"ephemeral-storage": "100Mi"}}
	}
	labels, volumes := jsonMap{"app": "web"}, []jsonMap{{"name": "conf", "configMap": jsonMap{"name": "conf"}}}
	if m.inSecret {
		volumes = []jsonMap{{"name": "conf", "secret": jsonMap{"secretName": "conf"}}}
	}
	return jsonMap{
		"selector": jsonMap{"matchLabels": labels}, "updateStrategy": jsonMap{"rollingUpdate": jsonMap{"maxUnavailable": m.maxUnavailable}},
		"template": jsonMap{"metadata": jsonMap{"labels": labels}, "spec": jsonMap{"containers": []jsonMap{c}, "volumes": volumes}},
	}
}

// apply does what `apply -f` does with the user's file.
func (m *trialRun) apply(v trialVersion) {
	m.logf("apply %v, build %d", v, m.build)
	id, field := "ConfigMap/conf", "data"
	if m.inSecret {
		id, field = "Secret/conf", "stringData"
	}
	err := m.applyObject(m.writer, id, jsonMap{}, jsonMap{"apiVersion": "v1", field: jsonMap{"value": v.config}})
	time.Sleep(instant)
	if err == nil {
		err = m.applyObject(m.writer, "DaemonSet/web", m.annotations(), jsonMap{"apiVersion": "apps/v1", "spec": m.spec(v)})
	}
	if err != nil {
		m.failf("Repairable: %v", err)
	}
}

// closeWindow closes the window for at least some time, and returns how long it is closed. It does nothing while the door is down.
func (m *trialRun) closeWindow(least time.Duration) time.Duration {
	if m.doorIsDown() {
		return 0
	}
	text, opens := windowIn(least, 12*time.Hour)
	m.patchMetadata("DaemonSet/web", jsonMap{"annotations": jsonMap{"picket.io/window": text}})
	return time.Until(opens)
}

func (m *trialRun) doorIsDown() bool { return m.hosts[0].end == nil }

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
	ds := m.stored("DaemonSet/web").(*appsv1.DaemonSet)
	progress := report.ConditionOf(ds, "Progressing").Reason
	s.complete = progress == "RolloutComplete" && ds.Status.ObservedGeneration == ds.Generation
	s.rolledBack, s.fails = progress == "RolledBack", report.RolloutError(ds) != nil
	s.awaitsPods = progress == "WaitingForAvailability"
	s.blockedBy, _ = report.BlockedReason(ds)
	if s != m.lastStatus {
		m.logf("status %+v", s)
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
	m.must(json.Unmarshal(m.encode(h.why()), &why))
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
	result, err := m.hosts[0].promote(false)
	m.logf("promote: %s %v", result, err)
	if err == nil {
		tr.promoted[why.openWave()] = true
		m.checkPromotion(tr, why.openWave())
	}
}
