- name: Configure picketd
  ansible.builtin.template:
    src: picketd.yaml.j2
    dest: /etc/picket/picketd.yaml
    mode: "0600"
    # An error in a manifest that this run replaces afterward must not stop the run.
    validate: picketd check {{ '--manifests=/nonexistent' if picket_replaces_manifests | bool else '' }} %s
  environment: "{{ picket_environment }}"
  register: picket_configured

- name: Restart picketd for new programs or settings
  ansible.builtin.import_tasks: restart.yml
  when: picket_must_restart | bool

- name: Reload picketd
  ansible.builtin.systemd:
    name: picketd
    state: reloaded
  when: picket_configured is changed and not picket_must_restart | bool

- name: Start and enable picketd
  ansible.builtin.systemd:
    name: picketd
    state: started
    enabled: true
    daemon_reload: true
  register: picket_service
  failed_when: picket_service is failed and not ansible_check_mode
