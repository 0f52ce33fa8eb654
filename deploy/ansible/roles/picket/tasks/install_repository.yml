- name: Add picket_repository
  ansible.builtin.copy:
    content: "{{ item.value }}"
    dest: "{{ item.key }}"
    mode: "0644"
  loop: "{{ picket_repository_files | dict2items }}"
  loop_control:
    label: "{{ item.key }}"
  register: picket_source

- name: Install the package from a repository with apt
  ansible.builtin.apt:
    name: "{{ picket_package }}"
    state: "{{ picket_package_state }}"
    update_cache: true
    cache_valid_time: "{{ 0 if picket_repository else 3600 }}"
    policy_rc_d: 101
  when: picket_has_apt | bool and not (ansible_check_mode and picket_source is changed)
  notify: Restart picketd

- name: Install the package from a repository
  ansible.builtin.package:
    name: "{{ picket_package }}"
    state: "{{ picket_package_state }}"
  when: not picket_has_apt | bool and not (ansible_check_mode and picket_source is changed)
  notify: Restart picketd
