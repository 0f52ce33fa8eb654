- name: Check the variables
  ansible.builtin.import_tasks: variables.yml

- name: Install picket
  ansible.builtin.import_tasks: install.yml

- name: Give the host its certificate and keys
  ansible.builtin.import_tasks: certificates.yml
  vars:
    picket_add_doors: true

- name: Copy the manifests to the doors
  ansible.builtin.copy:
    src: "{{ picket_manifests | expanduser | realpath }}/"
    dest: /etc/picket/manifests.d/
    mode: "0600"
    directory_mode: "0755"
  diff: false # Secrets
  when: picket_manifests | length > 0 and inventory_hostname in picket_door_list

- name: Configure picketd
  ansible.builtin.template:
    src: picketd.yaml.j2
    dest: /etc/picket/picketd.yaml
    mode: "0600"
    validate: picketd check %s
  notify: Restart picketd

- name: Restart picketd if something has changed
  ansible.builtin.meta: flush_handlers

- name: Start picketd, now and at every boot
  ansible.builtin.systemd:
    name: picketd
    state: started
    enabled: true
    daemon_reload: true
  register: picket_service
  failed_when: picket_service is failed and not ansible_check_mode
