# Each step reaches all hosts before the next step begins. An interrupted run continues where it stopped.
- name: Create the new CA and add it to the CA bundle
  picketd.picket.controller:
    argv: ["{{ picket_command }}", pki, rotate-ca, "--dir={{ picket_authority_dir }}", --begin, --hosts-done=none, --output=json]
  run_once: true
  register: picket_change
  changed_when: (picket_change.stdout | from_json).changed

- name: Copy the CA bundle with both CAs to the hosts
  ansible.builtin.include_tasks: certificates.yml

- name: List the hosts of the fleet
  ansible.builtin.command:
    argv: [picket, get, nodes, "--output=jsonpath={.items[*].metadata.name}"]
  environment: "{{ picket_environment }}"
  register: picket_nodes
  run_once: true
  changed_when: false

- name: Check that this play covers every host of the fleet
  ansible.builtin.assert:
    that: picket_others | length == 0
    fail_msg: >-
      Cannot replace the CA, because these hosts would lose access to the fleet: {{ picket_others | join(', ') }}.
      Add them to this play. If they joined with a token, use picket pki rotate-ca instead
    quiet: true
  vars:
    picket_others: >-
      {{ picket_nodes.stdout | split
      | difference(ansible_play_hosts | select('in', picket_survey.issued) | map('extract', hostvars, ['picket_issued_files', 'node'])) }}
  run_once: true

- name: Start signing with the new CA
  picketd.picket.controller:
    argv: ["{{ picket_command }}", pki, rotate-ca, "--dir={{ picket_authority_dir }}", --hosts-done=trust, --output=json]
  run_once: true
  register: picket_change
  changed_when: (picket_change.stdout | from_json).changed

- name: Give the hosts new certificates
  ansible.builtin.include_tasks: certificates.yml

- name: Check the fleet's health
  ansible.builtin.include_tasks: healthy.yml

- name: Trust only the new CA
  when: picket_finish | default(false) | bool
  block:
    - name: Remove the old CA, even if users still depend on it
      picketd.picket.controller:
        argv:
          - "{{ picket_command }}"
          - pki
          - rotate-ca
          - --dir={{ picket_authority_dir }}
          - --hosts-done=hosts
          - --forget={{ (picket_change.stdout | from_json).users | join(',') }}
          - --forget-unknown
          - --output=json
      run_once: true
      register: picket_change
      changed_when: (picket_change.stdout | from_json).changed

    - name: Copy the CA bundle without the old CA to the hosts
      ansible.builtin.include_tasks: certificates.yml

    - name: Check the fleet's health again
      ansible.builtin.include_tasks: healthy.yml
