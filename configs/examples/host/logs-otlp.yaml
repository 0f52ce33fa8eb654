# Sends each host's journal, its files /var/log/**/*.log and its pods' logs to an OTLP backend. Set the endpoint below, and create the
# Secret logs-otlp with the keys username and password, and ca.crt for a private CA. See docs/host-logs.md.
apiVersion: v1
kind: ConfigMap
metadata: {name: logs-otlp}
data:
  config.yaml: |
    exporters:
      otlp_http:
        endpoint: https://logs.example.com:4318 # your backend, without /v1/logs
        auth: {authenticator: basicauth}
        retry_on_failure: {max_elapsed_time: 0s} # no limit
        sending_queue: {storage: file_storage, sizer: items, queue_size: 100000, block_on_overflow: true}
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
    extensions:
      basicauth:
        client_auth: {username_file: /secret/username, password_file: /secret/password}
      file_storage: {directory: /state/current}
    service:
      extensions: [basicauth, file_storage]
      pipelines:
        logs: {receivers: [journald, file_log], exporters: [otlp_http]}
      telemetry:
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
  probe: |
    #!/usr/bin/sh
    [ -e /dev/shm/default-journal ] || exit 0 # no receiver reads it
    # journalctl misses a journal that has moved, until it restarts.
    journal=$(ls -t /var/log/journal/*/system.journal /run/log/journal/*/system.journal 2>/dev/null | grep -vm 1 '\..*/')
    [ -z "$journal" ] || find -L /dev/shm/reader/fd -maxdepth 1 -samefile "$journal" 2>/dev/null | grep -q . && exit
    pid=$(readlink /dev/shm/reader) && rm /dev/shm/reader && kill "${pid#/proc/}"
    echo "$journal is not being read"; exit 1
  start: |
    #!/usr/bin/sh -e
    # The collector drops refused records. So each revision gets a copy of the state, to which a rollback returns.
    cd /state
    rm -f /dev/shm/reader
    [ -e current ] || { mkdir -p "$REVISION"; ln -sfn "$REVISION" current; }
    touch current/
    find . -mindepth 1 -maxdepth 1 -type d -mmin +60 -exec rm -r {} +
    [ -d "$REVISION" ] || { rm -rf copy; cp -r current/. copy; mv copy "$REVISION"; }
    ln -sfn "$REVISION" current
    # Without reserved space, a full disk drops queued records.
    queue=current/exporter_otlp_http__logs
    touch $queue; fallocate -nl 16M $queue || true
    exec /otelcol-contrib --config=/conf/config.yaml
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: logs-otlp
  annotations:
    picket.io/protect: "true"
    # The proof of delivery. Its first line skips it while no door has prometheus.url.
    picket.io/wave-check: |
      # picket:optional
      label_replace(sum(up{pod="$(POD)"}) > bool 0,
        "picket_cause", "up is 0 (Prometheus cannot scrape port 8888)", "", "")
      or label_replace(sum(otelcol_receiver_accepted_log_records{pod="$(POD)", receiver="journald"} or 0 * up{pod="$(POD)"}) > bool 0,
        "picket_cause", "otelcol_receiver_accepted_log_records is 0 (nothing was read from the journal)", "", "")
      or label_replace(sum(otelcol_fileconsumer_open_files{pod="$(POD)"} or 0 * up{pod="$(POD)"}) > bool 0,
        "picket_cause", "otelcol_fileconsumer_open_files is 0 (no log file was found)", "", "")
      or label_replace(sum(otelcol_exporter_sent_log_records{pod="$(POD)"} or 0 * up{pod="$(POD)"}) > bool 0,
        "picket_cause", "otelcol_exporter_sent_log_records is 0 (the backend has accepted nothing)", "", "")
      or label_replace(sum(otelcol_exporter_send_failed_log_records{pod="$(POD)"})
          <= bool (sum(otelcol_exporter_send_failed_log_records{pod="$(POD)"} offset 5m) or vector(0)),
        "picket_cause", "otelcol_exporter_send_failed_log_records has grown (the backend refuses records)", "", "")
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
          readinessProbe: {exec: {command: [/conf/probe]}, initialDelaySeconds: 2, timeoutSeconds: 5}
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
