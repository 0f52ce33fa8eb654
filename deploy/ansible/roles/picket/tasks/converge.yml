# A run with --tags picket_manifests has guessed the doors. Without that tag, every host was examined.
- name: Examine a door that was not expected
  ansible.builtin.include_tasks:
    file: examine.yml
    apply:
      vars: {picket_only_doors: false}
      tags: [always]
  when: picket_host is skipped
  tags: [never, picket_manifests]

- name: Check the variables
  picketd.picket.check_variables:
    argument_spec: "{{ (lookup('ansible.builtin.file', role_path ~ '/meta/argument_specs.yml') | from_yaml).argument_specs.main.options }}"
  tags: [always]

- name: Find what differs on the host
  picketd.picket.compare:
    source: "{{ picket_from }}"
    release: "{{ picket_release_dir }}"
    package: "{{ picket_package_file | expanduser | realpath if picket_from == 'file' else picket_package }}"
    upgrade: "{{ picket_package_state == 'latest' }}"
    repository_files: "{{ picket_repository_files }}"
    certificate: "{{ omit if picket_is_managed | bool else picket_certificate }}"
    verifiers: "{{ picket_verifier_files if picket_image_verifiers else omit }}"
    timer_settings: "{{ picket_timer_settings if picket_has_timer | bool else '' }}"
    must_join: "{{ picket_by_token | bool and not picket_has_joined | bool }}"
  register: picket_changes

- name: Check the manifests before any host is changed
  ansible.builtin.import_tasks: check_manifests.yml
  when: picket_deploys | bool and inventory_hostname in picket_door_list and inventory_hostname in picket_batch_members
  tags: [picket_manifests]

- name: Open the ports in firewalld or ufw
  ansible.builtin.command:
    argv: "{{ ['sh', '-s', ansible_check_mode | ternary('check', 'open'), picket_firewall_zone, picket_address] + picket_port_list }}"
    stdin: "{{ lookup('ansible.builtin.file', 'open-ports.sh') }}"
  environment: "{{ picket_environment }}"
  when: picket_port_list | length > 0 and picket_host.has_active_firewall
  register: picket_opened
  check_mode: false
  changed_when: picket_opened.stdout | length > 0
  tags: [picket_firewall]

- name: Change what differs
  ansible.builtin.include_tasks: change.yml
  when: picket_subjects | length > 0 or picket_has_new_manifests | bool or picket_has_old_manifests | bool
  tags: [always]

- name: Prune, and verify the fleet
  ansible.builtin.import_tasks: verify.yml
  run_once: "{{ picket_in_lockstep }}"
  delegate_to: "{{ picket_asked_host }}"
  tags: [picket_manifests]
