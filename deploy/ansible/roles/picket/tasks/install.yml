- name: Copy the programs
  ansible.builtin.copy:
    src: "{{ picket_release_dir }}/bin/{{ item }}"
    dest: /usr/local/bin/{{ item }}
    mode: "0755"
  loop: [picketd, picket, picket-logger]
  when: picket_from == 'programs'
  notify: Restart picketd

- name: Copy the systemd units
  ansible.builtin.copy:
    src: "{{ lookup('ansible.builtin.first_found', [picket_release_dir ~ '/lib/systemd/system', picket_release_dir ~ '/systemd']) }}/"
    dest: /etc/systemd/system/
    mode: "0644"
    directory_mode: "0755"
  when: picket_from == 'programs'
  notify: Restart picketd

- name: Check that the pattern matches one package
  ansible.builtin.assert:
    that: picket_package_matches | length == 1
    fail_msg: picket_package ({{ picket_package }}) must match one file, but matches {{ picket_package_matches | to_json }}
    quiet: true
  when: picket_from == 'file' and '*' in picket_package

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ picket_package_file | expanduser | realpath }}"
    dest: /var/cache/{{ picket_package_file | basename }}
    mode: "0644"
  when: picket_from == 'file'
  register: picket_copied

# The package does not start picketd: the handler does, when there is a configuration.
- name: Install the deb file
  when: picket_from == 'file' and picket_package is search('deb$') and not (ansible_check_mode and picket_copied is changed)
  block:
    - name: Install the package with the cached package lists
      ansible.builtin.apt: &deb
        deb: /var/cache/{{ picket_package_file | basename }}
        allow_downgrade: true
        policy_rc_d: 101
      notify: Restart picketd
  rescue: # a new host has no lists of packages, or old ones; a host without a repository needs none
    - name: Update the package lists and install the package
      ansible.builtin.apt:
        <<: *deb
        update_cache: true
      notify: Restart picketd

- name: Prepare RHEL, Rocky Linux and AlmaLinux
  when: ansible_facts.os_family | default('') == 'RedHat' and ansible_facts.distribution not in ['Fedora', 'Amazon']
  block:
    - name: Look for a package that provides containerd
      ansible.builtin.command:
        argv: [dnf, --quiet, provides, containerd]
      register: picket_containerd
      check_mode: false
      changed_when: false
      failed_when: false
      when: picket_from != 'programs'

    - name: Check that containerd can be installed
      ansible.builtin.assert:
        that: picket_containerd.rc == 0
        fail_msg: No repository of this host has containerd. Add Docker's repository, whose package containerd.io provides it
        quiet: true
      when: picket_from != 'programs'

    - name: Install the modules of iptables for the running kernel
      ansible.builtin.dnf:
        name: kernel-modules-extra-{{ ansible_facts.kernel }}
      when: ansible_facts.distribution_major_version | int >= 10 and ansible_facts.kernel is search('[.]el[0-9_]+[.]')

- name: Install the rpm file
  ansible.builtin.dnf:
    name: /var/cache/{{ picket_package_file | basename }}
    allow_downgrade: true
    disable_gpg_check: true
  when: picket_from == 'file' and picket_package is search('rpm$') and not (ansible_check_mode and picket_copied is changed)
  notify: Restart picketd

- name: Add picket_repository
  ansible.builtin.import_tasks: repository.yml
  when: picket_from == 'repository' and picket_repository | length > 0

- name: Install the package from a repository with apt
  ansible.builtin.apt:
    name: "{{ picket_package }}"
    state: "{{ picket_package_state }}"
    update_cache: true
    cache_valid_time: "{{ 0 if picket_repository else 3600 }}"
    policy_rc_d: 101
  when: picket_from == 'repository' and ansible_facts.pkg_mgr == 'apt' and not (ansible_check_mode and picket_apt_source is changed)
  notify: Restart picketd

- name: Install the package from a repository
  ansible.builtin.package:
    name: "{{ picket_package }}"
    state: "{{ picket_package_state }}"
  when: picket_from == 'repository' and ansible_facts.pkg_mgr != 'apt' and not (ansible_check_mode and picket_dnf_source is changed)
  notify: Restart picketd
