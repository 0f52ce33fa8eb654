# Nothing here runs before the changes, so that a run can repair a broken fleet.
- name: Wait until the hosts of this run are in the fleet
  ansible.builtin.command:
    argv: "{{ ['picket', 'get', 'nodes', '--output=name'] + picket_batch_nodes }}"
  environment: "{{ picket_environment }}"
  when: picket_wait | bool
  register: picket_members
  until: picket_members is success
  retries: "{{ picket_patience | default(60) }}"
  delay: 2
  changed_when: false

- name: Set the protection of the fleet
  ansible.builtin.import_tasks: protect.yml
  when: picket_protect | string | length > 0 and picket_asked_host in picket_door_list

- name: Prune before the health check, because a removed DaemonSet may be unhealthy
  ansible.builtin.import_tasks: prune.yml
  when: picket_prunes | bool

- name: Wait for the rollouts
  when: picket_wait | bool
  vars:
    picket_default_patience: 150
    # With --limit or serial, the other hosts may still be waiting for their repair.
    picket_judged_nodes: "{{ picket_batch_nodes if groups['picket'] | reject('in', ansible_play_batch) | list | length > 0 else [] }}"
    picket_tolerated_reasons: "{{ ['NotJoined'] if picket_certified_doors == [picket_asked_host] and ansible_play_batch | length == 1 else [] }}"
  block:
    - name: Wait until the fleet is healthy
      ansible.builtin.import_tasks: healthy.yml

    - name: Wait to detect pods that crash soon after they start
      ansible.builtin.wait_for:
        timeout: "{{ picket_settle_seconds }}"
      when: picket_settle_seconds | int > 0

    - name: Check that the fleet is still healthy
      ansible.builtin.import_tasks: healthy.yml
      when: picket_settle_seconds | int > 0

- name: Check whether objects were kept because pods used them
  ansible.builtin.set_fact:
    picket_kept_in_use: "{{ 'InUse' in picket_prune_result.kept | map(attribute='reason') }}"
  when: picket_prunes | bool

- name: Prune the objects that only the replaced pods used
  ansible.builtin.import_tasks: prune.yml
  when: picket_prunes | bool and picket_kept_in_use | bool
