- name: Update the manifests
  picketd.picket.manifests:
    src: "{{ picket_manifests_dir }}"
    projects: "{{ picket_project_dirs }}"
    state: "{{ 'present' if inventory_hostname in picket_door_list else 'absent' }}"
    command: "{{ picket_command }}"
    exclusive: "{{ picket_manifests_exclusive }}"
    allow_empty: "{{ picket_allow_empty }}"
    plan: false
