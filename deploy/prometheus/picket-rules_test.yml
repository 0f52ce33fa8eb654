# Checks that each alert fires on time, not a minute earlier, and not for other series. Run: promtool test rules picket-rules_test.yml
rule_files: [picket-rules.yml]
tests:
  - name: PicketNotScraped
    interval: 1m
    input_series:
      - {series: 'up{job="picket", instance="host-01"}', values: '1x9 0x20'}
      - {series: 'up{job="node", instance="host-01"}', values: '1x30'}
    promql_expr_test:
      - expr: count by () (ALERTS{alertname="PicketNotScraped", alertstate="firing"})
        eval_time: 14m
      - expr: count by () (ALERTS{alertname="PicketNotScraped", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{}', value: 1}

  - name: PicketHostDown
    interval: 1m
    input_series:
      - {series: 'up{job="picket", instance="host-01"}', values: '1x30'}
      - {series: 'up{job="picket", instance="host-02"}', values: '1x9 0x20'}
      - {series: 'up{job="pods", instance="host-01"}', values: '0x30'}
      - {series: 'up{job="picket", instance="host-09"}', values: '0x30'}
      - {series: 'picket_host_rebooting{job="picket", instance="host-01", node="host-09"}', values: '1x19 stale'}
      - {series: 'picket_host_rebooting{job="picket", instance="host-03", node="host-09"}', values: '1x19 stale'} # every host reports it
      - {series: 'picket_host_rebooting{job="picket-b", instance="host-01", node="host-02"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PicketHostDown", alertstate="firing"})
        eval_time: 11m
      - expr: count by (instance) (ALERTS{alertname="PicketHostDown", alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{instance="host-02"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="PicketHostDown", alertstate="firing"})
        eval_time: 22m # host-09 has been overdue for 2 minutes
        exp_samples:
          - {labels: '{instance="host-02"}', value: 1}
          - {labels: '{instance="host-09"}', value: 1}

  - name: PicketHostNotReady
    interval: 1m
    input_series:
      - {series: 'kube_node_status_condition{job="picket", instance="host-01", node="host-01", condition="Ready", status="true"}', values: '1x30'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-01", node="host-01", condition="Ready", status="false"}', values: '0x30'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-02", node="host-02", condition="Ready", status="true"}', values: '1x9 0x20'}
      - {series: 'kube_node_status_condition{job="kube-state-metrics", node="other", condition="Ready", status="true"}', values: '0x30'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-09", node="host-09", condition="Ready", status="true"}', values: '0x30'}
      - {series: 'picket_host_rebooting{job="picket", instance="host-01", node="host-09"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PicketHostNotReady", alertstate="firing"})
        eval_time: 14m
      - expr: count by (instance) (ALERTS{alertname="PicketHostNotReady", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{instance="host-02"}', value: 1}

  - name: PicketHostCondition
    interval: 1m
    input_series:
      - {series: 'kube_node_status_condition{job="picket", instance="host-01", node="host-01", condition="DiskPressure", status="true"}', values: '0x40'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-01", node="host-01", condition="Ready", status="true"}', values: '1x40'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-01", node="host-01", condition="NameTakenTwice", status="true"}', values: '1x40'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-02", node="host-02", condition="DiskPressure", status="true"}', values: '0x9 1x30'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-02", node="host-02", condition="ManifestsInvalid", status="true"}', values: '_x10 1x30'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-01", node="host-01", condition="GPUHealthy", status="true"}', values: '1x40'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-01", node="host-01", condition="UpdateAvailable", status="true"}', values: '0x40'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-02", node="host-02", condition="GPUHealthy", status="true"}', values: '1x9 0x30'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-02", node="host-02", condition="UpdateAvailable", status="true"}', values: '0x9 1x30'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-02", node="host-02", condition="Ready", status="true"}', values: '0x40'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-09", node="host-09", condition="NotJoined", status="true"}', values: '1x40'}
      - {series: 'kube_node_status_condition{job="picket", instance="host-09", node="host-09", condition="GPUHealthy", status="true"}', values: '0x40'}
      - {series: 'picket_host_rebooting{job="picket", instance="host-01", node="host-09"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (condition, instance) (ALERTS{alertname="PicketHostCondition", alertstate="firing"})
        eval_time: 24m
      - expr: count by (condition, instance) (ALERTS{alertname="PicketHostCondition", alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{condition="DiskPressure", instance="host-02"}', value: 1}
          - {labels: '{condition="GPUHealthy", instance="host-02"}', value: 1}
          - {labels: '{condition="ManifestsInvalid", instance="host-02"}', value: 1}
          - {labels: '{condition="UpdateAvailable", instance="host-02"}', value: 1}

  - name: PicketCertificateExpires
    interval: 1m
    input_series:
      - {series: 'picket_certificate_expiry_timestamp_seconds{job="picket", instance="host-01", certificate="host"}', values: '262800x200'}
      - {series: 'picket_certificate_expiry_timestamp_seconds{job="picket", instance="host-02", certificate="ephemeral"}', values: '172800x200'}
      - {series: 'picket_certificate_expiry_timestamp_seconds{job="picket", instance="host-01", certificate="authority"}', values: '2592000x200'}
    promql_expr_test:
      - expr: count by (certificate, instance) (ALERTS{alertname="PicketCertificateExpires", alertstate="firing"})
        eval_time: 1h59m
      - expr: count by (certificate, instance) (ALERTS{alertname="PicketCertificateExpires", alertstate="firing"})
        eval_time: 2h1m
        exp_samples:
          - {labels: '{certificate="host", instance="host-01"}', value: 1}

  - name: PicketAuditLogMissing
    interval: 1m
    input_series:
      - {series: 'picket_audit_missing_lines_total{job="picket", instance="host-01"}', values: '2x20'}
      - {series: 'picket_audit_missing_lines_total{job="picket", instance="host-02"}', values: '0x5 3x15'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PicketAuditLogMissing", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{instance="host-02"}', value: 1}

  - name: PicketPodNotReady
    interval: 1m
    input_series:
      - {series: 'kube_pod_status_ready{job="picket", instance="host-01", namespace="default", pod="web-1", uid="web-1", condition="true"}', values: '1x9 0x50'}
      - {series: 'kube_pod_status_ready{job="picket", instance="host-01", namespace="default", pod="web-1", uid="web-1", condition="false"}', values: '0x9 1x50'}
      - {series: 'kube_pod_owner{job="picket", instance="host-01", namespace="default", pod="web-1", uid="web-1", owner_kind="DaemonSet", owner_name="web"}', values: '1x60'}
      - {series: 'kube_pod_status_ready{job="picket", instance="host-01", namespace="default", pod="web-2", uid="web-2", condition="true"}', values: '0x14 1x45'}
      - {series: 'kube_pod_status_ready{job="picket", instance="host-01", namespace="default", pod="web-2", uid="web-2", condition="false"}', values: '0x60'}
      - {series: 'kube_pod_owner{job="picket", instance="host-01", namespace="default", pod="web-2", uid="web-2", owner_kind="DaemonSet", owner_name="web"}', values: '1x60'}
      - {series: 'kube_pod_status_ready{job="picket", instance="host-01", namespace="default", pod="of-no-daemonset", uid="of-no-daemonset", condition="true"}', values: '0x60'}
      - {series: 'kube_pod_owner{job="picket", instance="host-01", namespace="default", pod="of-no-daemonset", uid="of-no-daemonset", owner_kind="Node", owner_name="host-01"}', values: '1x60'}
      - {series: 'kube_pod_status_ready{job="picket", instance="host-09", namespace="default", pod="web-9", uid="web-9", condition="true"}', values: '0x60'}
      - {series: 'kube_pod_owner{job="picket", instance="host-09", namespace="default", pod="web-9", uid="web-9", owner_kind="DaemonSet", owner_name="web"}', values: '1x60'}
      - {series: 'picket_host_rebooting{job="picket", instance="host-01", node="host-09"}', values: '1x60'}
      - {series: 'kube_pod_status_ready{job="picket", instance="host-01", namespace="default", pod="once-1", uid="once-1", condition="true"}', values: '0x60'}
      - {series: 'kube_pod_owner{job="picket", instance="host-01", namespace="default", pod="once-1", uid="once-1", owner_kind="Job", owner_name="once"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (owner_name, pod) (ALERTS{alertname="PicketPodNotReady", alertstate="firing"})
        eval_time: 24m
      - expr: count by (owner_name, pod) (ALERTS{alertname="PicketPodNotReady", alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{owner_name="web", pod="web-1"}', value: 1}

  - name: PicketPodUnstable
    interval: 1m
    input_series:
      - {series: 'picket_pod_unstable{job="picket", instance="host-01", namespace="default", pod="web-1"}', values: '0x9 1x20'}
      - {series: 'picket_pod_unstable{job="picket", instance="host-02", namespace="default", pod="web-2"}', values: '0x9 1 0x20'}
      - {series: 'picket_pod_unstable{job="picket", instance="host-09", namespace="default", pod="web-9"}', values: '1x30'}
      - {series: 'picket_host_rebooting{job="picket", instance="host-01", node="host-09"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (pod) (ALERTS{alertname="PicketPodUnstable", alertstate="firing"})
        eval_time: 14m
      - expr: count by (pod) (ALERTS{alertname="PicketPodUnstable", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{pod="web-1"}', value: 1}

  - name: PicketRolloutBlocked
    interval: 1m
    input_series:
      - {series: 'picket_rollout_blocked{job="picket", instance="host-01", namespace="default", daemonset="web", reason="HostLost"}', values: '0x9 1x20'}
      - {series: 'picket_rollout_blocked{job="picket", instance="host-01", namespace="default", daemonset="web", reason="HostStuck"}', values: '0x30'}
      - {series: 'picket_rollout_blocked{job="picket", instance="host-01", namespace="default", daemonset="log", reason="RolledBack"}', values: '0x9 1x20'}
      - {series: 'picket_rollout_blocked{job="picket", instance="host-01", namespace="default", daemonset="db", reason="Paused"}', values: '1x30'}
      - {series: 'picket_rollout_blocked{job="picket", instance="host-01", namespace="default", daemonset="db", reason="WaveHeld"}', values: '1x30'}
      - {series: 'picket_rollout_blocked{job="picket", instance="host-01", namespace="default", daemonset="dns", reason="WindowClosed"}', values: '1x30'}
    promql_expr_test:
      - expr: count by (daemonset, reason) (ALERTS{alertname="PicketRolloutBlocked", alertstate="firing"})
        eval_time: 14m
      - expr: count by (daemonset, reason) (ALERTS{alertname="PicketRolloutBlocked", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{daemonset="web", reason="HostLost"}', value: 1}
          - {labels: '{daemonset="log", reason="RolledBack"}', value: 1}

  - name: PicketUpdateFailed
    interval: 1m
    input_series:
      - {series: 'picket_rollout_failure{job="picket", instance="host-01", namespace="default", daemonset="web", state="RolledBack", cause="c"}', values: '_x10 1x20'}
      - {series: 'picket_rollout_failure{job="picket", instance="host-02", namespace="default", daemonset="web", state="Halted", cause="c"}', values: '_x10 1x20'}
      - {series: 'picket_rollout_failure{job="picket", instance="host-01", namespace="default", daemonset="log", state="Retrying", cause="c"}', values: '1x30'}
    promql_expr_test:
      - expr: count by (daemonset, cause) (ALERTS{alertname="PicketUpdateFailed", alertstate="firing"})
        eval_time: 9m
      - expr: count by (daemonset, cause) (ALERTS{alertname="PicketUpdateFailed", alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{daemonset="web", cause="c"}', value: 1}

  - name: PicketJobFailed
    interval: 1m
    input_series:
      - {series: 'kube_job_failed{job="picket", instance="host-01", namespace="default", job_name="once", condition="true"}', values: '_x10 1x20'}
      - {series: 'kube_job_failed{job="picket", instance="host-02", namespace="default", job_name="once", condition="true"}', values: '_x10 1x20'}
      - {series: 'kube_job_failed{job="picket", instance="host-01", namespace="default", job_name="once", condition="false"}', values: '_x10 0x20'}
      - {series: 'kube_job_failed{job="picket", instance="host-01", namespace="default", job_name="deleted", condition="true"}', values: '_x10 1 stale'}
      - {series: 'kube_job_failed{job="kube-state-metrics", namespace="default", job_name="other", condition="true"}', values: '1x30'}
    promql_expr_test:
      - expr: count by (job_name) (ALERTS{alertname="PicketJobFailed", alertstate="firing"})
        eval_time: 14m
      - expr: count by (job_name) (ALERTS{alertname="PicketJobFailed", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{job_name="once"}', value: 1}

  - name: PicketRebootFailed
    interval: 1m
    input_series:
      - {series: 'kube_job_status_failed{job="picket", instance="host-01", namespace="default", job_name="reboot", reason="RebootFailed"}', values: '_x10 1x20'}
      - {series: 'kube_job_status_failed{job="picket", instance="host-02", namespace="default", job_name="reboot", reason="RebootFailed"}', values: '_x10 1x20'}
      - {series: 'kube_job_status_failed{job="picket", instance="host-01", namespace="default", job_name="once", reason="DeadlineExceeded"}', values: '1x30'}
    promql_expr_test:
      - expr: count by (job_name) (ALERTS{alertname="PicketRebootFailed", alertstate="firing"})
        eval_time: 9m
      - expr: count by (job_name) (ALERTS{alertname="PicketRebootFailed", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{job_name="reboot"}', value: 1}

  - name: PicketRebootOverdue
    interval: 1m
    input_series:
      - {series: 'picket_host_rebooting{job="picket", instance="host-01", node="host-09"}', values: '1x9 stale'}
      - {series: 'picket_host_reboot_overdue{job="picket", instance="host-01", node="host-09"}', values: '_x10 1x20'}
      - {series: 'picket_host_reboot_overdue{job="picket", instance="host-02", node="host-09"}', values: '_x10 1x20'}
    promql_expr_test:
      - expr: count by (node) (ALERTS{alertname="PicketRebootOverdue", alertstate="firing"})
        eval_time: 9m
      - expr: count by (node) (ALERTS{alertname="PicketRebootOverdue", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{node="host-09"}', value: 1}

  - name: PicketHostUnheard
    interval: 1m
    input_series:
      - {series: 'up{job="picket", instance="host-01"}', values: '1x30'}
      - {series: 'up{job="picket", instance="host-02"}', values: '1x30'}
      - {series: 'picket_cluster_members{job="picket", instance="host-01", state="failed"}', values: '0x9 1x20'}
      - {series: 'picket_cluster_members{job="picket", instance="host-02", state="failed"}', values: '0x30'}
      - {series: 'up{job="picket-b", instance="host-01"}', values: '1x30'}
      - {series: 'up{job="picket-b", instance="host-02"}', values: '0x30'}
      - {series: 'picket_cluster_members{job="picket-b", instance="host-01", state="failed"}', values: '1x30'}
      - {series: 'picket_host_rebooting{job="picket-b", instance="host-01", node="host-02"}', values: '1x30'}
      - {series: 'picket_host_rebooting{job="picket", instance="host-01", node="host-02"}', values: '1x30'}
      - {series: 'up{job="picket-c", instance="host-01"}', values: '1x30'}
      - {series: 'picket_cluster_members{job="picket-c", instance="host-01", state="failed"}', values: '1x30'}
      - {series: 'picket_host_rebooting{job="picket-c", instance="host-01", node="not-scraped"}', values: '1x30'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PicketHostUnheard", alertstate="firing"})
        eval_time: 14m
      - expr: count by (job) (ALERTS{alertname="PicketHostUnheard", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{job="picket"}', value: 1}

  - name: PicketRostersDiffer
    interval: 1m
    input_series:
      - {series: 'picket_cluster_roster_members{job="picket", instance="host-01"}', values: '3x30'}
      - {series: 'picket_cluster_roster_members{job="picket", instance="host-02"}', values: '3x9 2x20'}
      - {series: 'picket_cluster_roster_members{job="picket-b", instance="host-01"}', values: '50x30'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PicketRostersDiffer", alertstate="firing"})
        eval_time: 14m
      - expr: count by (job) (ALERTS{alertname="PicketRostersDiffer", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{job="picket"}', value: 1}

  - name: PicketStoresDiffer
    interval: 1m
    input_series:
      - {series: 'picket_replication_elements{job="picket", instance="host-01", set="objects"}', values: '7x30'}
      - {series: 'picket_replication_elements{job="picket", instance="host-02", set="objects"}', values: '7x9 6x20'}
      - {series: 'picket_replication_elements{job="picket", instance="host-01", set="statuses"}', values: '9x30'}
      - {series: 'picket_replication_elements{job="picket", instance="host-02", set="statuses"}', values: '9x30'}
      - {series: 'picket_replication_elements{job="picket-b", instance="host-01", set="objects"}', values: '5x30'}
      - {series: 'picket_replication_elements{job="picket", instance="host-09", set="statuses"}', values: '2x30'}
      - {series: 'picket_host_rebooting{job="picket", instance="host-01", node="host-09"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (job, set) (ALERTS{alertname="PicketStoresDiffer", alertstate="firing"})
        eval_time: 19m
      - expr: count by (job, set) (ALERTS{alertname="PicketStoresDiffer", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{job="picket", set="objects"}', value: 1}

  - name: PicketHostBehind
    interval: 1m
    input_series:
      - {series: 'picket_replication_behind_objects{job="picket", instance="host-01"}', values: '0x30'}
      - {series: 'picket_replication_behind_objects{job="picket", instance="host-02"}', values: '0x9 2x20'}
      - {series: 'picket_replication_behind_objects{job="picket", instance="host-09"}', values: '2x30'}
      - {series: 'picket_host_rebooting{job="picket", instance="host-01", node="host-09"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PicketHostBehind", alertstate="firing"})
        eval_time: 14m
      - expr: count by (instance) (ALERTS{alertname="PicketHostBehind", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{instance="host-02"}', value: 1}

  - name: PicketNameTakenTwice
    interval: 1m
    input_series:
      - {series: 'picket_cluster_name_conflicts{job="picket", instance="host-01"}', values: '0x30'}
      - {series: 'picket_cluster_name_conflicts{job="picket", instance="host-02"}', values: '0x9 1x20'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PicketNameTakenTwice", alertstate="firing"})
        eval_time: 11m
      - expr: count by (job) (ALERTS{alertname="PicketNameTakenTwice", alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{job="picket"}', value: 1}

  - name: PicketUnknownHost
    interval: 1m
    input_series:
      - {series: 'picket_cluster_members{job="picket", instance="host-01", state="unlisted"}', values: '0x9 1x20'}
      - {series: 'picket_cluster_members{job="picket", instance="host-01", state="failed"}', values: '1x30'}
      - {series: 'picket_cluster_members{job="picket-b", instance="host-01", state="unlisted"}', values: '0x30'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="PicketUnknownHost", alertstate="firing"})
        eval_time: 14m
      - expr: count by (job) (ALERTS{alertname="PicketUnknownHost", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{job="picket"}', value: 1}

  - name: PicketTrafficRefused
    interval: 1m
    input_series:
      - {series: 'picket_gossip_refused_traffic_total{job="picket", instance="host-01"}', values: '5x40'}
      - {series: 'picket_gossip_refused_traffic_total{job="picket", instance="host-02"}', values: '0x9 1+1x30'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PicketTrafficRefused", alertstate="firing"})
        eval_time: 19m
      - expr: count by (instance) (ALERTS{alertname="PicketTrafficRefused", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{instance="host-02"}', value: 1}

  - name: PicketNoticesRefused
    interval: 1m
    input_series:
      - {series: 'picket_cluster_refused_notices_total{job="picket", instance="host-01", reason="stale"}', values: '0+1x30'}
      - {series: 'picket_cluster_refused_notices_total{job="picket", instance="host-01", reason="malformed"}', values: '3x30'}
      - {series: 'picket_cluster_refused_notices_total{job="picket", instance="host-01", reason="unsigned"}', values: '0x9 1x20'}
    promql_expr_test:
      - expr: count by (instance, reason) (ALERTS{alertname="PicketNoticesRefused", alertstate="firing"})
        eval_time: 9m
      - expr: count by (instance, reason) (ALERTS{alertname="PicketNoticesRefused", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{instance="host-01", reason="unsigned"}', value: 1}

  - name: PicketObjectsRefused
    interval: 1m
    input_series:
      - {series: 'picket_replication_refused_elements_total{job="picket", instance="host-01"}', values: '4x30'}
      - {series: 'picket_replication_refused_objects_total{job="picket", instance="host-02"}', values: '0x9 1x20'}
      - {series: 'picket_replication_refused_elements_total{job="picket", instance="host-04"}', values: '0x9 3x30'}
      - {series: 'picket_replication_refused_objects_total{job="picket", instance="host-04"}', values: '0x60'}
      - {series: 'picket_replication_refused_elements_total{job="picket", instance="host-05"}', values: '0+1x60'}
      - {series: 'picket_replication_refused_elements_total{job="picket", instance="host-06"}', values: '0+1x60'} # while hosts join
      - {series: 'picket_replication_refused_objects_total{job="picket", instance="host-06"}', values: '0x60'}
      - {series: 'picket_cluster_roster_members{job="picket", instance="host-06"}', values: '3+1x60'}
      - {series: 'picket_replication_refused_objects_total{job="picket", instance="host-05"}', values: '0x60'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PicketObjectsRefused", alertstate="firing"})
        eval_time: 9m
      - expr: count by (instance) (ALERTS{alertname="PicketObjectsRefused", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{instance="host-02"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="PicketObjectsRefused", alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{instance="host-02"}', value: 1}
          - {labels: '{instance="host-05"}', value: 1}

  - name: PicketGossipKeysDiffer
    interval: 1m
    input_series:
      - {series: 'picket_gossip_other_keys_members{job="picket", instance="host-01"}', values: '0x90'}
      - {series: 'picket_gossip_other_keys_members{job="picket", instance="host-02"}', values: '0x9 1x80'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PicketGossipKeysDiffer", alertstate="firing"})
        eval_time: 1h9m
      - expr: count by (instance) (ALERTS{alertname="PicketGossipKeysDiffer", alertstate="firing"})
        eval_time: 1h10m
        exp_samples:
          - {labels: '{instance="host-02"}', value: 1}

  - name: PicketGossipUnhealthy
    interval: 1m
    input_series:
      - {series: 'picket_gossip_health_score{job="picket", instance="host-01"}', values: '0x30'}
      - {series: 'picket_gossip_health_score{job="picket", instance="host-02"}', values: '0x9 1x20'}
      - {series: 'picket_gossip_health_score{job="picket", instance="host-09"}', values: '1x30'}
      - {series: 'picket_host_rebooting{job="picket", instance="host-01", node="host-09"}', values: '1x60'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PicketGossipUnhealthy", alertstate="firing"})
        eval_time: 19m
      - expr: count by (instance) (ALERTS{alertname="PicketGossipUnhealthy", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{instance="host-02"}', value: 1}

  - name: PicketLogsRefused
    interval: 1m
    input_series:
      - {series: 'otelcol_exporter_send_failed_log_records{daemonset="logs-otlp", instance="first-failure"}', values: '_x20 400x20'}
      - {series: 'otelcol_exporter_send_failed_log_records{daemonset="logs-otlp", instance="later-failure"}', values: '5x19 9x20'}
      - {series: 'otelcol_exporter_send_failed_log_records{daemonset="logs-otlp", instance="past-failure"}', values: '5x40'}
      - {series: 'otelcol_exporter_send_failed_log_records{daemonset="traces", instance="other-daemon"}', values: '0+1x40'}
      - {series: 'otelcol_exporter_queue_capacity{daemonset="logs-otlp", instance="first-failure"}', values: '100000x40'}
      - {series: 'otelcol_exporter_queue_capacity{daemonset="logs-otlp", instance="later-failure"}', values: '100000x40'}
      - {series: 'otelcol_exporter_queue_capacity{daemonset="logs-otlp", instance="past-failure"}', values: '100000x40'}
      - {series: 'otelcol_exporter_queue_capacity{daemonset="traces", instance="other-daemon"}', values: '100000x40'}
      - {series: 'otelcol_exporter_queue_capacity{daemonset="logs-otlp", instance="retried", exporter="otlp_http"}', values: '100000x40'}
      - {series: 'otelcol_exporter_send_failed_log_records{daemonset="logs-otlp", instance="retried", exporter="otlp_http/backend"}', values: '0+9x40'}
      - {series: 'otelcol_exporter_sent_log_records{daemonset="logs-otlp", instance="retried", exporter="otlp_http/record"}', values: '0+9x40'}
      - {series: 'otelcol_exporter_sent_log_records{daemonset="logs-otlp", instance="first-notice", exporter="otlp_http/notice"}', values: '_x20 1x20'}
      - {series: 'otelcol_exporter_sent_log_records{daemonset="logs-otlp", instance="later-notice", exporter="otlp_http/notice"}', values: '5x19 9x20'}
      - {series: 'syslogng_connection_errors_total{daemonset="logs-syslog", instance="closed"}', values: '0x19 1x20'}
      - {series: 'syslogng_connection_errors_total{daemonset="logs-syslog", instance="connected"}', values: '0x40'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PicketLogsRefused", alertstate="firing"})
        eval_time: 19m
      - expr: count by (instance) (ALERTS{alertname="PicketLogsRefused", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{instance="first-failure"}', value: 1}
          - {labels: '{instance="later-failure"}', value: 1}
          - {labels: '{instance="first-notice"}', value: 1}
          - {labels: '{instance="later-notice"}', value: 1}
          - {labels: '{instance="closed"}', value: 1}
      - expr: count by (instance) (ALERTS{alertname="PicketLogsRefused", alertstate="firing"})
        eval_time: 31m

  - name: PicketLogsNotDelivered
    interval: 1m
    input_series:
      - {series: 'otelcol_exporter_queue_size{daemonset="logs-otlp", instance="outage"}', values: '0x9 10+10x20'}
      - {series: 'otelcol_exporter_sent_log_records{daemonset="logs-otlp", instance="outage"}', values: '0+10x9 90x20'}
      - {series: 'otelcol_exporter_queue_size{daemonset="logs-otlp", instance="never-sent"}', values: '_x11 10x20'}
      - {series: 'otelcol_exporter_queue_size{daemonset="logs-otlp", instance="busy"}', values: '50x30'}
      - {series: 'otelcol_exporter_sent_log_records{daemonset="logs-otlp", instance="busy"}', values: '0+10x30'}
      - {series: 'otelcol_exporter_queue_size{daemonset="logs-otlp", instance="quiet"}', values: '0x30'}
      - {series: 'otelcol_exporter_sent_log_records{daemonset="logs-otlp", instance="quiet"}', values: '1x30'}
      - {series: 'syslogng_queued{daemonset="logs-syslog", instance="no-server"}', values: '0x9 100x20'}
      - {series: 'syslogng_written_total{daemonset="logs-syslog", instance="no-server"}', values: '0+10x9 90x20'}
      - {series: 'syslogng_queued{daemonset="logs-syslog", instance="busy"}', values: '3x30'}
      - {series: 'syslogng_written_total{daemonset="logs-syslog", instance="busy"}', values: '0+10x30'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PicketLogsNotDelivered", alertstate="firing"})
        eval_time: 11m
      - expr: count by (instance) (ALERTS{alertname="PicketLogsNotDelivered", alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{instance="outage"}', value: 1}
          - {labels: '{instance="never-sent"}', value: 1}
          - {labels: '{instance="no-server"}', value: 1}

  - name: PicketLogQueueFull
    interval: 1m
    input_series:
      - {series: 'otelcol_exporter_queue_size{daemonset="logs-otlp", instance="outage"}', values: '0+8001x12'}
      - {series: 'otelcol_exporter_queue_capacity{daemonset="logs-otlp", instance="outage"}', values: '100000x12'}
      - {series: 'otelcol_exporter_queue_size{daemonset="logs-otlp", instance="busy"}', values: '50000x12'}
      - {series: 'otelcol_exporter_queue_capacity{daemonset="logs-otlp", instance="busy"}', values: '100000x12'}
      - {series: 'otelcol_exporter_enqueue_failed_log_records{daemonset="logs-otlp", instance="full-disk"}', values: '_x10 100x3'}
      - {series: 'otelcol_exporter_queue_size{daemonset="logs-otlp", instance="refusal", exporter="otlp_http/refused"}', values: '10x12'}
      - {series: 'otelcol_exporter_queue_capacity{daemonset="logs-otlp", instance="refusal", exporter="otlp_http/refused"}', values: '10x12'}
      - {series: 'otelcol_exporter_enqueue_failed_log_records{daemonset="logs-otlp", instance="refusal", exporter="otlp_http/refused"}', values: '0+9x12'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PicketLogQueueFull", alertstate="firing"})
        eval_time: 9m
      - expr: count by (instance) (ALERTS{alertname="PicketLogQueueFull", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{instance="outage"}', value: 1}
          - {labels: '{instance="full-disk"}', value: 1}

  - name: PicketLogsNotRead
    interval: 1m
    input_series:
      - {series: 'kube_pod_status_ready{job="picket", instance="crash", pod="logs-otlp-a", condition="true"}', values: '1x9 0x20'}
      - {series: 'kube_pod_status_ready{job="picket", instance="other-daemon", pod="web-a", condition="true"}', values: '0x30'}
      - {series: 'kube_pod_status_ready{job="picket", instance="host-09", pod="logs-otlp-b", condition="true"}', values: '0x30'}
      - {series: 'picket_host_rebooting{job="picket", instance="host-01", node="host-09"}', values: '1x30'}
      - {series: 'up{job="daemons", daemonset="logs-otlp", instance="firewall"}', values: '1x9 0x20'}
      - {series: 'up{job="picket", instance="firewall"}', values: '1x30'}
      - {series: 'up{job="daemons", daemonset="logs-otlp", instance="off"}', values: '0x30'}
      - {series: 'up{job="picket", instance="off"}', values: '0x30'}
      - {series: 'syslogng_journal_open{instance="closed-journal"}', values: '1x9 0x20'}
      - {series: 'otelcol_process_uptime{daemonset="logs-otlp", instance="no-journal"}', values: '_x10 1+60x20'}
      - {series: 'otelcol_process_uptime{daemonset="logs-otlp", instance="quiet"}', values: '1+60x30'}
      - {series: 'otelcol_receiver_accepted_log_records{daemonset="logs-otlp", instance="quiet", receiver="journald"}', values: '1x30'}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="PicketLogsNotRead", alertstate="firing"})
        eval_time: 11m
      - expr: count by (instance) (ALERTS{alertname="PicketLogsNotRead", alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{instance="crash"}', value: 1}
          - {labels: '{instance="firewall"}', value: 1}
          - {labels: '{instance="closed-journal"}', value: 1}
          - {labels: '{instance="no-journal"}', value: 1}
