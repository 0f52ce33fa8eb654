# Prometheus on every host. It has no address of the API in its configuration, and scrapes only its own host, except in the jobs daemons
# and service-*.
# It does not expand variables there, so sed fills in the host's name and address.
{apiVersion: v1, kind: Namespace, metadata: {name: monitoring}}
---
# As in node-exporter's chart.
apiVersion: v1
kind: Service
metadata: {name: node-exporter, namespace: kube-system, annotations: {prometheus.io/scrape: "true"}}
spec: {type: ClusterIP, selector: {app: node-exporter}, ports: [{name: metrics, port: 9100, targetPort: 9100}]}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: prometheus, namespace: monitoring}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
- {apiGroups: [""], resources: [pods, nodes, nodes/metrics, nodes/proxy, services, endpoints], verbs: [get, list, watch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: monitoring}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus, namespace: monitoring}
data:
  prometheus.yml: |
    global: {scrape_interval: 2s}
    scrape_configs:
    - job_name: pods
      kubernetes_sd_configs:
      - role: pod
        selectors: [{role: pod, field: spec.nodeName=THIS_HOST}]
      relabel_configs:
      - {action: keep, source_labels: [__meta_kubernetes_pod_container_port_name], regex: metrics}
      - {action: labelmap, regex: __meta_kubernetes_pod_label_(app)}
      - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
      - {source_labels: [__meta_kubernetes_pod_uid], target_label: uid}
      - {source_labels: [__meta_kubernetes_pod_node_name], target_label: node}
    - job_name: daemons
      http_sd_configs:
      - {url: "http://THIS_ADDRESS:9747/sd/daemons", refresh_interval: 1s}
      relabel_configs:
      - {source_labels: [__meta_kubernetes_node_label_kubernetes_io_os], target_label: os}
    - job_name: service-endpoints
      kubernetes_sd_configs: [{role: endpoints}]
      relabel_configs: &annotatedServices
      - {action: keep, source_labels: [__meta_kubernetes_service_annotation_prometheus_io_scrape], regex: "true"}
      - {source_labels: [__meta_kubernetes_service_name], target_label: service}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
      - {source_labels: [__meta_kubernetes_pod_node_name], target_label: node}
      - {source_labels: [__meta_kubernetes_endpoint_ready, __meta_kubernetes_endpointslice_endpoint_conditions_ready], separator: "", target_label: ready}
    #slices: - {job_name: service-endpointslice, kubernetes_sd_configs: [{role: endpointslice}], relabel_configs: *annotatedServices}
    - job_name: kubelet-by-address
      <<: &kubelet
        scheme: https
        metrics_path: /metrics/resource
        tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
        bearer_token_file: /var/run/secrets/kubernetes.io/serviceaccount/token
        kubernetes_sd_configs:
        - role: node
          selectors: [{role: node, field: metadata.name=THIS_HOST}]
    - job_name: kubelet-by-name
      <<: *kubelet
      relabel_configs:
      - {source_labels: [__meta_kubernetes_node_name], target_label: __address__, replacement: "$1:10250"}
    - job_name: kubelet-by-proxy
      <<: *kubelet
      relabel_configs:
      - {target_label: __address__, replacement: "kubernetes.default.svc:443"}
      - {source_labels: [__meta_kubernetes_node_name], target_label: __metrics_path__, replacement: /api/v1/nodes/$1/proxy/metrics/cadvisor}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: prometheus, namespace: monitoring}
spec:
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata: {labels: {app: prometheus}}
    spec:
      serviceAccountName: prometheus
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 65534, runAsGroup: 65534}
      volumes: [{name: config, configMap: {name: prometheus}}, {name: data, emptyDir: {}}]
      containers:
      - name: prometheus
        image: prometheus:1
        command: [sh, -ec]
        args:
        - |
          sed "s/THIS_HOST/$NODE/; s/THIS_ADDRESS/$ADDRESS/" /config/prometheus.yml >/data/prometheus.yml
          exec prometheus --config.file=/data/prometheus.yml --storage.tsdb.path=/data/tsdb
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}, {name: ADDRESS, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}]
        volumeMounts: [{name: config, mountPath: /config}, {name: data, mountPath: /data}]
