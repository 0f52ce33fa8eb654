# One step of a rotation: picket_step is "", --switch or --drop.
- name: Change the gossip keys
  picketd.picket.controller:
    argv: "{{ [picket_command, 'pki', 'gossip-key', '--dir=' ~ picket_authority_dir, '--output=json'] + picket_flags }}"
  vars:
    picket_flags: >-
      {{ ['--switch=' ~ (picket_keys.stdout | from_json)['keys'][-1]] if picket_step == '--switch' else [picket_step] | select }}
  run_once: true
  register: picket_keys

- name: Copy the gossip keys to the hosts
  ansible.builtin.include_tasks: certificates.yml

- name: Wait until every host of the fleet uses the gossip keys
  ansible.builtin.command:
    argv:
      - picket
      - wait
      - node
      - --all
      - --for=jsonpath={.metadata.annotations.picket\.io/gossip-keys}={{ (picket_keys.stdout | from_json)['keys'] | join(',') }}
      - --timeout=2m
  environment: "{{ picket_environment }}"
  run_once: true
  changed_when: false
