- name: Find the doors
  ansible.builtin.include_tasks: doors.yml
  vars:
    picket_add_doors: true # no certificate is made: it only chooses whom to ask

- name: Delete the host from the fleet
  ansible.builtin.command:
    argv: [picket, delete, node, "{{ picket_removed_node }}", --ignore-not-found]
  environment: "{{ picket_environment }}"
  when: inventory_hostname == picket_door_list | reject('eq', picket_remove) | first
  changed_when: true

- name: Remove the copy of its keys
  ansible.builtin.file:
    path: "{{ picket_authority_dir }}/hosts/{{ picket_removed_node }}"
    state: absent
  delegate_to: localhost
  become: false
  run_once: true
  when: picket_pki_dir is defined
