# This is no handler. While some hosts run their handlers, ansible-core 2.14 lets the other hosts continue, and these would prune and
# verify the fleet before the doors have their manifests. A restart stops no container.
- name: Restart picketd
  ansible.builtin.systemd:
    name: picketd
    state: restarted
    daemon_reload: true
  register: picket_restarted
  failed_when: picket_restarted is failed and not ansible_check_mode # before the first run there is no unit
