# A file that is no longer in effect harms no pod and no upgrade.
- name: Wait until the fleet is healthy
  picketd.picket.wait:
    timeout: "{{ picket_patience | default(60) | int * 2 }}"
    settle: "{{ picket_healthy_seconds | default(0) }}"
    ignore_reasons: [ManifestsOutdated]
    warn_unpruned: false
