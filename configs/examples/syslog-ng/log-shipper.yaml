# Follows /var/log/app/*.log on every host, and sends each new line to log-server.yaml: replace the address with that server's. The read
# positions are in /var/lib/log-shipper, so that a new pod continues where the old pod stopped. See docs/logs-and-metrics.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: log-shipper
data:
  syslog-ng.conf: |
    @version: 3.38
    log {
      source { wildcard-file(base-dir("/var/log/app") filename-pattern("*.log") flags(no-parse)); };
      destination { network("10.0.0.1" port(5514) time-reopen(2) template("`FORMAT`\n")); };
      flags(flow-control); # while the server is down, stop reading instead of dropping lines
    };
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: log-shipper
spec:
  selector:
    matchLabels: {app: log-shipper}
  template:
    metadata:
      labels: {app: log-shipper}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 5
      containers:
        - name: syslog-ng
          image: balabit/syslog-ng:3.38.1
          command: [syslog-ng, --foreground, --no-caps, --cfgfile=/config/syslog-ng.conf]
          env:
            - {name: FORMAT, value: "$HOST $MESSAGE"}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: logs, mountPath: /var/log/app, readOnly: true}
            - {name: state, mountPath: /var/lib/syslog-ng}
      volumes:
        - {name: config, configMap: {name: log-shipper}}
        - {name: logs, hostPath: {path: /var/log/app, type: DirectoryOrCreate}}
        - {name: state, hostPath: {path: /var/lib/log-shipper, type: DirectoryOrCreate}}
