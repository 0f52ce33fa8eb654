# With --extra-vars name=value every value is a string. Ansible's own check accepts more forms than the role can read, and only runs with site.
- name: Check the variables
  ansible.builtin.assert:
    that: picket_problems | length == 0
    fail_msg: "{{ picket_problems | join('; ') }}"
    quiet: true
  tags: [always]
