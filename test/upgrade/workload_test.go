//go:build upgrade

package upgrade

import (
	"fmt"
	"strconv"
	"strings"
)

// daemon is a DaemonSet, and the ConfigMap and Secret that it mounts. Its containers print step and the ConfigMap's value when they start.
type daemon struct {
	name        string
	annotations string
	spec        string // further fields of the pod's
	step        int
	value       int
}

func (d daemon) String() string {
	return strings.NewReplacer("NAME", d.name, "ANNOTATIONS", d.annotations, "SPEC", d.spec, "COUNT", strconv.Itoa(d.step)).Replace(`apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: NAME
  annotations: {ANNOTATIONS}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      terminationGracePeriodSeconds: 1
      SPEC
      containers:
      - name: main
        image: busybox
        command: [sh, -c, "trap 'exit 0' TERM; echo NAME on $NODE: $STEP $(cat /etc/given/*); while true; do sleep 60 & wait $!; done"]
        env:
        - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: STEP, value: "COUNT"}
        volumeMounts: [{name: given, mountPath: /etc/given}, {name: token, mountPath: /etc/token}]
      volumes:
      - {name: given, configMap: {name: NAME}}
      - {name: token, secret: {secretName: token}}
---
`) + configMap(d.name, d.value)
}

func configMap(name string, value int) string {
	return fmt.Sprintf("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: %s}\ndata: {value: \"%d\"}\n---\n", name, value)
}

// others are objects that do nothing, one of every kind that every release keeps.
const others = `apiVersion: v1
kind: Secret
metadata: {name: token}
stringData: {token: secret}
---
apiVersion: v1
kind: Namespace
metadata: {name: lab, labels: {kept: "yes"}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: inert}
---
apiVersion: v1
kind: Service
metadata: {name: inert}
spec: {type: ClusterIP, selector: {app: web}, ports: [{port: 80, protocol: TCP, targetPort: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: config}
spec: {type: ClusterIP, selector: {app: config}, ports: [{port: 80, protocol: TCP, targetPort: 80}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: inert}
rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: inert}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: inert}
subjects: [{kind: ServiceAccount, name: inert, namespace: default}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: inert}
rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: inert}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: inert}
subjects: [{kind: ServiceAccount, name: inert, namespace: default}]
---
`

// added are kinds that the first release does not know.
const added = `apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: added}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: added}
value: 1
---
`

// later is what only the next release knows: a field (see nextChanges), and a kind.
const later = `apiVersion: v1
kind: ResourceQuota
metadata: {name: later}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: later}
spec:
  selector: {matchLabels: {app: later}}
  template:
    metadata: {labels: {app: later}}
    spec:
      subdomain: "no"
      terminationGracePeriodSeconds: 1
      containers:
      - {name: main, image: busybox, command: [sh, -c, "trap 'exit 0' TERM; while true; do sleep 60 & wait $!; done"]}
`

// furnish gives the fleet one object of every kind, and DaemonSets that differ in what an upgrade may take for a change.
func (f *fleet) furnish() {
	f.T.Helper()
	one, two, three := f.Hosts[0], f.Hosts[1], f.Hosts[2]
	f.web = daemon{name: "web"}
	f.config = daemon{name: "config", annotations: `picket.io/restart-on-config: "true"`, spec: "hostNetwork: true"}
	f.file = daemon{name: "file", spec: "tolerations: [{operator: Exists}]"}
	f.apply(one, others+f.web.String())
	f.apply(two, f.config.String())
	const steady = "shareProcessNamespace: true\n      initContainers: [{name: init, image: busybox, command: [\"true\"]}]"
	f.apply(three, daemon{name: "steady", annotations: `picket.io/restart-on-config: "true"`, spec: steady}.String())
	// An early release can report a lost write if two hosts create the objects of one file at the same time.
	f.write(one, "file.yaml", f.file.String())
	for _, h := range f.Hosts {
		f.Eventually("a host lacks the objects of the file", func() error { _, err := f.Try(h, "", "get", "daemonset/file", "configmap/file"); return err })
		f.write(h, "file.yaml", f.file.String())
	}
	f.Run(one, "", "label", "node", three.Name, "kept=yes")
	f.Run(two, "", "taint", "node", one.Name, "kept=yes:PreferNoSchedule")
	for _, name := range []string{"web", "config", "steady", "file"} {
		f.Eventually("no host has "+name, func() error { _, err := f.Try(one, "", "get", "daemonset", name); return err })
		f.Run(one, "", "rollout", "status", "daemonset/"+name, "--timeout=60s")
	}
}
