# Only the last release runs beside this one. Upgraded hosts apply no changes while the fleet has an earlier release, so all hosts are
# upgraded before the first check of the fleet's health.
- name: Ask which releases the fleet runs
  ansible.builtin.command:
    argv: [picket, get, --raw=/apis/picket.io/v1/fleetlevel]
  environment: "{{ picket_environment }}"
  register: picket_level
  run_once: true # noqa: run-once[task]
  check_mode: false
  changed_when: false
  failed_when: false # the check of the fleet's health reports a picketd that does not answer

# The first release does not have the route.
- name: Decide how to upgrade
  ansible.builtin.set_fact:
    picket_in_one_go: >-
      {{ (picket_level.stdout | from_json).next < picket_previous_level if picket_level.rc == 0 else '(NotFound)' in picket_level.stderr }}

- name: Upgrade all hosts in one go
  when: picket_in_one_go | bool
  block:
    - name: Install the release on all hosts
      ansible.builtin.include_tasks: install.yml
      vars:
        picket_package_state: latest

    # An interrupted run may have installed the programs already.
    - name: Restart picketd on all hosts
      ansible.builtin.import_tasks: restart.yml

    - name: Check the fleet's health
      ansible.builtin.import_tasks: healthy.yml
      run_once: true # noqa: run-once[task]
