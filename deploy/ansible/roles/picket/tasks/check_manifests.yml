- name: List the files of picket_manifests
  ansible.builtin.command:
    argv: [find, -L, ., "!", -type, d]
    chdir: "{{ picket_manifests_dir }}"
  delegate_to: localhost
  become: false
  register: picket_listing
  check_mode: false
  changed_when: false
  any_errors_fatal: true

- name: Check that no template has the name of another file
  ansible.builtin.assert:
    that: picket_rendered_files | intersect(picket_copied_files) | length == 0
    fail_msg: "Remove these files, or their .j2 templates: {{ picket_rendered_files | intersect(picket_copied_files) | join(', ') }}"
    quiet: true
  any_errors_fatal: true

- name: List the files that are encrypted with Ansible Vault
  ansible.builtin.command:
    argv: [grep, -Rl, --exclude-dir=.git, "^[$]ANSIBLE_VAULT;", .]
    chdir: "{{ picket_manifests_dir }}"
  delegate_to: localhost
  become: false
  register: picket_vaulted
  check_mode: false
  changed_when: false
  failed_when: picket_vaulted.rc > 1
  any_errors_fatal: true

# With --node-labels, picket does not contact the fleet of the controller's kubeconfig.
- name: Check the manifests
  ansible.builtin.command:
    argv: >-
      {{ [picket_command, 'check', '--node-labels=kubernetes.io/os=linux']
      + [picket_manifests_dir] | product(picket_open_manifests) | map('join', '/') | list }}
  delegate_to: localhost
  become: false
  when: picket_open_manifests | length > 0
  register: picket_open_checked
  check_mode: false
  changed_when: false
  any_errors_fatal: true

- name: Report the warnings of the manifests
  ansible.builtin.debug:
    msg: "{{ picket_open_checked.stdout_lines | select('match', '[^ ]| +warning') | list }}"
  when: picket_open_checked.stdout_lines | default([]) | select('match', ' +warning') | list | length > 0

# no_log would hide the reason why a file cannot be decrypted or rendered.
- name: Check that the encrypted manifests and the templates can be read
  ansible.builtin.assert:
    that: lookup('ansible.builtin.' ~ ('file' if item in picket_vaulted_files else 'template'), picket_manifests_dir ~ '/' ~ item) is defined
    quiet: true
  loop: "{{ picket_protected_files }}"
  any_errors_fatal: true

# Ansible's error would quote the decrypted template, with -vvv even despite no_log.
- name: Check that the encrypted templates can be rendered
  ansible.builtin.assert:
    that: lookup('ansible.builtin.template', picket_manifests_dir ~ '/' ~ item, errors='ignore', **picket_render_as_text) is truthy
    fail_msg: "{{ item }} has a Jinja error or renders to nothing. Correct it with: ansible-vault edit"
    quiet: true
  loop: "{{ picket_templates | intersect(picket_vaulted_files) }}"
  any_errors_fatal: true

- name: Check the encrypted manifests and the templates
  ansible.builtin.command:
    argv: ["{{ picket_command }}", check, --node-labels=kubernetes.io/os=linux, --output=json, "-"]
    stdin: >-
      {{ lookup('ansible.builtin.template', picket_manifests_dir ~ '/' ~ item, **picket_render_as_text) if item in picket_templates
      else lookup('ansible.builtin.file', picket_manifests_dir ~ '/' ~ item, rstrip=false) }}
  loop: "{{ picket_protected_files }}"
  delegate_to: localhost
  become: false
  vars:
    ansible_pipelining: true # otherwise the arguments are written to a temporary file
  register: picket_checked
  no_log: true
  check_mode: false
  changed_when: false
  failed_when: false

# A message or the name of a field can quote the file.
- name: Report the errors of the encrypted manifests and the templates
  ansible.builtin.fail:
    msg: >-
      {% for result in picket_checked.results if result.rc | default(1) != 0 %}
      {{ result.item }} has errors in line {{ result.stdout | default('') | regex_findall('"severity": "error",\s*"line": (\d+)') | join(', ') or '?' }}.
      {% endfor %}
      To see them, pass the decrypted or rendered file to: picket check -
  when: picket_checked.results | default([]) | selectattr('rc', 'defined') | selectattr('rc', 'eq', 0) | list | length < picket_protected_files | length
  any_errors_fatal: true

- name: Report the warnings of the encrypted manifests and the templates
  ansible.builtin.debug:
    msg: "{{ picket_warned | join(', ') }}: to see the warnings, pass the decrypted or rendered file to: picket check -"
  vars:
    picket_warned: >-
      {{ picket_checked.results | default([]) | selectattr('stdout', 'search', '"severity": "warning"') | map(attribute='item') | list }}
  when: picket_warned | length > 0
