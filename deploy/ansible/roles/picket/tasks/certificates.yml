- name: Check the variables
  ansible.builtin.import_tasks: variables.yml

- name: Find the doors
  ansible.builtin.include_tasks: doors.yml

- name: Find out who maintains the host's certificates
  ansible.builtin.import_tasks: membership.yml

- name: Issue and copy the certificates
  ansible.builtin.include_tasks: issue.yml
  when: not picket_is_managed | bool
