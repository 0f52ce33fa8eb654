- name: Replace the fleet's CA
  hosts: picket
  become: true
  become_user: root
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Ask the hosts
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: survey
      vars:
        picket_signs: true

    - name: Give every host a certificate from the new CA
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: authority
      when: not ansible_check_mode # each step depends on the previous step
