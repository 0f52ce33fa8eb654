# A ServiceMonitor is a custom resource. Let Prometheus discover the Service instead.
serviceMonitor: {enabled: false}
