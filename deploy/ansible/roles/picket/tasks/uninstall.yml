- name: Check that the uninstallation is intended
  ansible.builtin.assert:
    that: picket_uninstall | default(false) | bool or ansible_check_mode
    fail_msg: >-
      This playbook stops all pods and deletes picket's data, including Secrets, on {{ ansible_play_hosts | length }} hosts.
      To confirm that, add: -e picket_uninstall=true
    quiet: true
  run_once: true

- name: Ask the hosts
  ansible.builtin.import_tasks: survey.yml
  vars: {picket_needs_keys: false}

- name: Stop and disable the timers, which differ between releases
  ansible.builtin.shell: find /etc/systemd/system -type l -name 'picket-*.timer' -delete && systemctl stop 'picket-*.timer'
  when: picket_host.installed
  changed_when: true

- name: Stop the pods, and delete picket's data
  ansible.builtin.include_tasks: remove.yml
  when: picket_host.installed

- name: Remove the deb package
  ansible.builtin.apt:
    name: picket
    state: absent
    purge: true
  when: picket_has_apt | bool

- name: Remove the package
  ansible.builtin.package:
    name: picket
    state: absent
  when: not picket_has_apt | bool and picket_host.version | length > 0

- name: Find the files that the role has copied
  ansible.builtin.find:
    paths: [/etc, /usr/local/bin, /etc/systemd/system, "{{ picket_key_path | dirname }}", "{{ picket_source_path | dirname }}"]
    patterns: ['picket(d|-logger|-[.]slice[.]d|[.](asc|list|repo|slice)|(d|-(backup|pull|reboot))[.](service|timer))?$']
    use_regex: true
    file_type: any
  register: picket_leftovers

- name: Remove these files
  ansible.builtin.command:
    argv: "{{ ['rm', '-rf', '--'] + picket_paths }}"
  vars:
    picket_paths: "{{ picket_leftovers.files | map(attribute='path') | list + picket_host.packages | map('regex_replace', '^', '/var/cache/') | list }}"
  when: picket_paths | length > 0
  changed_when: true

- name: Make systemd forget the units
  ansible.builtin.systemd:
    daemon_reload: true
  when: picket_host.installed
