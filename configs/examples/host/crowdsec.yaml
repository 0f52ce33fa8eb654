# Raises an alert when SSH logins from one address keep failing. It blocks nobody, and does not use CrowdSec's online API or hub.
# Each host needs Debian's packages crowdsec and procps, and the user crowdsec. See docs/logs-and-metrics.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: crowdsec
  namespace: kube-system
data:
  config.yaml: |
    common:
      log_media: stdout
      daemonize: false # with true, CrowdSec keeps running after journalctl has exited
    config_paths:
      config_dir: /var/lib/crowdsec-ssh/etc
      data_dir: /var/lib/crowdsec-ssh
      hub_dir: /usr/share/crowdsec/hub
    crowdsec_service:
      acquisition_path: /var/lib/crowdsec-ssh/etc/acquis.yaml
    db_config:
      type: sqlite
      db_path: /var/lib/crowdsec-ssh/crowdsec.db
      use_wal: true
      flush: {max_items: 5000, max_age: 7d}
    api:
      client:
        credentials_path: /var/lib/crowdsec-ssh/etc/credentials.yaml
      server: # without online_client, it does not contact the online API
        listen_uri: 127.0.0.1:8080
        profiles_path: /etc/crowdsec/profiles.yaml
    prometheus: {enabled: true, level: full, listen_addr: 0.0.0.0, listen_port: 6060}
  start.sh: |
    cd /var/lib/crowdsec-ssh
    rm -rf etc
    mkdir -p etc/parsers/s00-raw etc/parsers/s01-parse etc/scenarios
    ln -s /etc/crowdsec/patterns /etc/crowdsec/simulation.yaml etc
    # Unlike the package's own setup, this one has no whitelist: private addresses raise alerts too.
    hub=/usr/share/crowdsec/hub
    ln -s $hub/parsers/s00-raw/crowdsecurity/syslog-logs.yaml etc/parsers/s00-raw
    ln -s $hub/parsers/s01-parse/crowdsecurity/sshd-logs.yaml etc/parsers/s01-parse
    ln -s $hub/scenarios/crowdsecurity/ssh-bf.yaml $hub/scenarios/crowdsecurity/ssh-slow-bf.yaml etc/scenarios

    # CrowdSec saves no position in the journal. So it continues at the time of this file, which is when its journalctl last ran.
    [ -e position ] || touch position
    # Any user can log as sshd, but only the real sshd has _UID=0.
    cat >etc/acquis.yaml <<END
    source: journalctl
    journalctl_filter: [SYSLOG_IDENTIFIER=sshd, _UID=0, --lines=all, "--since=@$(stat -c %Y position)"]
    labels: {type: syslog}
    END

    cscli -c /run/crowdsec-ssh/config.yaml machines add "$NODE_NAME" --auto --force
    while sleep 10; do
      if pgrep --parent $$ journalctl >/dev/null; then touch position; fi
    done &
    exec crowdsec -c /run/crowdsec-ssh/config.yaml
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: crowdsec
  namespace: kube-system
  annotations:
    picket.io/restart-on-config: "true"
spec:
  selector:
    matchLabels:
      app: crowdsec
  template:
    metadata:
      labels:
        app: crowdsec
      annotations:
        prometheus.io/scrape: "true"
    spec:
      automountServiceAccountToken: false
      hostPID: true
      tolerations:
        - operator: Exists
      containers:
        - name: crowdsec
          image: localhost/picket-host
          # A program of the host starts as root. CrowdSec itself gets no capabilities, and only the group that reads the journal.
          command:
            - sh
            - -ec
            - |
              install -d -m 700 -o crowdsec /var/lib/crowdsec-ssh
              exec setpriv --reuid=crowdsec --regid=crowdsec --groups=systemd-journal --bounding-set=-all --no-new-privs \
                sh -eu /run/crowdsec-ssh/start.sh
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
          ports:
            - name: metrics
              containerPort: 6060
              hostPort: 6060
          readinessProbe:
            httpGet:
              path: /metrics
              port: metrics
            timeoutSeconds: 5
          resources:
            limits:
              memory: 256Mi
          securityContext:
            privileged: true
          volumeMounts:
            - name: config
              mountPath: /run/crowdsec-ssh
      volumes:
        - name: config
          configMap:
            name: crowdsec
