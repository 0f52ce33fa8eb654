- name: Ask another host about the fleet
  picketd.picket.examine:
    as_witness: true
  delegate_to: "{{ item }}"
  loop: "{{ picket_survey.witnesses }}"
  register: picket_answers
  run_once: "{{ picket_in_lockstep }}"
  tags: [always]

- name: Use the answers
  ansible.builtin.include_tasks: doors.yml
  vars: {picket_has_answers: true}
  tags: [always]
