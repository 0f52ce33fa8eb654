- name: Replace the gossip key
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

    - name: Add a new key, switch to it, and remove the old key
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: gossip_key
      loop: ["", --switch, --drop]
      loop_control:
        loop_var: picket_step
      when: not ansible_check_mode # each step depends on the previous step
