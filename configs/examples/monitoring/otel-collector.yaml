# Collects pod logs with their metadata, and the resource usage of each host and its pods. The collector prints the records to its own log
# until you replace the debug exporter. See docs/logs-and-metrics.md.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: otel-collector
  namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: otel-collector
rules:
  - apiGroups: [""]
    resources: [pods, namespaces]
    verbs: [get, list, watch]
  - apiGroups: [apps]
    resources: [replicasets]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [nodes/stats]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: otel-collector
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: otel-collector
subjects:
  - kind: ServiceAccount
    name: otel-collector
    namespace: kube-system
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: otel-collector
  namespace: kube-system
data:
  config.yaml: |
    receivers:
      filelog:
        include: [/var/log/pods/*/*/*.log]
        exclude: [/var/log/pods/kube-system_otel-collector-*/*/*.log] # prevents a loop with the collector's own output
        start_at: end
        storage: file_storage # a new pod continues where the old pod stopped
        include_file_path: true
        include_file_name: false
        retry_on_failure:
          enabled: true
        operators:
          - type: container
            max_log_size: 102400
      kubeletstats:
        auth_type: serviceAccount
        endpoint: ${env:K8S_NODE_IP}:10250
        collection_interval: 20s
    processors:
      k8s_attributes:
        filter:
          node_from_env_var: K8S_NODE_NAME
        pod_association:
          - sources: [{from: resource_attribute, name: k8s.pod.uid}]
        extract:
          metadata:
            - k8s.cluster.uid
            - k8s.node.name
            - k8s.namespace.name
            - k8s.daemonset.name
            - k8s.pod.name
            - k8s.pod.uid
            - k8s.pod.start_time
            - k8s.container.name
            - container.image.name
            - container.image.tag
            - service.name
          labels:
            - {from: pod, key_regex: (.*), tag_name: $$1}
    exporters:
      debug:
        verbosity: normal
    extensions:
      file_storage:
        directory: /state
    service:
      extensions: [file_storage]
      pipelines:
        logs:
          receivers: [filelog]
          processors: [k8s_attributes]
          exporters: [debug]
        metrics:
          receivers: [kubeletstats]
          processors: [k8s_attributes]
          exporters: [debug]
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: otel-collector
  namespace: kube-system
spec:
  selector:
    matchLabels:
      app: otel-collector
  template:
    metadata:
      labels:
        app: otel-collector
    spec:
      serviceAccountName: otel-collector
      tolerations:
        - operator: Exists
      containers:
        - name: collector
          image: otel/opentelemetry-collector-contrib:0.149.0
          args:
            - --config=/conf/config.yaml
          env:
            - name: K8S_NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: K8S_NODE_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
            - name: GOMEMLIMIT
              value: 320MiB
          resources:
            limits:
              memory: 400Mi
          securityContext:
            runAsUser: 0 # owns the directory of the state, but has no capabilities
            runAsGroup: 0 # only root and its group can read the log files
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /conf
            - name: logs
              mountPath: /var/log/pods
              readOnly: true
            - name: state
              mountPath: /state
      volumes:
        - name: config
          configMap:
            name: otel-collector
        - name: logs
          hostPath:
            path: /var/log/pods
        - name: state
          hostPath:
            path: /var/lib/otel-collector
            type: DirectoryOrCreate
