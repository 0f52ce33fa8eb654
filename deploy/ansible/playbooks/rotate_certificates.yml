- name: Give every host a new certificate and key
  hosts: picket
  become: true
  become_user: root
  strategy: linear
  gather_facts: false
  tasks:
    - name: Issue and copy the certificates
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: certificates
      vars:
        picket_new_certificate: true

    - name: Check the fleet's health
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: healthy
      run_once: true
