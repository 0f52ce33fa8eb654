- name: Note that this run changes the fleet
  ansible.builtin.set_fact:
    picket_has_changed: true
  run_once: "{{ picket_in_lockstep }}"
  tags: [always]

- name: Install picket
  ansible.builtin.include_tasks: install.yml
  when: "'programs' in picket_subjects"

- name: Give the host its certificate and keys
  ansible.builtin.include_tasks: issue.yml
  when: "'keys' in picket_subjects"

- name: Install the image verifiers
  ansible.builtin.include_tasks: verifiers.yml
  when: "'verifiers' in picket_subjects"

- name: Configure and start picketd
  ansible.builtin.include_tasks: start.yml
  when: picket_subjects | intersect(['programs', 'configuration', 'service']) | length > 0

- name: Join the fleet
  ansible.builtin.include_tasks: join.yml
  when: "'membership' in picket_subjects"

# The manifests come after everything that their updates depend on: the hosts, their labels, Prometheus and the protection.
- name: Protect the fleet before its manifests change
  ansible.builtin.include_tasks:
    file: protect_first.yml
    apply:
      tags: [picket_manifests]
  when: picket_has_new_manifests | bool and picket_lacks_protection | bool
  tags: [picket_manifests]

- name: Update the manifests on the doors
  ansible.builtin.import_tasks: manifests.yml
  when: picket_has_new_manifests | bool or picket_has_old_manifests | bool
  tags: [picket_manifests]

- name: Set up the reboot timer
  ansible.builtin.include_tasks: reboot_timer.yml
  when: "'timer' in picket_subjects"
