- name: Prepare RHEL, Rocky Linux and AlmaLinux
  ansible.builtin.include_tasks: prepare_rhel.yml
  when: picket_host.is_rhel

- name: Install picket from its source
  ansible.builtin.include_tasks: install_{{ picket_from }}.yml

- name: Remove the package files of earlier runs
  ansible.builtin.file:
    path: /var/cache/{{ item }}
    state: absent
  loop: "{{ picket_host.packages | reject('eq', picket_package_file | basename if picket_from == 'file' else '') | list }}"
