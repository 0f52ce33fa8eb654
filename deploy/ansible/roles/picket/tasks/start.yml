- name: Configure picketd
  ansible.builtin.template:
    src: picketd.yaml.j2
    dest: /etc/picket/picketd.yaml
    mode: "0600"
    # An error in a manifest that this run replaces afterward must not stop the run.
    validate: picketd check {{ '--manifests=/nonexistent' if picket_replaces_manifests | bool else '' }} %s
  environment: "{{ picket_environment }}"
  notify: "{{ 'Restart picketd' if picket_changes.needs_restart else 'Reload picketd' }}"

- name: Restart or reload picketd if something has changed
  ansible.builtin.meta: flush_handlers

- name: Start and enable picketd
  ansible.builtin.systemd:
    name: picketd
    state: started
    enabled: true
    daemon_reload: true
  register: picket_service
  failed_when: picket_service is failed and not ansible_check_mode
