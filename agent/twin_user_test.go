package agent

import (
	"fmt"
	"time"
)

// write applies the user's file. A user of kubectl applies only the Secret while the image has never changed.
func (m *twinFleet) write(v twinVersion) {
	onlySecret := v.image == 0 && v.password > 0
	m.file, m.written, m.revisions = v, time.Now(), 0
	m.noteWrite()
	annotations := jsonMap{"picket.io/restart-on-config": "true"}
	if m.result.protected {
		annotations["picket.io/protect"] = "true"
		if m.waves != "" {
			annotations["picket.io/waves"] = m.waves
		}
	}
	secret := jsonMap{"apiVersion": "v1", "kind": "Secret", "metadata": jsonMap{"name": "login"}, "stringData": jsonMap{"password": fmt.Sprint(v.password)}}
	ds := jsonMap{"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": jsonMap{"name": "web", "annotations": annotations}, "spec": m.spec(v)}
	if m.writer == viaFile {
		m.putFile(fmt.Sprintf("# written at %s\n---\n%s\n---\n%s\n", time.Now(), m.encode(secret), m.encode(ds)))
		return
	}
	err := m.applyObject(m.writer, "Secret/login", jsonMap{}, secret)
	if err == nil && !onlySecret {
		err = m.applyObject(m.writer, "DaemonSet/web", annotations, ds)
	}
	if err != nil {
		m.failf("Harmless: %v", err)
	}
}

func (m *twinFleet) putFile(text string) {
	for _, h := range m.machines {
		if h.loop.Fleet.SelfIsDoor() {
			h.set("web.yaml", text)
			m.must(h.a.directory.ScanNow(m.t.Context()))
		}
	}
}

func (m *twinFleet) spec(v twinVersion) jsonMap {
	labels := jsonMap{"app": "web"}
	metadata, env := jsonMap{"labels": labels}, []jsonMap{{"name": "APP_FLAW", "value": v.flaw}}
	password := jsonMap{"name": "APP_PASSWORD", "valueFrom": jsonMap{"secretKeyRef": jsonMap{"name": "login", "key": "password"}}}
	if m.override {
		metadata["annotations"] = jsonMap{"picket.io/overrides": fmt.Sprintf("[{nodes: login=true, spec: {containers: [{name: web, env: [%s]}]}}]", m.encode(password))}
	} else {
		env = append(env, password)
	}
	c := jsonMap{"name": "web", "image": fmt.Sprint("web:", v.image), "env": env}
	if m.hasReadinessProbe() {
		c["readinessProbe"] = jsonMap{"exec": jsonMap{"command": []string{"ready"}}, "periodSeconds": probePeriod / time.Second, "failureThreshold": 1}
	}
	if v.flaw == flawHangs {
		c["livenessProbe"] = jsonMap{"exec": jsonMap{"command": []string{"live"}}, "initialDelaySeconds": 300}
	}
	return jsonMap{"selector": jsonMap{"matchLabels": labels}, "template": jsonMap{"metadata": metadata, "spec": jsonMap{"containers": []jsonMap{c}}}}
}
