package models

import (
	"fmt"
	"time"

	"github.com/picketd/picket/agent/internal/agenttest"
)

// write applies the user's file. A user of kubectl applies only the Secret while the image has never changed.
func (m *twinFleet) write(v twinVersion) {
	onlySecret := v.image == 0 && v.password > 0
	m.file, m.written, m.revisions = v, time.Now(), 0
	m.noteWrite()
	annotations := agenttest.JSONMap{"picket.io/restart-on-config": "true"}
	if m.result.protected {
		annotations["picket.io/protect"] = "true"
		if m.waves != "" {
			annotations["picket.io/waves"] = m.waves
		}
	}
	secret := agenttest.JSONMap{"apiVersion": "v1", "kind": "Secret", "metadata": agenttest.JSONMap{"name": "login"}, "stringData": agenttest.JSONMap{"password": fmt.Sprint(v.password)}}
	ds := agenttest.JSONMap{"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": agenttest.JSONMap{"name": "web", "annotations": annotations}, "spec": m.spec(v)}
	if m.writer == viaFile {
		m.putFile(fmt.Sprintf("# written at %s\n---\n%s\n---\n%s\n", time.Now(), m.Encode(secret), m.Encode(ds)))
		return
	}
	err := applyObject(m.ModelFleet, m.writer, "Secret/login", agenttest.JSONMap{}, secret)
	if err == nil && !onlySecret {
		err = applyObject(m.ModelFleet, m.writer, "DaemonSet/web", annotations, ds)
	}
	if err != nil {
		failf(m.ModelFleet, "Harmless: %v", err)
	}
}

func (m *twinFleet) putFile(text string) {
	for _, h := range m.machines {
		if h.Loop.Fleet.SelfIsDoor() {
			h.Set("web.yaml", text)
			m.Must(h.A.Directory.ScanNow(m.T.Context()))
		}
	}
}

func (m *twinFleet) spec(v twinVersion) agenttest.JSONMap {
	labels := agenttest.JSONMap{"app": "web"}
	metadata, env := agenttest.JSONMap{"labels": labels}, []agenttest.JSONMap{{"name": "APP_FLAW", "value": v.flaw}}
	password := agenttest.JSONMap{"name": "APP_PASSWORD", "valueFrom": agenttest.JSONMap{"secretKeyRef": agenttest.JSONMap{"name": "login", "key": "password"}}}
	if m.override {
		metadata["annotations"] = agenttest.JSONMap{"picket.io/overrides": fmt.Sprintf("[{nodes: login=true, spec: {containers: [{name: web, env: [%s]}]}}]", m.Encode(password))}
	} else {
		env = append(env, password)
	}
	c := agenttest.JSONMap{"name": "web", "image": fmt.Sprint("web:", v.image), "env": env}
	if m.hasReadinessProbe() {
		c["readinessProbe"] = agenttest.JSONMap{"exec": agenttest.JSONMap{"command": []string{"ready"}}, "periodSeconds": probePeriod / time.Second, "failureThreshold": 1}
	}
	if v.flaw == flawHangs {
		c["livenessProbe"] = agenttest.JSONMap{"exec": agenttest.JSONMap{"command": []string{"live"}}, "initialDelaySeconds": 300}
	}
	return agenttest.JSONMap{"selector": agenttest.JSONMap{"matchLabels": labels}, "template": agenttest.JSONMap{"metadata": metadata, "spec": agenttest.JSONMap{"containers": []agenttest.JSONMap{c}}}}
}
