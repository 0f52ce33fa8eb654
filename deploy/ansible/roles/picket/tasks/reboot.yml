# picket reboot runs on a door. That door reboots last, in a Job of its own that another host follows, so no task loses its connection.
- name: Find the doors
  ansible.builtin.import_tasks: doors.yml
  vars: {picket_needs_doors: true, picket_needs_keys: false}

- name: Publish the host's name to the other hosts of this run
  ansible.builtin.set_fact:
    picket_resolved_node: "{{ picket_configured_node }}"

- name: Reboot the hosts
  run_once: true
  block:
    - name: Check that another host can follow the reboot of the door
      ansible.builtin.assert:
        that: groups['picket'] | length > 1 or picket_reboot_window | length > 0
        fail_msg: The fleet has only one host. Reboot it with the module ansible.builtin.reboot
        quiet: true

    - name: Check that the command runs on a door
      ansible.builtin.assert:
        that: picket_reboot_door in picket_door_list
        fail_msg: picket_reboot_via must be one of the doors {{ picket_door_list | join(', ') }}, not {{ picket_reboot_door }}
        quiet: true

    - name: Show the plan
      picketd.picket.reboot:
        hosts: "{{ picket_reboot_nodes }}"
        if_required: "{{ picket_reboot_if_required }}"
        flags: "{{ picket_reboot_flags }}"
      delegate_to: "{{ picket_reboot_door }}"
      check_mode: true

    - name: Start the reboots, which the hosts do within their window
      picketd.picket.reboot:
        hosts: "{{ picket_reboot_nodes }}"
        if_required: "{{ picket_reboot_if_required }}"
        flags: "{{ picket_reboot_flags }}"
        wait: false
      delegate_to: "{{ picket_reboot_door }}"
      when: picket_reboot_window | length > 0 and not ansible_check_mode

    - name: Reboot all hosts except one door
      picketd.picket.reboot:
        hosts: "{{ picket_reboot_first_nodes }}"
        if_required: "{{ picket_reboot_if_required }}"
        flags: "{{ picket_reboot_flags }}"
      delegate_to: "{{ picket_reboot_door }}"
      when: picket_reboot_window | length == 0 and picket_reboot_first_nodes | length > 0 and not ansible_check_mode

    - name: Reboot that door
      when: picket_reboot_window | length == 0 and picket_reboot_door in ansible_play_hosts and not ansible_check_mode
      block:
        - name: Start the reboot of the door
          picketd.picket.reboot:
            hosts: ["{{ picket_reboot_door_node }}"]
            if_required: "{{ picket_reboot_if_required }}"
            flags: "{{ picket_reboot_flags }}"
            wait: false
          delegate_to: "{{ picket_door_list | reject('eq', picket_reboot_door) | first | default(picket_reboot_door) }}"
          register: picket_reboot_job
          changed_when: false # the next task knows

        - name: Wait for the door and its daemons
          picketd.picket.reboot:
            job: "{{ picket_reboot_job.job }}"
          delegate_to: "{{ (picket_door_list + groups['picket']) | reject('eq', picket_reboot_door) | first }}"
