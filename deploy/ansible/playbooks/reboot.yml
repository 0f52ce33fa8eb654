- name: Reboot the hosts, and wait for their daemons
  hosts: picket
  become: true
  become_user: root
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Reboot with picket reboot
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: reboot
