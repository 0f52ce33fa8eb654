- name: Check the variables
  ansible.builtin.import_tasks: variables.yml

- name: Ask the hosts
  ansible.builtin.import_tasks: survey.yml
  vars: {picket_needs_doors: true}

- name: Issue and copy the certificates
  ansible.builtin.include_tasks: issue.yml
  when: not picket_is_managed | bool
