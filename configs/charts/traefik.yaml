# Install with --skip-crds. picket has no Ingress API and no custom resources, so define routes with providers.file.
deployment: {kind: DaemonSet}
ingressClass: {enabled: false}
providers:
  kubernetesCRD: {enabled: false}
  kubernetesIngress: {enabled: false}
# picket check suggests this file for: --providers.kubernetescrd
