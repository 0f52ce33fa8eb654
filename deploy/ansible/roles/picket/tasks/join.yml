# no_log also hides the reason of a failure, so a second task reports it.
- name: Join with the token
  ansible.builtin.command:
    argv: [picket, join, "-"]
    stdin: "{{ picket_join_token }}"
  environment: "{{ picket_environment }}"
  vars: {ansible_pipelining: true} # otherwise a temporary file on the host has the token
  register: picket_joined
  no_log: true
  changed_when: true
  failed_when: false

- name: Report why the host did not join
  ansible.builtin.fail:
    msg: "{{ picket_joined.stderr | default(picket_joined.msg, true) | replace(picket_join_token | trim, 'TOKEN') }}"
  when: not ansible_check_mode and picket_joined.rc | default(1) != 0
