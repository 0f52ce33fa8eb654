- name: Check the user and the file
  ansible.builtin.assert:
    that: picket_user is defined and picket_kubeconfig_path is not exists
    fail_msg: >-
      {{ picket_kubeconfig_path ~ ' exists. Remove it, or set picket_kubeconfig to another file' if picket_user is defined
      else 'Name the user of the kubeconfig: -e picket_user=NAME' }}
    quiet: true
  run_once: true

- name: Create the kubeconfig with the CA on the controller
  when: picket_authority_dir | length > 0
  block:
    - name: Check the CA
      ansible.builtin.import_tasks: doors.yml
      vars: {picket_signs: true, picket_is_brief: true}

    - name: Issue the user's certificate on the controller
      picketd.picket.controller:
        argv: "{{ [picket_command] + picket_user_arguments + ['--dir=' ~ picket_authority_dir, '--out=' ~ picket_kubeconfig_path] }}"
      run_once: true

- name: Create the kubeconfig on the host that ran picket init
  when: picket_authority_dir | length == 0
  vars:
    picket_host_ca: "{{ picket_init_dir | default('~/picket-fleet') }}"
    picket_signers: >-
      {{ ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, ['picket_ca_key', 'stat', 'exists']))
      | selectattr(1) | map('first') | list }}
  block:
    - name: Look for the CA
      ansible.builtin.stat:
        path: "{{ picket_host_ca }}/ca.key"
        get_checksum: false
      register: picket_ca_key

    - name: Check that a host has the CA
      ansible.builtin.assert:
        that: picket_signers | length > 0
        fail_msg: No host has the CA in {{ picket_host_ca }}. Set picket_init_dir to its directory on a host, or picket_pki_dir on the controller
        quiet: true
      run_once: true

    - name: Issue and fetch the kubeconfig
      when: inventory_hostname == picket_signers | first and not ansible_check_mode
      block:
        - name: Create a private directory in memory
          ansible.builtin.tempfile:
            state: directory
            path: /run
          register: picket_scratch

        - name: Issue the user's certificate
          ansible.builtin.command:
            argv: "{{ ['picket'] + picket_user_arguments + ['--dir=' ~ picket_ca_key.stat.path | dirname, '--out=' ~ picket_scratch.path ~ '/config'] }}"
          environment: "{{ picket_environment }}"
          changed_when: true

        - name: Read the kubeconfig
          ansible.builtin.slurp:
            src: "{{ picket_scratch.path }}/config"
          register: picket_issued
          no_log: true

        - name: Save the kubeconfig on the controller
          picketd.picket.controller:
            argv: [sh, -c, 'umask 077 && cat >"$0"', "{{ picket_kubeconfig_path }}"]
            stdin: "{{ picket_issued.content | b64decode }}"
          no_log: true
      always:
        - name: Remove the kubeconfig from the host
          ansible.builtin.file:
            path: "{{ picket_scratch.path }}"
            state: absent
          when: picket_scratch.path is defined

- name: Show how to use the kubeconfig
  ansible.builtin.debug:
    msg: picket config add {{ picket_kubeconfig_path }}
  run_once: true
