- name: Examine the host
  picketd.picket.examine:
    only_doors: "{{ picket_only_doors | default(false) }}"
    doors: "{{ picket_door_list }}"
    directory: "{{ picket_authority_dir }}"
    fleet: "{{ picket_fleet }}"
    manifests: "{{ picket_manifests_dir }}"
    protection: "{{ picket_protects }}"
    may_gather_facts: "{{ picket_gathers_facts | default(false) and picket_entry is skipped }}"
  vars: {picket_present_doors: []}
  register: picket_host
