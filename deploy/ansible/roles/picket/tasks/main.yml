# After a dynamic include, run_once chooses among the hosts that run the role. Otherwise a condition that is false for the first host of
# the play would skip such a task for all hosts.
- name: Begin with the hosts that run the role
  ansible.builtin.include_tasks: run.yml
  vars: {picket_is_whole_role: true}
  tags: [always]

# Ansible does not list the tags of included tasks.
- name: Declare the role's tags for --list-tags
  ansible.builtin.assert:
    that: true
    quiet: true
  run_once: true
  tags: [picket_firewall, picket_manifests]
