# Sends the journal of every host to a syslog server over TLS (RFC 5425). Replace logs.example.com with the server's address, and create
# the Secret logs-syslog with the keys ca.crt, tls.crt and tls.key. See docs/host-logs.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: logs-syslog
data:
  syslog-ng.conf: |
    @version: current
    options { keep-hostname(yes); frac-digits(6); time-reopen(5); };
    destination server {
      syslog("logs.example.com" port(6514) transport(tls)
        # A server may answer a longer line by closing the connection, which loses the next lines too.
        truncate-size(8192)
        tls(ca-file("/tls/ca.crt") cert-file("/tls/tls.crt") key-file("/tls/tls.key")
          # With TLS 1.3, a server rejects a client's certificate only after the client has sent lines, and these lines are lost.
          ssl-options(no-sslv3, no-tlsv1, no-tlsv11, no-tlsv13)));
    };
    # With flow control, the saved position passes only lines that were sent. So the journal is the buffer during an outage.
    log { source { systemd-journal(); }; destination(server); flags(flow-control); };

    # The test lines of probe-server.sh prove the delivery on a quiet host, and with any filter.
    log {
      source { pipe("/counters/test" flags(no-parse) host-override("`NODE`") program-override("logs-syslog")); };
      destination(server);
    };

    # syslog-ng's own messages go to the pod's log. A named destination has a counter.
    destination connection_errors { pipe("/dev/stderr"); };
    log {
      source { internal(); };
      if (message("connection (broken|closed|failed)")) { destination(connection_errors); }
      else { destination { pipe("/dev/stdout"); }; };
    };
  # The probe asks syslog-ng for its counters, and saves them for the second container, which serves them to Prometheus.
  probe.sh: |
    read -r id </etc/machine-id
    journal=/run/log/journal/$id/system.journal
    [ -e "$journal" ] || journal=/var/log/journal/$id/system.journal
    open=0
    for file in /proc/1/fd/*; do [ "$file" -ef "$journal" ] && open=1; done
    # syslog-ng misses a journal that has moved, until it reloads.
    [ $open = 0 ] && [ -e "$journal" ] && syslog-ng-ctl reload
    syslog-ng-ctl stats | awk -F ';' -v open=$open '
      BEGIN { print "syslogng_journal_open", open }
      $2 == "server#0" && $5 == "queued" { print "syslogng_queued", $6 }
      $2 == "server#0" && $5 ~ /^(written|dropped|truncated_count)$/ { print "syslogng_" $5 "_total", $6; answered = 1 }
      $2 == "connection_errors" { print "syslogng_connection_errors_total", $6 }
      END { exit !answered }' >/counters/new && mv /counters/new /counters/syslog-ng.prom
  # Syslog has no acknowledgments. So a new pod is ready once it has written a line to a connection that the server keeps open. A short
  # outage must not fail an update, so the test is repeated only after 5 minutes, and the pod stays ready for 15.
  probe-server.sh: |
    accepted_within() { find /counters/accepted -mmin "-$1" 2>/dev/null | grep -q .; }
    counter() { syslog-ng-ctl stats | awk -F ';' -v id="$1" -v type="$2" '$2 == id && $5 == type { print $6 }'; }
    accepted_within 5 && exit

    written=$(counter server#0 written)
    errors=$(counter connection_errors processed)
    [ "$(counter server#0 queued)" = 0 ] && echo "logs-syslog tests the server" >/counters/test
    sleep 2 # for a server that closes the connection after the handshake
    if [ "$(counter server#0 written)" -gt "$written" ] && [ "$(counter connection_errors processed)" = "$errors" ]; then
      touch /counters/accepted
    fi

    accepted_within 15 && exit
    echo "the server accepts no lines: check its address and the certificates"; exit 1
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: logs-syslog
  annotations:
    picket.io/protect: "true"
    picket.io/progress-deadline: "120" # how long the canary may take to reach the server
    # What the probe cannot prove. The first line skips this check while no door has prometheus.url.
    picket.io/wave-check: |
      # picket:optional
      label_replace(sum(up{pod="$(POD)"}) > bool 0,
        "picket_cause", "up is 0 (Prometheus cannot scrape port 9577)", "", "")
      or label_replace(sum(syslogng_journal_open{pod="$(POD)"}) > bool 0,
        "picket_cause", "syslogng_journal_open is 0 (the journal is not being read)", "", "")
      or label_replace(sum(syslogng_connection_errors_total{pod="$(POD)"})
          <= bool (sum(syslogng_connection_errors_total{pod="$(POD)"} offset 5m) or vector(0)),
        "picket_cause", "syslogng_connection_errors_total has grown (the server is unreachable or rejects the host)", "", "")
spec:
  selector:
    matchLabels: {app: logs-syslog}
  template:
    metadata:
      labels: {app: logs-syslog}
      annotations: {prometheus.io/scrape: "true"}
    spec:
      automountServiceAccountToken: false
      tolerations: [{operator: Exists}]
      securityContext: {seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: syslog-ng
          image: balabit/syslog-ng:4.12.0 # versions up to 4.8 lose a line whenever the server closes the connection
          command: [syslog-ng, --foreground, --no-caps, --cfgfile=/config/syslog-ng.conf, --pidfile=/var/lib/syslog-ng/syslog-ng.pid]
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          readinessProbe: {exec: {command: [sh, -c, sh /config/probe.sh && sh /config/probe-server.sh]}, timeoutSeconds: 10}
          resources: {limits: {memory: 128Mi}}
          # root owns the journal, and needs no capability to read it. The number of the group systemd-journal differs between hosts.
          securityContext: {runAsUser: 0, capabilities: {drop: [ALL]}, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: tls, mountPath: /tls}
            - {name: counters, mountPath: /counters}
            - {name: position, mountPath: /var/lib/syslog-ng}
            - {name: persistent-journal, mountPath: /var/log, readOnly: true, mountPropagation: HostToContainer}
            - {name: volatile-journal, mountPath: /run/log, readOnly: true}
            - {name: machine-id, mountPath: /etc/machine-id, readOnly: true}
        - name: counters
          image: prom/node-exporter:v1.9.1
          args: [--web.listen-address=:9577, --web.disable-exporter-metrics, --collector.disable-defaults,
                 --collector.textfile, --collector.textfile.directory=/counters]
          ports: [{name: metrics, containerPort: 9577, hostPort: 9577}]
          resources: {limits: {memory: 64Mi}}
          securityContext: {runAsUser: 65534, capabilities: {drop: [ALL]}, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true}
          volumeMounts:
            - {name: counters, mountPath: /counters, readOnly: true}
      volumes:
        - {name: config, configMap: {name: logs-syslog}}
        - {name: tls, secret: {secretName: logs-syslog}}
        - {name: counters, emptyDir: {medium: Memory}}
        - {name: position, hostPath: {path: /var/lib/logs-syslog, type: DirectoryOrCreate}}
        # The parents of the directories journal: creating a missing /var/log/journal would make a volatile journal persistent.
        - {name: persistent-journal, hostPath: {path: /var/log, type: Directory}}
        - {name: volatile-journal, hostPath: {path: /run/log, type: Directory}}
        - {name: machine-id, hostPath: {path: /etc/machine-id, type: File}}
