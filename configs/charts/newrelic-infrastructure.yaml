# The scraper of kube-state-metrics is a Deployment, and picket has no control plane.
ksm: {enabled: false}
controlPlane: {enabled: false}
