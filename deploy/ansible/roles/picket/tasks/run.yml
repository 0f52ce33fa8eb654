# --tags skips this task. A run that only updates the manifests issues no certificate, so it cannot make a host a door.
- name: Note that this run installs picket
  ansible.builtin.set_fact:
    picket_installs: true
  run_once: true

- name: Note that this run opens ports
  ansible.builtin.set_fact:
    picket_opens_ports: true
  run_once: true
  tags: [picket_firewall]

- name: Note that this run updates the manifests
  ansible.builtin.set_fact:
    picket_pushes: true
  run_once: true
  tags: [picket_manifests]

- name: Gather facts
  picketd.picket.enter:
    is_selected: "{{ picket_is_selected }}"
    gathers_facts: "{{ picket_gathers_facts | default(false) }}"
    only_for: "{{ ['examine.yml', 'doors.yml'] if picket_only_pushes | bool else [] }}"
  register: picket_entry
  tags: [always]

# The next two tasks are needed with each of these tags, and also if it is skipped.
- name: Ask the hosts
  ansible.builtin.import_tasks: survey.yml
  vars:
    picket_only_doors: "{{ not picket_on_all_hosts | bool }}"
    picket_needs_keys: "{{ picket_installs | default(false) }}"
    picket_add_doors: "{{ picket_installs | default(false) }}"
    picket_needs_doors: "{{ picket_deploys }}"
  when: picket_is_selected | bool
  tags: [always]

- name: Continue with the hosts that this run can change
  ansible.builtin.include_tasks: converge.yml
  when:
    - picket_is_selected | bool
    - picket_on_all_hosts | bool or inventory_hostname in picket_door_list or inventory_hostname == picket_asked_host
    - picket_on_all_hosts | bool or not picket_has_other_doors | bool
  tags: [always]
