# Nothing here runs before the changes, so that a run can repair a broken fleet.
- name: Set the protection, and prune
  ansible.builtin.include_tasks:
    file: fleet.yml
    apply:
      delegate_to: "{{ picket_asked_host }}"
  when: picket_prune | bool or (picket_protects | bool and (picket_has_changed is defined or picket_protection_differs | bool))

- name: Wait for the rollouts
  picketd.picket.wait:
    hosts: "{{ picket_batch_nodes }}"
    # With --limit or serial, the other hosts may still be waiting for their repair.
    ignore_other_hosts: "{{ groups['picket'] | reject('in', ansible_play_batch) | list | length > 0 }}"
    ignore_reasons: "{{ ['NotJoined'] if ansible_play_batch | length == 1 and picket_is_first_door | bool else [] }}"
    timeout: "{{ picket_patience | default(150) | int * 2 }}"
    settle: "{{ picket_settle_seconds }}"
    after_change: "{{ picket_has_changed is defined }}"
    warn_unpruned: "{{ not picket_prune | bool }}"
  vars:
    picket_is_first_door: "{{ picket_survey.present | reject('in', ansible_play_batch) | list | length == 0 }}"
  when: picket_wait | bool and not ansible_check_mode

- name: Prune the objects that only the replaced pods used
  ansible.builtin.import_tasks: prune.yml
  when: picket_prunes | bool and 'InUse' in picket_pruned.kept | map(attribute='reason')
