- name: Find the doors
  ansible.builtin.include_tasks: doors.yml
  vars:
    picket_add_doors: true # issues no certificate; only selects the door that deletes the Node

- name: Delete the host from the fleet
  ansible.builtin.command:
    argv: [picket, delete, node, "{{ picket_removed_node }}", --ignore-not-found]
  environment: "{{ picket_environment }}"
  when: inventory_hostname == picket_door_list | reject('eq', picket_remove) | first
  changed_when: true

- name: Remove the host's keys from the controller
  ansible.builtin.file:
    path: "{{ picket_authority_dir }}/hosts/{{ picket_removed_node }}"
    state: absent
  delegate_to: localhost
  become: false
  run_once: true
  when: picket_pki_dir is defined
