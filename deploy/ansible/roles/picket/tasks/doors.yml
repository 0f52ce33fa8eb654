# A door stays one wherever it is in the inventory, and a plain host too, unless there are fewer than three doors.
- name: Find the doors by the certificates that were made
  ansible.builtin.set_fact:
    picket_present_doors: >-
      {{ picket_certified_doors + (groups['picket'] | reject('in', picket_certified_doors) | list)[: [3 - picket_certified_doors | length, 0] | max] }}
  run_once: true
