# Sends each host's journal, its files /var/log/**/*.log and its pods' logs to an OTLP backend. Set the endpoint below, and create the
# Secret logs-otlp with the keys username and password, and ca.crt for a private CA. See docs/host-logs.md.
apiVersion: v1
kind: ConfigMap
metadata: {name: logs-otlp}
data:
  config.yaml: |
    exporters:
      otlp_http/backend: &backend
        endpoint: https://logs.example.com:4318 # your backend, without /v1/logs
        auth: {authenticator: basicauth}
        sending_queue: {enabled: false}
        retry_on_failure: {enabled: false}

      # An exporter drops what the backend refuses, as with 401, 404 or 500. So the two queues send to this collector's own receivers,
      # behind which a failover connector turns a refusal into an error that the queue retries.
      otlp_http:
        endpoint: http://127.0.0.1:14318
        compression: none
        timeout: 0s # the backend's timeout applies
        retry_on_failure: {max_elapsed_time: 0s} # no limit
        # Each consumer holds several copies of a batch, which can have 13 MB. More consumers need a higher memory limit.
        sending_queue: {storage: file_storage, sizer: items, queue_size: 100000, num_consumers: 2, block_on_overflow: true}
      # This queue splits refused batches into single records. While it is full, the batches wait in the first queue.
      otlp_http/refused:
        endpoint: http://127.0.0.1:14319
        compression: none
        timeout: 15s
        retry_on_failure: {max_elapsed_time: 0s}
        sending_queue: {storage: file_storage, queue_size: 10, num_consumers: 1, batch: {sizer: items, min_size: 1, max_size: 1}}
      # A backend that is down or throttles does not use up the attempts of a record.
      otlp_http/record: {<<: *backend, retry_on_failure: {max_elapsed_time: 0s}}
      otlp_http/notice: *backend
      nop:
    connectors:
      failover/batch:
        priority_levels: [[logs/batch], [logs/batch], [logs/refused]]
        retry_interval: 10ms
        sending_queue: {enabled: false}
      # A record is given up only if the backend refuses it twelve times, accepts a notice about it, and then refuses it once more.
      failover/record:
        priority_levels: [[logs/record], [logs/record], [logs/record], [logs/record], [logs/record], [logs/record],
                          [logs/record], [logs/record], [logs/record], [logs/record], [logs/record], [logs/record],
                          [logs/notice, logs/last]]
        retry_interval: 1ms # each record begins at the first level
        sending_queue: {enabled: false}
      failover/last:
        priority_levels: [[logs/last-attempt], [logs/give-up]]
        retry_interval: 1s
        sending_queue: {enabled: false}
    processors:
      transform/notice:
        log_statements:
          - keep_keys(resource.attributes, ["host.name"])
          - keep_keys(log.attributes, ["log.file.path"])
          - set(log.attributes["journal.cursor"], log.body["__CURSOR"]) where IsMap(log.body)
          - 'set(log.body, "logs-otlp: the backend has refused a record")'
          - set(log.time, Now())
    receivers:
      journald:
        journalctl_path: /conf/journalctl
        merge: true # also the end of the previous boot
        priority: debug
        convert_message_bytes: true
        storage: file_storage
        retry_on_failure: {enabled: true, max_elapsed_time: 0s}
        resource: {host.name: "${env:NODE}"}
        operators: [{type: sanitize_utf8, field: body.MESSAGE, on_error: send_quiet}]
      file_log:
        include: [/var/log/**/*.log]
        exclude: [/var/log/containers/*] # links to the pods' logs
        include_file_path: true
        max_log_size: 128KiB
        storage: file_storage
        retry_on_failure: {enabled: true, max_elapsed_time: 0s}
        resource: {host.name: "${env:NODE}"}
        operators:
          # Its own log gives the check a file on every host. copytruncate can leave zeros.
          - {type: filter, expr: 'attributes["log.file.path"] matches "/pods/[^/]+_logs-otlp-" or trim(body, "\x00") == ""'}
          - {type: sanitize_utf8, id: path, field: 'attributes["log.file.path"]'}
          - {type: sanitize_utf8, id: name, field: 'attributes["log.file.name"]'}
          - {type: container, if: 'attributes["log.file.path"] matches "^/var/log/(picket/)?pods/"'}
      otlp/batch: {protocols: {http: {endpoint: "127.0.0.1:14318", max_request_body_size: 1000000000}}}
      otlp/record: {protocols: {http: {endpoint: "127.0.0.1:14319", max_request_body_size: 1000000000}}}
    extensions:
      basicauth:
        client_auth: {username_file: /secret/username, password_file: /secret/password}
      file_storage: {directory: /state/current}
    service:
      extensions: [basicauth, file_storage]
      pipelines:
        logs: {receivers: [journald, file_log], exporters: [otlp_http]}

        logs/batches: {receivers: [otlp/batch], exporters: [failover/batch]}
        logs/batch: {receivers: [failover/batch], exporters: [otlp_http/backend]}
        logs/refused: {receivers: [failover/batch], exporters: [otlp_http/refused]}

        logs/records: {receivers: [otlp/record], exporters: [failover/record]}
        logs/record: {receivers: [failover/record], exporters: [otlp_http/record]}
        logs/notice: {receivers: [failover/record], processors: [transform/notice], exporters: [otlp_http/notice]}
        logs/last: {receivers: [failover/record], exporters: [failover/last]}
        logs/last-attempt: {receivers: [failover/last], exporters: [otlp_http/record]}
        logs/give-up: {receivers: [failover/last], exporters: [nop]}
      telemetry:
        logs: {disable_stacktrace: true}
        metrics:
          readers:
            - pull: {exporter: {prometheus: {host: "", port: 8888, without_type_suffix: true, without_units: true}}}
  journalctl: |
    #!/usr/bin/sh
    cursor=$(expr "$*" : '.*--after-cursor \(.*\)')
    set -- "$@" --lines=100 ${cursor:+--no-tail}
    # After a failure, as at the memory limit below, read one entry without its large fields.
    if rm /dev/shm/reader 2>/dev/null; then timeout 5 journalctl "$@" | head -n 1; exit; fi
    ln -s /proc/$$ /dev/shm/reader; echo "$*" | grep -qE -e '--(namespace|directory|file)' || touch /dev/shm/default-journal
    # This record proves the delivery with any filter.
    journalctl -qmn 1 | grep -q . && printf '{"MESSAGE":"logs-otlp reads the journal","__CURSOR":"%s","__REALTIME_TIMESTAMP":"%s"}\n' \
      "$cursor" "$(date +%s)000000"
    ulimit -d 32768
    exec journalctl "$@" --all
  probe-journal: |
    #!/usr/bin/sh
    [ -e /dev/shm/default-journal ] || exit 0 # no receiver reads it
    # journalctl misses a journal that has moved, until it restarts.
    journal=$(ls -t /var/log/journal/*/system.journal /run/log/journal/*/system.journal 2>/dev/null | grep -vm 1 '\..*/')
    [ -z "$journal" ] || find -L /dev/shm/reader/fd -maxdepth 1 -samefile "$journal" 2>/dev/null | grep -q . && exit
    pid=$(readlink /dev/shm/reader) && rm /dev/shm/reader && kill "${pid#/proc/}"
    echo "$journal is not being read"; exit 1
  probe-backend: |
    #!/usr/bin/bash
    # A new pod is ready once the backend has accepted a test record. A short outage must not fail an update, so the test is repeated
    # only after 5 minutes, and the pod stays ready for 15.
    accepted_within() { find /dev/shm/accepted -mmin "-$1" 2>/dev/null | grep -q .; }
    accepted_within 5 && exit

    resource='{"attributes": [{"key": "host.name", "value": {"stringValue": "'$NODE'"}}]}'
    record='{"timeUnixNano": "'$(date +%s%N)'", "body": {"stringValue": "logs-otlp tests the backend"}}'
    body='{"resourceLogs": [{"resource": '$resource', "scopeLogs": [{"logRecords": ['$record']}]}]}'
    exec 3<>/dev/tcp/127.0.0.1/14319 || exit
    printf 'POST /v1/logs HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s' "${#body}" "$body" >&3
    read -r -t 8 _ status _ <&3
    [ "$status" = 200 ] && touch /dev/shm/accepted

    accepted_within 15 && exit
    echo "the backend accepts no records: check its address, its certificate and the password"; exit 1
  start: |
    #!/usr/bin/sh -e
    chmod 700 /state # the queues have lines of the journal, which other users may not read
    # A bad revision can skip lines or forget its positions. So each revision gets a copy of the state, to which a rollback returns.
    cd /state
    rm -f /dev/shm/reader
    [ -e current ] || { mkdir -p "$REVISION"; ln -sfn "$REVISION" current; }
    touch current/
    find . -mindepth 1 -maxdepth 1 -type d -mmin +60 -exec rm -r {} +
    [ -d "$REVISION" ] || { rm -rf copy; cp -r current/. copy; mv copy "$REVISION"; }
    ln -sfn "$REVISION" current
    # Without reserved space, a full disk drops queued records.
    for queue in current/exporter_otlp_http__logs current/exporter_otlp_http_refused_logs; do
      touch $queue; fallocate -nl 16M $queue || true
    done
    exec /otelcol-contrib --config=/conf/config.yaml
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: logs-otlp
  annotations:
    picket.io/protect: "true"
    picket.io/progress-deadline: "120" # how long the canary may take to reach the backend
    # What the probe cannot prove. The first line skips this check while no door has prometheus.url.
    picket.io/wave-check: |
      # picket:optional
      label_replace(sum(up{pod="$(POD)"}) > bool 0,
        "picket_cause", "up is 0 (Prometheus cannot scrape port 8888)", "", "")
      or label_replace(sum(otelcol_receiver_accepted_log_records{pod="$(POD)", receiver="journald"} or 0 * up{pod="$(POD)"}) > bool 0,
        "picket_cause", "otelcol_receiver_accepted_log_records is 0 (nothing was read from the journal)", "", "")
      or label_replace(sum(otelcol_fileconsumer_open_files{pod="$(POD)"} or 0 * up{pod="$(POD)"}) > bool 0,
        "picket_cause", "otelcol_fileconsumer_open_files is 0 (no log file was found)", "", "")
      or label_replace(sum(otelcol_exporter_sent_log_records{pod="$(POD)", exporter="otlp_http/notice"})
          <= bool (sum(otelcol_exporter_sent_log_records{pod="$(POD)", exporter="otlp_http/notice"} offset 5m) or vector(0)),
        "picket_cause", "otelcol_exporter_sent_log_records of otlp_http/notice has grown (the backend refuses some records)", "", "")
spec:
  selector: {matchLabels: {app: logs-otlp}}
  template:
    metadata:
      labels: {app: logs-otlp}
      annotations:
        prometheus.io/scrape: "true"
        # Debian on arm64 has no /lib64, and must not get one.
        picket.io/overrides: '[{nodes: kubernetes.io/arch!=amd64, spec: {volumes: [{name: lib64, hostPath: {path: /lib, type: Directory}}]}}]'
    spec:
      automountServiceAccountToken: false
      tolerations: [{operator: Exists}]
      securityContext:
        runAsUser: 0 # owns the journal and most logs, but has no capabilities
        runAsGroup: 0
        supplementalGroups: [4] # adm, for the logs of other users
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: collector
          image: otel/opentelemetry-collector-contrib:0.149.0
          command: [/conf/start]
          env:
            - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: REVISION, valueFrom: {fieldRef: {fieldPath: "metadata.labels['controller-revision-hash']"}}}
            - {name: SSL_CERT_DIR, value: /secret} # besides the image's public CAs
            - {name: GOMEMLIMIT, value: 200MiB}
          ports: [{name: metrics, containerPort: 8888, hostPort: 8888}]
          readinessProbe:
            exec: {command: [/usr/bin/sh, -c, /conf/probe-journal && /conf/probe-backend]}
            initialDelaySeconds: 2
            timeoutSeconds: 10
          # The collector drops the entries that it reads while it stops.
          lifecycle: {preStop: {exec: {command: [/usr/bin/sh, -c, 'kill -STOP $(basename $(readlink /dev/shm/reader)); sleep 1']}}}
          resources: {limits: {memory: 300Mi}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /conf}
            - {name: secret, mountPath: /secret}
            - {name: state, mountPath: /state}
            - {name: logs, mountPath: /var/log, readOnly: true, mountPropagation: HostToContainer}
            - {name: volatile-journal, mountPath: /run/log, readOnly: true}
            # The image has no journalctl.
            - {name: usr, mountPath: /usr, readOnly: true}
            - {name: lib, mountPath: /lib, readOnly: true}
            - {name: lib64, mountPath: /lib64, readOnly: true}
      volumes:
        - {name: config, configMap: {name: logs-otlp, defaultMode: 0755}}
        - {name: secret, secret: {secretName: logs-otlp}}
        - {name: state, hostPath: {path: /var/lib/logs-otlp, type: DirectoryOrCreate}}
        - {name: logs, hostPath: {path: /var/log, type: Directory}}
        - {name: volatile-journal, hostPath: {path: /run/log, type: Directory}}
        - {name: usr, hostPath: {path: /usr, type: Directory}}
        - {name: lib, hostPath: {path: /lib, type: Directory}}
        - {name: lib64, hostPath: {path: /lib64, type: Directory}}
