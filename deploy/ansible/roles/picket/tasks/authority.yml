# Every step has reached all hosts before the next one begins. What was interrupted goes on where it was.
- name: Make the next authority, and trust both
  ansible.builtin.command:
    argv: ["{{ picket_command }}", pki, rotate-ca, "--dir={{ picket_authority_dir }}", --begin, --hosts-done=none, --output=json]
  delegate_to: localhost
  become: false
  run_once: true
  register: picket_change
  changed_when: (picket_change.stdout | from_json).changed

- name: Tell the hosts
  ansible.builtin.include_tasks: certificates.yml

- name: List the hosts of the fleet
  ansible.builtin.command:
    argv: [picket, get, nodes, "--output=jsonpath={.items[*].metadata.name}"]
  environment: "{{ picket_environment }}"
  register: picket_nodes
  run_once: true
  changed_when: false

- name: Stop if one of them is not in this play, and would be cut off
  ansible.builtin.assert:
    that: picket_others | length == 0
    fail_msg: "Not in this play, or joined by a token: {{ picket_others | join(', ') }}"
    quiet: true
  vars:
    picket_others: >-
      {{ picket_nodes.stdout | split
      | difference(ansible_play_hosts | select('in', picket_issued_hosts)
      | map('extract', hostvars, ['picket_files', 'stdout']) | map('from_json') | map(attribute='host')) }}
  run_once: true

- name: Sign with the next authority
  ansible.builtin.command:
    argv: ["{{ picket_command }}", pki, rotate-ca, "--dir={{ picket_authority_dir }}", --hosts-done=trust, --output=json]
  delegate_to: localhost
  become: false
  run_once: true
  register: picket_change
  changed_when: (picket_change.stdout | from_json).changed

- name: Give the hosts new certificates
  ansible.builtin.include_tasks: certificates.yml

- name: Look at the fleet
  ansible.builtin.include_tasks: healthy.yml

- name: Trust the next authority alone
  when: picket_finish | default(false) | bool
  block:
    - name: Forget the old authority, and users who have certificates of no other
      ansible.builtin.command:
        argv:
          - "{{ picket_command }}"
          - pki
          - rotate-ca
          - --dir={{ picket_authority_dir }}
          - --hosts-done=hosts
          - --forget={{ (picket_change.stdout | from_json).users | join(',') }}
          - --forget-unknown
          - --output=json
      delegate_to: localhost
      become: false
      run_once: true
      register: picket_change
      changed_when: (picket_change.stdout | from_json).changed

    - name: Tell the hosts that it is gone
      ansible.builtin.include_tasks: certificates.yml

    - name: Look at the fleet again
      ansible.builtin.include_tasks: healthy.yml
