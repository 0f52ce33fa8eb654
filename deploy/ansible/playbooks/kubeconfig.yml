- name: Get a kubeconfig
  hosts: picket
  become: true
  become_user: root
  strategy: linear
  gather_facts: false
  tasks:
    - name: Create a kubeconfig for picket_user
      ansible.builtin.include_role:
        name: picketd.picket.picket
        tasks_from: kubeconfig
