groups:
  # Every host reports these for the whole fleet. Recorded once, they stay cheap to draw with thousands of hosts.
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
      - alert: PicketNotScraped
        expr: absent(up{job=~"picket.*"} == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus reaches no host
          description: No host answers Prometheus, or no scrape job has a name that begins with picket. No other alert of picket can fire.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketnotscraped

      - alert: PicketHostDown
        expr: up{job=~"picket.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: The host or its picketd is down. When only picketd is, its containers keep running.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#pickethostdown

      - alert: PicketHostNotReady
        expr: kube_node_status_condition{job=~"picket.*", condition="Ready", status="true"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: picketd runs on the host and starts no pods there. What runs keeps running.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#pickethostnotready

      - alert: PicketHostCondition
        # A daemon's condition such as GPUHealthy is bad unless it is true. One such as UpdateAvailable is bad if it is true, as picketd's are.
        expr: |
          kube_node_status_condition{job=~"picket.*", condition!~".*(Ready|Healthy|Available)|NameTakenTwice|PodsUnstable", status="true"} == 1
          or kube_node_status_condition{job=~"picket.*", condition=~".*(Not|Updates?|Upgrades?)(Ready|Healthy|Available)", status="true"} == 1
          or kube_node_status_condition{job=~"picket.*", condition=~".+(Ready|Healthy|Available)",
            condition!~".*(Not|Updates?|Upgrades?)(Ready|Healthy|Available)", status="true"} == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has the condition {{ $labels.condition }}"
          description: The host is low on a resource, one of its files is not applied, or a daemon reports a problem.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#pickethostcondition

      - alert: PicketCertificateExpires
        expr: picket_certificate_expiry_timestamp_seconds{certificate!="ephemeral"} - time() < 3 * 86400
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: From then on, other hosts and users refuse this host.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketcertificateexpires

      - alert: PicketAuditLogMissing
        expr: increase(picket_audit_missing_lines_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log"
          description: The disk of audit.file is full, or its directory is gone.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketauditlogmissing

      - alert: PicketPodNotReady
        expr: |
          (sum without (condition) (kube_pod_status_ready{job=~"picket.*", condition="true"}) == 0)
            + on (job, namespace, pod, uid) group_left (owner_name) kube_pod_owner{job=~"picket.*", owner_kind="DaemonSet"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Pod {{ $labels.namespace }}/{{ $labels.pod }} of DaemonSet {{ $labels.owner_name }} is not ready on {{ $labels.instance }}"
          description: Its containers fail, cannot be made or do not pass their readiness probe.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketpodnotready

      - alert: PicketPodUnstable
        expr: picket_pod_unstable == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Pod {{ $labels.namespace }}/{{ $labels.pod }} fails repeatedly on {{ $labels.instance }}"
          description: A container exits or fails a probe again and again. The pod may be ready in between.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketpodunstable

      - alert: PicketRolloutBlocked
        expr: max by (job, namespace, daemonset, reason) (picket_rollout_blocked{reason!~"Paused|WaveHeld"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The update of DaemonSet {{ $labels.namespace }}/{{ $labels.daemonset }} is blocked: {{ $labels.reason }}"
          description: The update does not go on by itself. Hosts that it has not reached keep their old pods.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketrolloutblocked

      - alert: PicketHostUnheard
        expr: |
          max by (job) (picket_cluster_members{state="failed"})
            > sum by (job) (up{job=~"picket.*"} == bool 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Hosts of {{ $labels.job }} do not hear each other
          description: More hosts are missed by others than Prometheus finds down. The network between the hosts is cut, or a host is down that Prometheus does not scrape.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#pickethostunheard

      - alert: PicketRostersDiffer
        expr: max by (job) (picket_cluster_roster_members) != min by (job) (picket_cluster_roster_members)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Hosts of {{ $labels.job }} do not agree on who is in the fleet
          description: Hosts were added or deleted while the fleet was split.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketrostersdiffer

      - alert: PicketStoresDiffer
        expr: max by (job, set) (picket_replication_elements) != min by (job, set) (picket_replication_elements)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Hosts of {{ $labels.job }} do not know the same {{ $labels.set }}
          description: What was applied has not reached all hosts.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketstoresdiffer

      - alert: PicketHostBehind
        expr: picket_replication_behind_objects > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} acts on old objects"
          description: Other hosts have newer versions of {{ $value }} objects, and this host does not get them.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#pickethostbehind

      - alert: PicketNameTakenTwice
        expr: max by (job) (picket_cluster_name_conflicts) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Two hosts of {{ $labels.job }} have the same name
          description: Both keep running. The fleet sees only one of them.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketnametakentwice

      - alert: PicketUnknownHost
        expr: max by (job) (picket_cluster_members{state="unlisted"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A host without a certificate takes part in the gossip of {{ $labels.job }}
          description: Somebody has the gossip key, and no certificate of this fleet.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketunknownhost

      - alert: PicketTrafficRefused
        expr: rate(picket_gossip_refused_traffic_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses gossip traffic"
          description: A host with an old gossip key, a host of another fleet or a stranger sends to it.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#pickettrafficrefused

      - alert: PicketNoticesRefused
        expr: increase(picket_cluster_refused_notices_total{reason!="stale"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused {{ $labels.reason }} notices about hosts"
          description: Somebody with the gossip key sends notices that no certificate signed.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketnoticesrefused

      - alert: PicketObjectsRefused
        expr: |
          increase(picket_replication_refused_objects_total[1h]) > 0
            or count_over_time((increase(picket_replication_refused_elements_total[5m]) > 0)[30m:5m]) >= 6
            or (increase(picket_replication_refused_elements_total[1h]) > 0 unless picket_replication_refused_objects_total)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused objects of another host"
          description: A host sends objects that it may not write, or for half an hour statuses that are refused.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketobjectsrefused

      - alert: PicketGossipKeysDiffer
        expr: picket_gossip_other_keys_members > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} hosts have other gossip keys than {{ $labels.instance }}"
          description: A rotation of the gossip keys was not finished, or a host has an old file.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketgossipkeysdiffer

      - alert: PicketGossipUnhealthy
        expr: picket_gossip_health_score > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} misses answers of other hosts"
          description: The host is overloaded, or its network loses packets.
          runbook_url: https://github.com/picketd/picket/blob/main/docs/alerts.md#picketgossipunhealthy
