# Nothing here runs before the changes, so that a run can repair a broken fleet. Protection also ends only here, after an update has begun.
- name: Set the protection, and prune
  ansible.builtin.include_tasks:
    file: fleet.yml
    apply:
      delegate_to: "{{ picket_asked_host }}"
  when:
    - picket_asked_host in picket_door_list
    - picket_prune | bool or (picket_protects | bool and (picket_has_changed is defined or picket_protection_differs | bool))

- name: Wait for the rollouts
  picketd.picket.wait:
    hosts: "{{ picket_batch_nodes[:1] if picket_is_alone | bool else picket_batch_nodes }}"
    # With --limit or serial, the other hosts may still be waiting for their repair, and a door for corrected manifests.
    ignore_other_hosts: "{{ groups['picket'] | reject('in', picket_batch) | list | length > 0 }}"
    only_own_pods: "{{ picket_has_other_doors }}"
    allow_unreachable: true
    connected: "{{ picket_batch_nodes if picket_installs | default(false) else picket_survey.connected }}"
    ignore_reasons: "{{ ['NotJoined'] if picket_is_alone | bool else [] }}"
    timeout: "{{ picket_patience | default(150) | int * 2 }}"
    settle: "{{ picket_settle_seconds }}"
    after_change: "{{ picket_has_changed is defined }}"
    warn_unpruned: "{{ not picket_prune | bool }}"
  vars:
    picket_running_doors: "{{ picket_door_list | intersect(picket_concurrent_hosts) | union(picket_survey.present) | list }}"
    picket_is_first_door: "{{ picket_batch | length == 1 and picket_running_doors == picket_batch }}"
    picket_is_alone: "{{ picket_is_first_door | bool or picket_running_doors | length == 0 }}" # the batch has nobody to join yet
  when: picket_wait | bool and not ansible_check_mode

- name: Prune the objects that only the replaced pods used
  ansible.builtin.include_tasks:
    file: prune.yml
    apply:
      delegate_to: "{{ picket_asked_host }}"
  when: picket_prunes | bool and 'InUse' in picket_pruned.kept | map(attribute='reason')
