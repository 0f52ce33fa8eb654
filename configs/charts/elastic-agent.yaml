# The agents for cluster-wide metrics are Deployments.
kube-state-metrics: {enabled: false}
kubernetes:
  state: {enabled: false}
  apiserver: {enabled: false}
