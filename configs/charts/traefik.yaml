# Install with --skip-crds. picket has no Ingress API and no custom resources, so define routes with providers.file.
deployment: {kind: DaemonSet}
ingressClass: {enabled: false}
providers:
  kubernetesCRD: {enabled: false}
  kubernetesIngress: {enabled: false}
# No load balancer leads to the pods, so they take ports of the host. Two pods cannot have the same port.
ports:
  web: {hostPort: 80}
  websecure: {hostPort: 443}
updateStrategy:
  rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
# picket check suggests this file for: --providers.kubernetescrd
