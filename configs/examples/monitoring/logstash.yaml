# Reads each host's log files and the logs of its pods, but not the journal. It prints a dot for each line: replace the output.
# Logstash has not run with this file. See docs/reference/daemons.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: logstash
  namespace: kube-system
data:
  # The path of the pods' logs includes rotated files. The links in /var/log/containers lose the lines that were unread at a rotation.
  logstash.conf: |
    input {
      file {
        path => "/var/log/pods/*/*/*.log*"
        exclude => ["*.gz", "*.tmp"]
        start_position => "beginning"
        sincedb_path => "/state/sincedb"
      }
      file {
        path => ["/var/log/*.log", "/var/log/syslog", "/var/log/messages"]
        start_position => "beginning"
        sincedb_path => "/state/sincedb-host"
      }
    }
    filter {
      if [log][file][path] =~ /^\/var\/log\/pods\/kube-system_logstash-/ {
        drop {}
      }
      mutate {
        replace => { "[host][name]" => "${NODE_NAME}" }
      }
    }
    output {
      stdout { codec => dots }
    }
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: logstash
  namespace: kube-system
  annotations:
    picket.io/restart-on-config: "true"
spec:
  selector:
    matchLabels:
      app: logstash
  template:
    metadata:
      labels:
        app: logstash
    spec:
      automountServiceAccountToken: false
      tolerations:
        - operator: Exists
      securityContext:
        runAsUser: 0 # only root can read the logs
      containers:
        - name: logstash
          image: logstash:8.19.4
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          resources:
            limits:
              memory: 2Gi
          volumeMounts:
            - name: pipeline
              mountPath: /usr/share/logstash/pipeline
            - name: logs
              mountPath: /var/log
              readOnly: true
            - name: state
              mountPath: /state
      volumes:
        - name: pipeline
          configMap:
            name: logstash
        - name: logs
          hostPath:
            path: /var/log
        - name: state
          hostPath:
            path: /var/lib/logstash-pods
            type: DirectoryOrCreate
