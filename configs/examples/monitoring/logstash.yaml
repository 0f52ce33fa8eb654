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
            # The image would ask http://elasticsearch:9200 for a license every 30 seconds, and log an error each time.
            - {name: XPACK_MONITORING_ENABLED, value: "false"}
            # Version 9 does not start as root without it.
            - {name: ALLOW_SUPERUSER, value: "true"}
            # The saved positions include the lines in the queue, and a blocked output keeps Logstash from stopping in time.
            # So the queue must outlast a kill.
            - {name: QUEUE_TYPE, value: persisted}
            - {name: PATH_QUEUE, value: /queue}
            - {name: QUEUE_MAX_BYTES, value: 256mb}
          # Logstash needs many seconds to find an error in its pipeline. This path exists only once the pipeline has started.
          readinessProbe:
            httpGet: {path: /_node/pipelines/main, port: 9600}
            timeoutSeconds: 5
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
            - name: queue
              mountPath: /queue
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
        # The queue has log lines, and only root can open picket's directory for named volumes.
        - name: queue
          hostPath:
            path: /var/lib/picket-volumes/logstash-queue
            type: DirectoryOrCreate
