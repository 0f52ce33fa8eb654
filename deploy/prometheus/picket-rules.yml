groups:
  # Every host reports these series for the whole fleet. Recording them once keeps dashboards fast with thousands of hosts.
  - name: picket-daemonsets
    rules:
      - record: job_namespace_daemonset:kube_daemonset_status_desired_number_scheduled:max
        expr: max by (job, namespace, daemonset) (kube_daemonset_status_desired_number_scheduled{job=~"picket.*"})
      - record: job_namespace_daemonset:kube_daemonset_status_number_ready:max
        expr: max by (job, namespace, daemonset) (kube_daemonset_status_number_ready{job=~"picket.*"})
      - record: job_namespace_daemonset:kube_daemonset_status_updated_number_scheduled:max
        expr: max by (job, namespace, daemonset) (kube_daemonset_status_updated_number_scheduled{job=~"picket.*"})

  - name: picket
    rules:
      # The hosts that a Job is rebooting, as any host reports them. The alerts about such a host wait until it is back or overdue.
      - record: job_instance:picket_host_rebooting:max
        expr: max by (job, instance) (label_replace(max by (job, node) (picket_host_rebooting{job=~"picket.*"}), "instance", "$1", "node", "(.+)"))

      - alert: PicketNotScraped
        expr: absent(up{job=~"picket.*"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus cannot scrape any picket host
          description: No host responds to Prometheus, or no scrape job has a name that begins with picket. The fleet is not monitored.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketnotscraped

      - alert: PicketHostDown
        expr: up{job=~"picket.*"} == 0 unless on (job, instance) job_instance:picket_host_rebooting:max
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond to Prometheus"
          description: The host or its picketd is down. If only picketd is down, the host's containers keep running.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#pickethostdown

      - alert: PicketHostNotReady
        expr: |
          kube_node_status_condition{job=~"picket.*", condition="Ready", status="true"} == 0
            unless on (job, instance) job_instance:picket_host_rebooting:max
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: picketd is running, but cannot start pods on this host. Running containers keep running.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#pickethostnotready

      - alert: PicketHostCondition
        # A daemon's condition such as GPUHealthy is a problem unless it is true. Other conditions, such as UpdateAvailable, are a problem if true.
        expr: |
          (kube_node_status_condition{job=~"picket.*", condition!~".*(Ready|Healthy|Available)|NameTakenTwice|PodsUnstable", status="true"} == 1
          or kube_node_status_condition{job=~"picket.*", condition=~".*(Not|Updates?|Upgrades?)(Ready|Healthy|Available)", status="true"} == 1
          or kube_node_status_condition{job=~"picket.*", condition=~".+(Ready|Healthy|Available)",
            condition!~".*(Not|Updates?|Upgrades?)(Ready|Healthy|Available)", status="true"} == 0)
          unless on (job, instance) job_instance:picket_host_rebooting:max
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the condition {{ $labels.condition }}"
          description: The host is low on a resource, picketd cannot apply one of its files, or a daemon reports a problem.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#pickethostcondition

      - alert: PicketCertificateExpires
        expr: picket_certificate_expiry_timestamp_seconds{certificate!="ephemeral"} - time() < 3 * 86400
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: After the certificate expires, other hosts and users reject this host.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketcertificateexpires

      - alert: PicketAuditLogMissing
        expr: increase(picket_audit_missing_lines_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log"
          description: The disk of audit.file is full, or the file's directory is missing.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketauditlogmissing

      - alert: PicketPodNotReady
        expr: |
          (sum without (condition) (kube_pod_status_ready{job=~"picket.*", condition="true"}) == 0)
            + on (job, namespace, pod, uid) group_left (owner_name) kube_pod_owner{job=~"picket.*", owner_kind="DaemonSet"}
            unless on (job, instance) job_instance:picket_host_rebooting:max
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Pod {{ $labels.namespace }}/{{ $labels.pod }} of DaemonSet {{ $labels.owner_name }} is not ready on {{ $labels.instance }}"
          description: A container of the pod crashes, cannot be created, or fails its readiness probe.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketpodnotready

      - alert: PicketPodUnstable
        expr: picket_pod_unstable == 1 unless on (job, instance) job_instance:picket_host_rebooting:max
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Pod {{ $labels.namespace }}/{{ $labels.pod }} fails repeatedly on {{ $labels.instance }}"
          description: A container repeatedly exits or fails a probe. The pod may be ready between the failures.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketpodunstable

      - alert: PicketRolloutBlocked
        expr: max by (job, namespace, daemonset, reason) (picket_rollout_blocked{reason!~"Paused|WaveHeld|WindowClosed"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The rollout of DaemonSet {{ $labels.namespace }}/{{ $labels.daemonset }} is blocked: {{ $labels.reason }}"
          description: The rollout cannot continue, or was rolled back. Hosts that it has not reached keep their old pods.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketrolloutblocked

      - alert: PicketUpdateFailed
        # A rollback begins with a halt, and is one alert.
        expr: max by (job, namespace, daemonset, cause) (2 * picket_rollout_failure{state="RolledBack"} or picket_rollout_failure{state="Halted"})
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "An update of DaemonSet {{ $labels.namespace }}/{{ $labels.daemonset }} {{ if eq $value 2.0 }}was rolled back{{ else }}has halted{{ end }}"
          description: "{{ $labels.cause }}"
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketupdatefailed

      - alert: PicketJobFailed
        expr: max by (job, namespace, job_name) (kube_job_failed{job=~"picket.*", condition="true"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.namespace }}/{{ $labels.job_name }} has failed"
          description: The Job starts on no further host. The alert resolves when you delete the Job.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketjobfailed

      - alert: PicketRebootFailed
        expr: max by (job, namespace, job_name) (kube_job_status_failed{job=~"picket.*", reason="RebootFailed"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "A reboot of Job {{ $labels.namespace }}/{{ $labels.job_name }} has failed"
          description: A host has rebooted and its daemons are not available again, or it did not reboot. No further host reboots.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketrebootfailed

      - alert: PicketRebootOverdue
        expr: max by (job, node) (picket_host_reboot_overdue{job=~"picket.*"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} has not returned from its reboot"
          description: The host is still unreachable. No further host reboots.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketrebootoverdue

      - alert: PicketHostUnheard
        expr: |
          max by (job) (picket_cluster_members{state="failed"})
            > sum by (job) (up{job=~"picket.*"} == bool 0 or on (job, instance) job_instance:picket_host_rebooting:max)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Hosts of {{ $labels.job }} cannot reach each other
          description: The fleet reports more unreachable hosts than Prometheus finds down. There is a network partition, or Prometheus does not scrape a host that is down.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#pickethostunheard

      - alert: PicketRostersDiffer
        expr: max by (job) (picket_cluster_roster_members) != min by (job) (picket_cluster_roster_members)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Hosts of {{ $labels.job }} have different member lists
          description: Hosts were added or removed during a network partition.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketrostersdiffer

      - alert: PicketStoresDiffer
        expr: |
          max by (job, set) (picket_replication_elements unless on (job, instance) job_instance:picket_host_rebooting:max)
            != min by (job, set) (picket_replication_elements unless on (job, instance) job_instance:picket_host_rebooting:max)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Hosts of {{ $labels.job }} store different numbers of {{ $labels.set }}
          description: Some changes have not been replicated to all hosts.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketstoresdiffer

      - alert: PicketHostBehind
        expr: picket_replication_behind_objects > 0 unless on (job, instance) job_instance:picket_host_rebooting:max
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has outdated objects"
          description: Other hosts have newer versions of {{ $value }} objects, and this host cannot fetch or apply them.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#pickethostbehind

      - alert: PicketNameTakenTwice
        expr: max by (job) (picket_cluster_name_conflicts) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Two hosts of {{ $labels.job }} have the same name
          description: Both hosts keep running, but the fleet sees only one of them.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketnametakentwice

      - alert: PicketUnknownHost
        expr: max by (job) (picket_cluster_members{state="unlisted"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A host without a certificate takes part in the gossip of {{ $labels.job }}
          description: The machine has the gossip key, but no certificate of this fleet. The key may be stolen.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketunknownhost

      - alert: PicketTrafficRefused
        expr: rate(picket_gossip_refused_traffic_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects gossip traffic"
          description: The sender has an old gossip key, belongs to another fleet, or is not a picket host.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#pickettrafficrefused

      - alert: PicketNoticesRefused
        expr: increase(picket_cluster_refused_notices_total{reason!="stale"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejected {{ $labels.reason }} updates of the member list"
          description: A sender that has the gossip key sent updates that are malformed or have no valid signature. The key may be stolen.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketnoticesrefused

      - alert: PicketObjectsRefused
        expr: |
          increase(picket_replication_refused_objects_total[1h]) > 0
            or (count_over_time((increase(picket_replication_refused_elements_total[5m]) > 0)[30m:5m]) >= 6
              unless changes(picket_cluster_roster_members[35m]) > 0)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejected objects or statuses from another host"
          description: Another host sent objects that it may not write, or has sent invalid statuses for 30 minutes.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketobjectsrefused

      - alert: PicketGossipKeysDiffer
        expr: picket_gossip_other_keys_members > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} hosts have different gossip keys than {{ $labels.instance }}"
          description: A gossip key rotation is unfinished, or a host has an old gossip.keys file.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketgossipkeysdiffer

      - alert: PicketGossipUnhealthy
        expr: |
          (picket_gossip_health_score > 0 or picket_gossip_overload_delay_seconds > 0)
            unless on (job, instance) job_instance:picket_host_rebooting:max
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not receive timely responses from other hosts"
          description: The host is overloaded, or its network loses packets.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketgossipunhealthy

  # For the recipes logs-otlp and logs-syslog, as the job for /sd/daemons scrapes them. The name of a copy must begin like the recipe's.
  - name: picket-log-shippers
    rules:
      - alert: PicketLogsRefused
        # The collector sends a notice for each record that it gives up. An exporter with a queue drops what it fails to send.
        # These counters have no series before their first record, so increase() misses that record.
        expr: |
          max by (instance, namespace, daemonset) (
            increase(otelcol_exporter_sent_log_records{daemonset=~"logs-otlp.*", exporter="otlp_http/notice"}[10m]) > 0
              or (otelcol_exporter_sent_log_records{daemonset=~"logs-otlp.*", exporter="otlp_http/notice"} > 0
                unless otelcol_exporter_sent_log_records offset 10m)
              or (
                increase(otelcol_exporter_send_failed_log_records{daemonset=~"logs-otlp.*"}[10m]) > 0
                  or (otelcol_exporter_send_failed_log_records{daemonset=~"logs-otlp.*"} > 0
                    unless otelcol_exporter_send_failed_log_records offset 10m)
              ) and on (instance, pod, exporter) otelcol_exporter_queue_capacity
              or increase(syslogng_connection_errors_total{daemonset=~"logs-syslog.*"}[10m]) > 0)
        labels: {severity: warning}
        annotations:
          summary: "The backend has refused logs of {{ $labels.instance }}"
          description: The backend of {{ $labels.daemonset }} refuses some records, or a connection to it has failed. Lines may be lost.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketlogsrefused

      - alert: PicketLogsNotDelivered
        expr: |
          max by (instance, namespace, daemonset) (
            (otelcol_exporter_queue_size{daemonset=~"logs-otlp.*"} > 0
              unless on (instance, pod, exporter) increase(otelcol_exporter_sent_log_records[2m]) > 0)
            or (syslogng_queued{daemonset=~"logs-syslog.*"} > 0 unless increase(syslogng_written_total[2m]) > 0))
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The backend accepts no logs of {{ $labels.instance }}"
          description: Lines of {{ $labels.daemonset }} are waiting, and none has been delivered.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketlogsnotdelivered

      - alert: PicketLogQueueFull
        # The small queue otlp_http/refused is full in any outage, which loses nothing.
        expr: |
          max by (instance, namespace, daemonset) (
            otelcol_exporter_queue_size{daemonset=~"logs-otlp.*", exporter!="otlp_http/refused"} / otelcol_exporter_queue_capacity > 0.8
              or increase(otelcol_exporter_enqueue_failed_log_records{daemonset=~"logs-otlp.*", exporter!="otlp_http/refused"}[10m]) > 0
              or (otelcol_exporter_enqueue_failed_log_records{daemonset=~"logs-otlp.*", exporter!="otlp_http/refused"} > 0
                unless otelcol_exporter_enqueue_failed_log_records offset 10m))
        labels: {severity: warning}
        annotations:
          summary: "The queue of logs on {{ $labels.instance }} is filling up"
          description: When its queue or disk is full, {{ $labels.daemonset }} stops reading, and can lose lines.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketlogqueuefull

      - alert: PicketLogsNotRead
        expr: |
          max by (instance, namespace, pod) (
            kube_pod_status_ready{job=~"picket.*", pod=~"logs-(otlp|syslog).*", condition="true"} == 0
              or (up{daemonset=~"logs-(otlp|syslog).*"} == 0 and on (instance) up{job=~"picket.*"} == 1)
              or syslogng_journal_open == 0
              or (otelcol_process_uptime{daemonset=~"logs-otlp.*"}
                unless on (instance, pod) otelcol_receiver_accepted_log_records{receiver="journald"} > 0)
          ) unless on (instance) job_instance:picket_host_rebooting:max
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The logs of {{ $labels.instance }} are not being read"
          description: Pod {{ $labels.namespace }}/{{ $labels.pod }} is not ready, finds no journal, or cannot be scraped.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketlogsnotread
