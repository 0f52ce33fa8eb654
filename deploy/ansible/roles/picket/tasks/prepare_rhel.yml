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
    name: "{{ picket_host.missing_kernel_package }}"
  when: picket_host.missing_kernel_package | length > 0
  register: picket_modules
  failed_when: false # the next task explains

- name: Check that the modules of iptables are installed
  ansible.builtin.fail:
    msg: >-
      Cannot install {{ picket_host.missing_kernel_package }}: {{ picket_modules.msg | default('') }} {{ picket_modules.failures | default([]) | join(' ') }}.
      The repositories keep it only for recent kernels. Run dnf upgrade kernel and dnf install kernel-modules-extra, reboot the host, and run the playbook again
  when: picket_modules is not skipped and picket_modules.rc | default(0 if picket_modules is changed else 1) != 0
