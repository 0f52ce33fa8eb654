# picket reboot runs on a door. That door reboots last, in a Job of its own that another host follows, so no task loses its connection.
- name: Find the doors
  ansible.builtin.include_tasks: doors.yml

- name: Publish the host's name to the other hosts of this run
  ansible.builtin.set_fact:
    picket_resolved_node: "{{ picket_configured_node }}"

- name: Reboot the hosts
  run_once: true
  environment: "{{ picket_environment }}"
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

    - name: Check that the hosts can reboot
      ansible.builtin.command:
        argv: "{{ picket_reboot_command + ['--dry-run'] + picket_reboot_nodes }}"
      delegate_to: "{{ picket_reboot_door }}"
      check_mode: false
      register: picket_reboot_plan
      changed_when: ansible_check_mode and 'No host requires a reboot' not in picket_reboot_plan.stdout

    - name: Show the plan
      ansible.builtin.debug:
        var: picket_reboot_plan.stdout_lines

    - name: Start the reboots, which the hosts do within their window
      ansible.builtin.command:
        argv: "{{ picket_reboot_command + ['--wait=false'] + picket_reboot_nodes }}"
      delegate_to: "{{ picket_reboot_door }}"
      when: picket_reboot_window | length > 0 and not ansible_check_mode
      changed_when: true

    - name: Reboot all hosts except one door
      ansible.builtin.command:
        argv: "{{ picket_reboot_command + picket_reboot_first_nodes }}"
      delegate_to: "{{ picket_reboot_door }}"
      when: picket_reboot_window | length == 0 and picket_reboot_first_nodes | length > 0 and not ansible_check_mode
      register: picket_rebooted
      changed_when: "'Rebooted 0 hosts' not in picket_rebooted.stdout"

    - name: Reboot that door
      when: picket_reboot_window | length == 0 and picket_reboot_door in ansible_play_hosts and not ansible_check_mode
      block:
        - name: Start the reboot of the door
          ansible.builtin.command:
            argv: "{{ picket_reboot_command + ['--wait=false', '--output=name', picket_reboot_door_node] }}"
          delegate_to: "{{ picket_door_list | reject('eq', picket_reboot_door) | first | default(picket_reboot_door) }}"
          register: picket_reboot_job
          changed_when: false # the next task knows

        - name: Wait for the door and its daemons
          ansible.builtin.command:
            argv: [picket, reboot, --follow, "{{ picket_reboot_job.stdout }}"]
          delegate_to: "{{ (picket_door_list + groups['picket']) | reject('eq', picket_reboot_door) | first }}"
          register: picket_rebooted
          changed_when: "'Rebooted 0 hosts' not in picket_rebooted.stdout"
