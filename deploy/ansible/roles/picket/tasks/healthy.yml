- name: Wait until picket status finds no problem
  ansible.builtin.command:
    argv: [picket, status, '--output=jsonpath={range .problems[*]}{@}{"\n"}{end}']
  environment: "{{ picket_environment }}"
  register: picket_status
  until: picket_is_healthy | bool or picket_is_rolled_back | bool
  retries: "{{ picket_patience | default(picket_default_patience | default(60)) }}"
  delay: 2
  changed_when: false
  failed_when: not picket_is_healthy | bool
