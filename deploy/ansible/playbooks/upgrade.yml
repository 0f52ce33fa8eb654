- name: Upgrade picket, one host at a time
  hosts: picket
  become: true
  gather_subset: ["!all", pkg_mgr]
  serial: "{{ picket_serial | default(1) }}"
  max_fail_percentage: 0
  tasks:
    - name: Check the fleet's health
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: healthy

    - name: Install the release
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: install
      vars:
        picket_package_state: latest

    - name: Restart picketd
      ansible.builtin.meta: flush_handlers

    - name: Check the fleet's health again
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: healthy
