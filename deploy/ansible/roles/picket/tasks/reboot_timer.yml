- name: Check the settings of the reboot timer
  ansible.builtin.command:
    argv: "{{ ['picket', 'reboot', '--dry-run', picket_configured_node] + picket_reboot_flags }}"
  environment: "{{ picket_environment }}"
  when: picket_has_timer | bool
  register: picket_timer_check
  changed_when: false
  failed_when: picket_timer_check.stderr | default('') is search('for (help|usage)') # other errors are about the fleet's present state

- name: Configure the reboot timer
  ansible.builtin.copy:
    content: "{{ picket_timer_settings }}"
    dest: /etc/picket/reboot.env
    mode: "0600"
  when: picket_has_timer | bool

- name: Start or stop the reboot timer
  ansible.builtin.systemd:
    name: picket-reboot.timer
    state: "{{ picket_has_timer | bool | ternary('started', 'stopped') }}"
    enabled: "{{ picket_has_timer | bool }}"
  register: picket_timer
  failed_when: picket_timer is failed and not ansible_check_mode
