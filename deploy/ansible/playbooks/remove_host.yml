- name: Take a host out of service
  hosts: "{{ picket_remove | default('none') }}"
  become: true
  gather_facts: false
  tasks:
    - name: Check that one host is named
      ansible.builtin.assert:
        that: inventory_hostname == picket_remove
        fail_msg: picket_remove must be the name of one host, not {{ picket_remove }}
        quiet: true

    - name: See whether the host answers
      ansible.builtin.ping:
      ignore_unreachable: true
      register: picket_answer

    - name: Go on without it
      ansible.builtin.meta: end_host
      when: picket_answer.unreachable | default(false)

    - name: Leave the fleet
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: remove

- name: Delete the host from its fleet
  hosts: picket:!{{ picket_remove | default('none') }}
  become: true
  gather_facts: false
  tasks:
    - name: Tell one of the doors
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: forget
