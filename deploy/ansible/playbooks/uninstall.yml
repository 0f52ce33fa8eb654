- name: Uninstall picket
  hosts: picket
  become: true
  become_user: root
  strategy: linear
  gather_facts: false
  tasks:
    - name: Remove picket and its data
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: uninstall
