# picket deletes nothing unless all doors agree. One that has just restarted may need a moment.
- name: Delete the objects that are no longer in any manifest file
  ansible.builtin.command:
    argv: [picket, prune, "--allow-empty={{ picket_allow_empty | bool }}", --output=json]
  environment: "{{ picket_environment }}"
  register: picket_pruned
  until: picket_pruned.rc == 0
  retries: "{{ [picket_patience | default(15) | int, 15] | min }}"
  delay: 2
  changed_when: picket_pruned.rc == 0 and picket_prune_result.objects | length > 0

- name: Report what was deleted and what was kept
  ansible.builtin.debug:
    msg: {deleted: "{{ picket_prune_result.objects }}", kept: "{{ picket_prune_result.kept }}"}
  when: (picket_prune_result.objects + picket_prune_result.kept) | length > 0
