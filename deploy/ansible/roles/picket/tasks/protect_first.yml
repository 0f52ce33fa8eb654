# The door applies a file at once, with the settings that it has at that moment. So each door sets them itself, and does not rely on
# receiving them from another door. The end of protection follows the copy, in protect.yml.
- name: Wait until the hosts of this run can be canaries
  picketd.picket.wait:
    state: joined
    hosts: "{{ picket_batch_nodes }}"
    timeout: "{{ picket_patience | default(60) | int * 2 }}"
  when: picket_wait | bool and picket_installs | default(false)

- name: Protect the fleet
  ansible.builtin.command:
    argv: "{{ ['picket', 'protect'] + (['--strict'] if picket_turns_strict_on | bool else []) }}"
  environment: "{{ picket_environment }}"
  throttle: 1 # two doors do not create the fleet's defaults at the same time
  changed_when: true
