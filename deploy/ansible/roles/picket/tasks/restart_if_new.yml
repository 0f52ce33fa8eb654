- name: Restart picketd for new programs
  ansible.builtin.import_tasks: restart.yml
  when: picket_has_new_programs | bool
