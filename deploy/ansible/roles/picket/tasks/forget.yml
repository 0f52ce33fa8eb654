- name: Find the doors
  ansible.builtin.import_tasks: doors.yml
  vars: {picket_needs_doors: true, picket_needs_keys: false}

- name: Delete the host from the fleet
  ansible.builtin.command:
    argv: [picket, delete, node, "{{ picket_removed_node }}", --ignore-not-found]
  environment: "{{ picket_environment }}"
  when: inventory_hostname == picket_door_list | reject('eq', picket_remove) | first
  changed_when: true

- name: Remove the host's keys from the controller
  picketd.picket.controller:
    argv: [rm, -r, --, "{{ picket_authority_dir }}/hosts/{{ picket_removed_node }}"]
    removes: "{{ picket_authority_dir }}/hosts/{{ picket_removed_node }}"
  run_once: true
  when: picket_authority_dir | length > 0
