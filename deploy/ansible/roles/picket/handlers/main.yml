# A restart stops no container, so it is safe after any change of the configuration.
- name: Restart picketd
  ansible.builtin.systemd:
    name: picketd
    state: restarted
    daemon_reload: true
  register: picket_restarted
  failed_when: picket_restarted is failed and not ansible_check_mode # before the first run there is no unit

- name: Reload picketd
  ansible.builtin.systemd:
    name: picketd
    state: reloaded
