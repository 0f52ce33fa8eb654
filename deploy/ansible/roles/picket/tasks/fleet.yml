- name: Wait until the hosts of this run are in the fleet
  picketd.picket.wait:
    state: joined
    hosts: "{{ picket_batch_nodes }}"
    timeout: "{{ picket_patience | default(60) | int * 2 }}"
  when: picket_wait | bool and not ansible_check_mode

- name: Set the protection of the fleet
  ansible.builtin.import_tasks: protect.yml
  when: picket_protects | bool

- name: Prune before the health check, because a removed DaemonSet may be unhealthy
  ansible.builtin.import_tasks: prune.yml
  when: picket_prunes | bool
