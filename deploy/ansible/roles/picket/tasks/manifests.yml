# A record on the host lists the files that the role has copied, so that it removes no others. A file is in the record before it is copied
# and until it is removed: an interrupted run loses no entry. A host that is no longer a door loses all recorded files.
- name: Read the record of copied files
  ansible.builtin.command:
    argv: [sh, -c, 'test ! -e "$0" || cat "$0"', "{{ picket_record_path }}"]
  register: picket_record
  check_mode: false
  changed_when: false

- name: Synchronize the manifests directory
  when: inventory_hostname in picket_door_list or picket_recorded_files | length > 0
  block:
    - name: Read the host's role from its certificate
      ansible.builtin.command:
        argv:
          - sh
          - -c
          - test ! -e "$0" || if sed '/END/q' "$0" | grep -v -e ----- | base64 -di | grep -q picket:doors; then echo door; else echo plain host; fi
          - /etc/picket/pki/host.crt
      register: picket_certified_as
      changed_when: false

    - name: Check that the host's role matches picket_doors
      ansible.builtin.assert:
        that: (picket_certified_as.stdout == 'door') == (inventory_hostname in picket_door_list)
        fail_msg: >-
          {{ inventory_hostname }} is a {{ picket_certified_as.stdout }}, but the doors of this run are {{ picket_door_list | join(', ') }}.
          Set picket_doors to the fleet's doors
        quiet: true
      when: not ansible_check_mode and picket_certified_as.stdout | length > 0

    - name: List the files on the host
      ansible.builtin.command:
        argv: [sh, -c, "test ! -d /etc/picket/manifests.d || { cd /etc/picket/manifests.d && find . ! -type d; }"]
      register: picket_present
      check_mode: false
      changed_when: false

    - name: Check that picket_manifests is not empty
      ansible.builtin.assert:
        that: picket_wanted_manifests | length > 0 or picket_stale_files | length == 0 or picket_allow_empty | bool
        fail_msg: >-
          {{ picket_manifests_dir }} has no manifests, so nothing was removed. If that is intended, set picket_allow_empty=true
        quiet: true
      when: inventory_hostname in picket_door_list

    - name: Add the new files to the record
      ansible.builtin.copy:
        content: "{{ (picket_recorded_files + picket_new_files) | sort | join('\n') }}\n"
        dest: "{{ picket_record_path }}"
        mode: "0600"
      when: picket_new_files | length > 0

    - name: Create the directories of the manifests
      ansible.builtin.file:
        path: /etc/picket/manifests.d/{{ item }}
        state: directory
        mode: "0755"
      loop: "{{ picket_wanted_files | map('dirname') | unique | reject('in', picket_present_files | map('dirname') | list) | list }}"
      when: inventory_hostname in picket_door_list

    - name: Copy the manifests to the doors
      ansible.builtin.copy:
        src: "{{ picket_manifests_dir }}/{{ item }}"
        dest: /etc/picket/manifests.d/{{ item }}
        mode: "0600"
      loop: "{{ picket_copied_files }}"
      diff: false # Secrets
      when: inventory_hostname in picket_door_list

    - name: Render the templates on the doors
      ansible.builtin.template:
        src: "{{ picket_manifests_dir }}/{{ item }}.j2"
        dest: /etc/picket/manifests.d/{{ item }}
        mode: "0600"
      loop: "{{ picket_rendered_files }}"
      diff: false # Secrets
      when: inventory_hostname in picket_door_list

    - name: Remove the files that are no longer in picket_manifests
      ansible.builtin.file:
        path: /etc/picket/manifests.d/{{ item }}
        state: absent
      loop: "{{ picket_stale_files if picket_present.stdout is defined else [] }}"

    - name: Remove the deleted files from the record
      ansible.builtin.copy:
        content: "{{ picket_wanted_files | join('\n') }}\n"
        dest: "{{ picket_record_path }}"
        mode: "0600"
      when: picket_recorded_files | reject('in', picket_wanted_files) | list | length > 0

    - name: Report the files that the role does not manage
      ansible.builtin.debug:
        msg: >-
          Kept in /etc/picket/manifests.d, because the role has no record of copying them: {{ picket_unmanaged_files | join(', ') }}.
          To remove them, set picket_manifests_exclusive=true
      when: picket_unmanaged_files | length > 0
