# picket has no Ingress API and no webhooks, so only the values tcp and udp and the default backend route traffic.
controller:
  kind: DaemonSet
  ingressClassResource: {enabled: false}
  admissionWebhooks: {enabled: false}
