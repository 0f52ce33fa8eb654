# Every playbook does this before it changes a host.
- name: Examine the host
  ansible.builtin.import_tasks: examine.yml

- name: Check the keys, and find the doors
  ansible.builtin.import_tasks: doors.yml
