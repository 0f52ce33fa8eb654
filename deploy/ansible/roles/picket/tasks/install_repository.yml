- name: Add picket_repository
  ansible.builtin.copy:
    content: "{{ picket_repository_files[item].content }}"
    dest: "{{ item }}"
    mode: "{{ '0600' if picket_repository_files[item].is_private else '0644' }}"
  loop: "{{ picket_repository_files | list }}"
  diff: false # the URL can have a password
  register: picket_source

- name: Install the package from a repository with apt
  ansible.builtin.apt:
    name: "{{ picket_package }}"
    state: "{{ picket_package_state }}"
    update_cache: true
    cache_valid_time: "{{ 0 if picket_repository else 3600 }}"
    policy_rc_d: 101
  when: picket_has_apt | bool and not (ansible_check_mode and picket_source is changed)
  register: picket_from_apt

- name: Install the package from a repository
  ansible.builtin.package:
    name: "{{ picket_package }}"
    state: "{{ picket_package_state }}"
  when: not picket_has_apt | bool and not (ansible_check_mode and picket_source is changed)
  register: picket_from_repository
