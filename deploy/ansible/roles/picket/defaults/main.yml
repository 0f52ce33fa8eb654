picket_package: picket
picket_package_state: present
picket_repository: ""
picket_repository_key: ""
picket_programs: ""
picket_command: "{{ picket_release_dir ~ '/bin/picket' if picket_programs else 'picket' }}"

picket_fleet: picket
picket_node: "{{ picket_default_node }}"
picket_address: "{{ ansible_host | default(inventory_hostname) }}"
picket_doors: "{{ groups['picket_doors'] | default(picket_present_doors) }}"
picket_certificate_days: 365
picket_renew_days: 30
picket_join_token: ""
picket_overwrite_keys: false

picket_firewall_ports: [9745/tcp, 9745/udp, 9746/tcp]
picket_firewall_zone: ""

picket_labels: {}
picket_group_labels: {}
picket_taints: []
picket_group_taints: {}
picket_config: {}
picket_oidc_issuers: []
picket_prometheus_url: ""
picket_image_verifiers: ""
picket_manifests: ""
picket_compose_projects: []
picket_manifests_exclusive: false
picket_diff_templates: false
picket_prune: false
picket_allow_empty: false
picket_protect: ""
picket_protect_strict: ""

picket_wait: true
picket_settle_seconds: 5

picket_reboot_if_required: false
picket_reboot_parallel: 1
picket_reboot_timeout: 30m
picket_reboot_settle: ""
picket_reboot_before: ""
picket_reboot_after: ""
picket_reboot_via: ""
picket_reboot_window: ""
picket_reboot_timer: false
