- name: Replace the fleet's CA
  hosts: picket
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Give every host a certificate from the new CA
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: authority
      when: not ansible_check_mode # each step depends on the previous step
