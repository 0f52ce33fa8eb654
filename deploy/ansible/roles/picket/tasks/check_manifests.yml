# No door gets a file before all doors have made their plans, and have agreed on the objects.
- name: Check the manifests, and show the plan
  picketd.picket.manifests:
    src: "{{ picket_manifests_dir }}"
    projects: "{{ picket_project_dirs }}"
    command: "{{ picket_command }}"
    exclusive: "{{ picket_manifests_exclusive }}"
    allow_empty: "{{ picket_allow_empty }}"
    diff_templates: "{{ picket_diff_templates }}"
    prune_follows: "{{ picket_prune }}"
    known:
      digest: "{{ picket_host.manifests_digest }}"
      absent_doors: "{{ picket_door_list | reject('in', picket_batch) | list }}"
      protects: "{{ picket_turns_protection_on | bool }}"
      is_partial: "{{ picket_is_partial }}"
      hosts: >-
        {{ picket_batch | map('extract', hostvars, ['picket_changes', 'placements']) | flatten(levels=1) if picket_installs | default(false) else [] }}
  check_mode: true
  register: picket_plan
  any_errors_fatal: true
