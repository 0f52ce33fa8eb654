# Objects that Kubernetes refuses or that are rare. If a release has accepted one, all later releases must accept it.
{apiVersion: v1, kind: Service, metadata: {name: a.b}, spec: {selector: {app: a}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: 1st}, spec: {selector: {app: a}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: no-ports}, spec: {selector: {app: a}, type: ClusterIP}}
---
{apiVersion: v1, kind: Service, metadata: {name: timeout}, spec: {selector: {app: a}, ports: [{port: 80}], sessionAffinity: ClientIP, sessionAffinityConfig: {clientIP: {timeoutSeconds: 100000}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: internal}, spec: {selector: {app: a}, ports: [{port: 80}], internalTrafficPolicy: Near}}
---
{apiVersion: v1, kind: Service, metadata: {name: external}, spec: {selector: {app: a}, ports: [{port: 80}], type: NodePort, externalTrafficPolicy: Near}}
---
{apiVersion: v1, kind: Service, metadata: {name: loopback}, spec: {selector: {app: a}, ports: [{port: 80}], externalIPs: [127.0.0.1]}}
---
{apiVersion: v1, kind: Service, metadata: {name: alias}, spec: {selector: {app: a}, type: ExternalName, externalName: a.example, clusterIP: 10.96.0.9}}
---
{apiVersion: v1, kind: Service, metadata: {name: node-port}, spec: {selector: {app: a}, ports: [{port: 80, nodePort: 30080}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: twice}, spec: {selector: {app: a}, type: NodePort, ports: [{name: a, port: 80, nodePort: 80}, {name: b, port: 81, nodePort: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: address}, spec: {selector: {app: a}, ports: [{port: 80}], clusterIP: later}}
---
{apiVersion: v1, kind: Service, metadata: {name: family}, spec: {selector: {app: a}, ports: [{port: 80}], ipFamilies: [IPv4, IPv4], ipFamilyPolicy: SingleStack}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default}, automountServiceAccountToken: false}
---
{apiVersion: v1, kind: Secret, metadata: {name: opaque.with.dots}, type: example.com/own, stringData: {.hidden: a}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: binary, finalizers: [example.com/keep]}, binaryData: {a: /w==}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: "system:all"}, rules: [{apiGroups: ["*"], resources: ["*"], verbs: ["*"]}]}
