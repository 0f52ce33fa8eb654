# The CA's key never leaves the controller. picketd reloads new files without a restart.
- name: Create the fleet's CA
  picketd.picket.controller:
    argv: ["{{ picket_command }}", pki, init, "--dir={{ picket_authority_dir }}", "--cluster={{ picket_fleet }}"]
    creates: "{{ picket_authority_dir }}/ca.crt"
  when: picket_authority_dir | length > 0
  run_once: "{{ picket_in_lockstep }}"

- name: Issue or renew the host's certificate
  picketd.picket.certificate:
    wanted: "{{ picket_certificate }}"
  register: picket_issued_files

- name: Create the certificate directory
  ansible.builtin.file:
    path: /etc/picket/pki
    state: directory
    mode: "0700"
  when: not picket_host.pki_is_private

- name: Copy the certificate and keys
  ansible.builtin.copy:
    src: "{{ item.path }}"
    dest: /etc/picket/pki/{{ item.name }}
    mode: "0600"
  loop: "{{ picket_issued_files.files }}"
  loop_control:
    label: "{{ item.name }}"
  diff: false
