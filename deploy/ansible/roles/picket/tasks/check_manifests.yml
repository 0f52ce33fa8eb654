- name: List the files of picket_manifests
  ansible.builtin.command:
    argv: [find, -L, ., "!", -type, d]
    chdir: "{{ picket_manifests_dir }}"
  delegate_to: localhost
  become: false
  register: picket_listing
  check_mode: false
  changed_when: false
  any_errors_fatal: true

# With --node-labels, picket does not contact the fleet of the controller's kubeconfig.
- name: Check the manifests
  ansible.builtin.command:
    argv: >-
      {{ [picket_command, 'check', '--node-labels=kubernetes.io/os=linux']
      + [picket_manifests_dir] | product(picket_wanted_manifests) | map('join', '/') | list }}
  delegate_to: localhost
  become: false
  when: picket_wanted_manifests | length > 0
  check_mode: false
  changed_when: false
  any_errors_fatal: true
