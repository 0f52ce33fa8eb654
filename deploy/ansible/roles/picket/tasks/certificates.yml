- name: Check the variables
  ansible.builtin.import_tasks: variables.yml

- name: Find the doors
  ansible.builtin.include_tasks: doors.yml

- name: List the host's certificate files
  ansible.builtin.command:
    argv: [ls, /etc/picket/pki]
  register: picket_pki_files
  check_mode: false
  changed_when: false
  failed_when: false # a new host has no such directory

- name: Check that picketd and the role do not both maintain the certificates
  ansible.builtin.assert:
    that: "'host.crt' not in picket_pki_files.stdout_lines or picket_has_joined | bool == picket_by_token | bool"
    fail_msg: >-
      {{ 'This host has offline certificates and did not join with a token: unset picket_join_token for this host' if picket_by_token | bool else
      'This host ran picket init or picket join, so picketd maintains its certificates: set picket_join_token for this host' }}
    quiet: true

- name: Issue and copy the certificates
  ansible.builtin.include_tasks: issue.yml
  when: not picket_by_token | bool
