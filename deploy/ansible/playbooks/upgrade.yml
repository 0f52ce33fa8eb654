- name: Examine the fleet
  hosts: picket
  become: true
  become_user: root
  strategy: linear
  gather_facts: true
  gather_subset: ["!all", pkg_mgr]
  any_errors_fatal: true
  tasks:
    - name: Ask the hosts
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: survey
      vars:
        picket_needs_keys: false

    - name: Upgrade a fleet that runs an earlier release than the last
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: upgrade_in_one_go

- name: Upgrade picket, one host at a time
  hosts: picket
  become: true
  become_user: root
  strategy: linear
  gather_facts: false
  serial: "{{ picket_serial | default(1) }}"
  max_fail_percentage: 0
  tasks:
    - name: Skip a host that was upgraded in one go
      ansible.builtin.meta: end_host
      when: picket_in_one_go | bool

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
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: restart_if_new

    - name: Check the fleet's health again
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: healthy
      vars:
        picket_healthy_seconds: 3 # the new agent tests the firewall after its start
