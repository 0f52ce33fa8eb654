- name: Install and configure picket
  hosts: picket
  become: true
  become_user: root
  strategy: linear
  gather_facts: false
  tasks:
    - name: Install and configure picket
      ansible.builtin.import_role:
        name: picketd.picket.picket
        rolespec_validate: false # the role does that when it has the facts that the variables need
      vars:
        picket_gathers_facts: true
