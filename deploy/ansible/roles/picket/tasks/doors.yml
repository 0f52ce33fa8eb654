# If the examined hosts do not know the fleet, this file and witnesses.yml ask other hosts in rounds.
- name: Compare the keys with those of the fleet, and find the doors
  picketd.picket.survey:
    directory: "{{ picket_authority_dir }}"
    fleet: "{{ picket_fleet }}"
    doors: "{{ picket_door_list }}"
    has_token: "{{ picket_by_token }}"
    only_doors: "{{ picket_only_doors | default(false) }}"
    needs_keys: "{{ picket_needs_keys | default(true) }}"
    signs: "{{ picket_signs | default(false) }}"
    may_add_doors: "{{ picket_add_doors | default(false) }}"
    is_brief: "{{ picket_is_brief | default(false) }}"
    needs_doors: "{{ picket_needs_doors | default(false) }}"
    overwrite: "{{ picket_overwrite_keys }}"
    entry: "{{ picket_own_entry }}"
    pushes: "{{ picket_pushes | default(false) }}"
    work_on_doors: "{{ picket_work_on_doors if picket_own_entry else [] }}"
    earlier: "{{ picket_survey if picket_has_answers | default(false) else {} }}"
    answers: "{{ picket_answers.results | default([]) if picket_has_answers | default(false) else [] }}"
  vars: {picket_present_doors: []}
  register: picket_survey
  run_once: "{{ picket_in_lockstep }}"
  tags: [always]

- name: Ask other hosts
  ansible.builtin.include_tasks: witnesses.yml
  when: picket_survey.witnesses | length > 0
  run_once: "{{ picket_in_lockstep }}"
  tags: [always]
