- name: Check that the pattern matches one package
  ansible.builtin.assert:
    that: picket_package_matches | length == 1
    fail_msg: picket_package ({{ picket_package }}) must match one file, but matches {{ picket_package_matches | to_json }}
    quiet: true
  when: "'*' in picket_package"

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ picket_package_file | expanduser | realpath }}"
    dest: /var/cache/{{ picket_package_file | basename }}
    mode: "0644"
  register: picket_copied

# The package does not start picketd: the role does, when there is a configuration.
- name: Install the deb file
  when:
    - picket_package is search('deb$') and not (ansible_check_mode and picket_copied is changed)
    - picket_copied is changed or picket_package_file | basename not in picket_host.installed_debs
  block:
    - name: Install the package with the cached package lists
      ansible.builtin.apt: &deb
        deb: /var/cache/{{ picket_package_file | basename }}
        allow_downgrade: true
        policy_rc_d: 101
      register: picket_deb
      failed_when: false # a rescue would print FAILED in a good run

    # A new host has no lists of packages, or old ones; a host without a repository needs none.
    - name: Update the package lists and install the package
      ansible.builtin.apt:
        <<: *deb
        update_cache: true
      when: picket_deb.msg | default('') | length > 0
      register: picket_deb_after_update

- name: Install the rpm file
  ansible.builtin.dnf:
    name: /var/cache/{{ picket_package_file | basename }}
    allow_downgrade: true
    disable_gpg_check: true
  when: picket_package is search('rpm$') and not (ansible_check_mode and picket_copied is changed)
  register: picket_rpm
