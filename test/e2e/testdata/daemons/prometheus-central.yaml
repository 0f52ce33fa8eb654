# One Prometheus for the fleet. The test adds the job of docs/design/monitoring.md; the job unfiltered lacks its rule for addresses.
{apiVersion: v1, kind: ServiceAccount, metadata: {name: central}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: central}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: central, namespace: default}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: central}
spec:
  selector: {matchLabels: {app: central}}
  template:
    metadata: {labels: {app: central}}
    spec:
      nodeSelector: {kubernetes.io/hostname: host-01}
      hostNetwork: true
      serviceAccountName: central
      terminationGracePeriodSeconds: 1
      volumes: [{name: config, configMap: {name: central}}, {name: data, emptyDir: {}}]
      containers:
      - name: prometheus
        image: prometheus:1
        args: [--config.file=/config/prometheus.yml, --storage.tsdb.path=/data]
        volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: central}
data:
  prometheus.yml: |
   global: {scrape_interval: 1s}
   scrape_configs:
   - job_name: unfiltered
     metrics_path: /cgi-bin/who
     kubernetes_sd_configs: [{role: pod}]
     relabel_configs:
       - {source_labels: [__meta_kubernetes_pod_label_app], regex: who, action: keep}
       - {source_labels: [__meta_kubernetes_pod_node_name], target_label: node}
