- name: Remove a host
  hosts: "{{ picket_remove | default('none') }}"
  become: true
  become_user: root
  strategy: linear
  gather_facts: false
  tasks:
    - name: Check that picket_remove is one host
      ansible.builtin.assert:
        that: inventory_hostname == picket_remove
        fail_msg: picket_remove must be the name of one host, not {{ picket_remove }}
        quiet: true

    - name: Check whether the host is reachable
      ansible.builtin.ping:
      ignore_unreachable: true
      register: picket_answer

    - name: Skip the cleanup of an unreachable host
      ansible.builtin.meta: end_host
      when: picket_answer.unreachable | default(false)

    - name: Ask the hosts
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: survey
      vars:
        picket_needs_keys: false

    - name: Leave the fleet
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: remove

- name: Delete the host from its fleet
  hosts: picket:!{{ picket_remove | default('none') }}
  become: true
  become_user: root
  strategy: linear
  gather_facts: false
  tasks:
    - name: Delete the Node through a door
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: forget
