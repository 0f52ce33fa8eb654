package models

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/picketd/picket/agent/internal/agenttest"
	"github.com/picketd/picket/runtime/runtimetest"
)

// modelApp is one version of the user's manifests. An empty name means that the thing was removed.
type modelApp struct {
	container, sidecar, image string
	variable, mode            string // the name of one variable, and the value of another
	checksum                  string // a variable that makes the pods restart without restart-on-config, as in many charts
	override                  string // the image on the hosts with the label role=db
	account                   string
	config, secret, extra     modelData
}

// modelData is a ConfigMap or a Secret.
type modelData struct{ name, value, key string }

func (d modelData) entries() map[string]string {
	entries := map[string]string{"value": d.value, d.key: "on"}
	delete(entries, "")
	return entries
}

// firstApp has the optional parts only if the sequence changes them.
func (q modelSequence) firstApp() modelApp {
	a := modelApp{
		container: "web", image: "web:0", variable: "OPTION", mode: "0", checksum: "0",
		config: modelData{"conf", "0", "option"}, secret: modelData{"secret", "0", "option"},
	}
	for _, step := range q.steps {
		switch step.change {
		case removedContainer:
			a.sidecar = "sidecar"
		case removedObject:
			a.extra = modelData{name: "extra", value: "0"}
		case renamedAccount, removedAccount:
			a.account = "reader"
		}
	}
	return a
}

// edited returns the manifests after the nth step. The failure is in the changed value if there is one, and otherwise in a variable.
func (q modelSequence) edited(old modelApp, n int, failure axisValue, attempt int) modelApp {
	a, step := old, q.steps[n]
	suffix, value := fmt.Sprint(n+1), fmt.Sprintf("%d.%d-%s", n+1, attempt, failure)
	data := &a.config
	if step.inSecret {
		data = &a.secret
	}
	switch step.change {
	case editImage:
		a.image = "web:" + value
	case editConfigMap:
		a.config.value = value
	case editBoth:
		a.image, a.config.value = "web:"+suffix, value
	case editSecret:
		a.secret.value = value
	case editOverride:
		a.override = "db:" + value
	case renamedContainer:
		a.container, a.mode = "web"+suffix, value
	case removedContainer:
		a.sidecar, a.mode = "", value
	case renamedVariable:
		a.variable, a.mode = "OPTION"+suffix, value
	case removedVariable:
		a.variable, a.mode = "", value
	case renamedKey:
		data.key, a.mode = "option"+suffix, value
	case removedKey:
		data.key, a.mode = "", value
	case renamedAccount:
		a.account, a.mode = "reader"+suffix, value
	case removedAccount:
		a.account, a.mode = "", value
	case renamedObject:
		data.name, a.mode = data.name+suffix, value
	case removedObject:
		a.extra, a.mode = modelData{}, value
	}
	if failure == failsToPull && step.change != editOverride {
		a.image = "web:" + value
	}
	if a.image != old.image && a.override != "" { // otherwise the canary would not test the image
		a.override = "db-" + a.image
	}
	if !q.policy.has(policyConfig) && (a.config != old.config || a.secret != old.secret) {
		a.checksum = fmt.Sprint(suffix, ".", attempt)
	}
	return a
}

// uses lists the objects on which a pod depends, as "Kind/name".
func (a modelApp) uses() []string {
	all := []string{
		"ServiceAccount/" + a.account, "Secret/" + a.secret.name, "ConfigMap/" + a.config.name, "ConfigMap/" + a.extra.name,
		"Role/" + a.account, "RoleBinding/" + a.account, "DaemonSet/web",
	}
	return slices.DeleteFunc(all, func(id string) bool { return strings.HasSuffix(id, "/") })
}

func (a modelApp) variables() map[string]string {
	all := map[string]string{"APP_MODE": a.mode, "APP_CHECKSUM": a.checksum, "APP_USES": strings.Join(a.uses(), ","), "APP_" + a.variable: "on"}
	delete(all, "APP_")
	return all
}

// document returns the manifest of one object as a client gets it.
//
// In Kubernetes too, kubectl and Helm cannot remove a key of stringData, or a serviceAccountName without its alias. So only files use
// these forms.
func (q modelSequence) document(a modelApp, id string, client axisValue) agenttest.JSONMap {
	kind, name, _ := strings.Cut(id, "/")
	labels, annotations := agenttest.JSONMap{"app.kubernetes.io/managed-by": client}, agenttest.JSONMap{}
	if client == viaHelm3 || client == viaHelm4 {
		labels["app.kubernetes.io/managed-by"] = "Helm"
		annotations = agenttest.JSONMap{"meta.helm.sh/release-name": "web", "meta.helm.sh/release-namespace": "default"}
	}
	metadata := agenttest.JSONMap{"name": name, "namespace": "default", "labels": labels, "annotations": annotations}
	doc := agenttest.JSONMap{"apiVersion": strings.TrimPrefix(agenttest.ModelResource(id).Group+"/v1", "/"), "kind": kind, "metadata": metadata}
	switch {
	case kind == "ConfigMap" && name == a.extra.name:
		doc["data"] = a.extra.entries()
	case kind == "ConfigMap":
		doc["data"] = a.config.entries()
	case kind == "Secret" && client == viaFile:
		doc["stringData"] = a.secret.entries()
	case kind == "Secret":
		data := agenttest.JSONMap{}
		for key, value := range a.secret.entries() {
			data[key] = []byte(value)
		}
		doc["data"] = data
	case kind == "Role":
		doc["rules"] = []agenttest.JSONMap{{"apiGroups": []string{""}, "resources": []string{"pods"}, "verbs": []string{"get"}}}
	case kind == "RoleBinding":
		doc["roleRef"] = agenttest.JSONMap{"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name}
		doc["subjects"] = []agenttest.JSONMap{{"kind": "ServiceAccount", "name": name, "namespace": "default"}}
	case kind == "DaemonSet":
		spec := agenttest.JSONMap{"selector": agenttest.JSONMap{"matchLabels": agenttest.JSONMap{"app": "web"}}, "template": q.template(a, client)}
		q.addPolicy(annotations, spec)
		doc["spec"] = spec
	}
	return doc
}

func (q modelSequence) addPolicy(annotations, spec agenttest.JSONMap) {
	annotations["picket.io/progress-deadline"] = fmt.Sprint(q.deadline().Seconds())
	for _, policy := range q.policy {
		switch policy {
		case policySoak:
			annotations["picket.io/waves"], annotations["picket.io/wave-soak"] = "canary=true", q.deadline().String()
		case policyHold:
			annotations["picket.io/waves"], annotations["picket.io/wave-soak"] = "canary=true", "Hold"
		case policyCheck:
			annotations["picket.io/wave-check"] = agenttest.CheckQuery
		case policyRollback:
			annotations["picket.io/on-failure"] = "Rollback"
		case policyConfig:
			annotations["picket.io/restart-on-config"] = "true"
		case policySurge:
			spec["updateStrategy"] = agenttest.JSONMap{"rollingUpdate": agenttest.JSONMap{"maxSurge": 1, "maxUnavailable": 0}}
		}
	}
}

func (q modelSequence) template(a modelApp, client axisValue) agenttest.JSONMap {
	containers := []agenttest.JSONMap{q.mainContainer(a)}
	if a.sidecar != "" {
		containers = append(containers, agenttest.JSONMap{"name": a.sidecar, "image": "sidecar:0"})
	}
	volumes := []agenttest.JSONMap{{"name": "conf", "configMap": agenttest.JSONMap{"name": a.config.name}}}
	if q.mounts {
		volumes = append(volumes, agenttest.JSONMap{"name": "secret", "secret": agenttest.JSONMap{"secretName": a.secret.name}})
	}
	annotations, spec := agenttest.JSONMap{"example.com/team": "web"}, agenttest.JSONMap{"containers": containers, "volumes": volumes}
	if a.account != "" {
		if spec["serviceAccountName"] = a.account; client != viaFile {
			spec["serviceAccount"] = a.account
		}
	}
	if a.override != "" {
		annotations["picket.io/overrides"] = fmt.Sprintf("[{nodes: role=db, spec: {containers: [{name: %s, image: %q}]}}]", a.container, a.override)
	}
	return agenttest.JSONMap{"metadata": agenttest.JSONMap{"labels": agenttest.JSONMap{"app": "web"}, "annotations": annotations}, "spec": spec}
}

func (q modelSequence) mainContainer(a modelApp) agenttest.JSONMap {
	env := []agenttest.JSONMap{{"name": "APP_ACCOUNT", "valueFrom": agenttest.JSONMap{"fieldRef": agenttest.JSONMap{"apiVersion": "v1", "fieldPath": "spec.serviceAccountName"}}}}
	variables := a.variables()
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		env = append(env, agenttest.JSONMap{"name": name, "value": variables[name]})
	}
	from := []agenttest.JSONMap{{"prefix": "CONF_", "configMapRef": agenttest.JSONMap{"name": a.config.name}}, {"prefix": "SECRET_", "secretRef": agenttest.JSONMap{"name": a.secret.name}}}
	if a.extra.name != "" {
		from = append(from, agenttest.JSONMap{"prefix": "APP_EXTRA_", "configMapRef": agenttest.JSONMap{"name": a.extra.name}})
	}
	mounts := []agenttest.JSONMap{{"name": "conf", "mountPath": "/conf"}}
	if q.mounts {
		mounts = append(mounts, agenttest.JSONMap{"name": "conf", "mountPath": "/single", "subPath": "value"}, agenttest.JSONMap{"name": "secret", "mountPath": "/secret"})
	}
	c := agenttest.JSONMap{"name": a.container, "image": a.image, "env": env, "envFrom": from, "volumeMounts": mounts}
	if q.hasFailure(failsProbe) {
		c["readinessProbe"] = agenttest.JSONMap{"exec": agenttest.JSONMap{"command": []string{"ready"}}, "periodSeconds": 5, "failureThreshold": 1}
	}
	return c
}

// containerView is what a container sees.
type containerView struct {
	name, image, variables                string
	configVariables, configFiles, subPath string
	secretVariables, secretFiles          string
}

func entriesText(entries map[string]string) string {
	var list []string
	for key, value := range entries {
		list = append(list, key+"="+value)
	}
	slices.Sort(list)
	return strings.Join(list, " ")
}

// views returns what the containers see in a new fleet that got only these manifests. It uses none of picket's code.
func (q modelSequence) views(a modelApp, database bool) []containerView {
	pulled := func(ref string) string { return ref + "@" + runtimetest.Digest(ref, "") }
	variables := map[string]string{"ACCOUNT": a.account}
	for name, value := range a.variables() {
		variables[strings.TrimPrefix(name, "APP_")] = value
	}
	if a.extra.name != "" {
		variables["EXTRA_value"] = a.extra.value
	}
	config, secret := entriesText(a.config.entries()), entriesText(a.secret.entries())
	main := containerView{name: a.container, image: pulled(a.image), variables: entriesText(variables), configVariables: config, configFiles: config, secretVariables: secret}
	if database && a.override != "" {
		main.image = pulled(a.override)
	}
	if q.mounts {
		main.subPath, main.secretFiles = a.config.value, secret
	}
	if a.sidecar == "" {
		return []containerView{main}
	}
	return []containerView{main, {name: a.sidecar, image: pulled("sidecar:0")}}
}
