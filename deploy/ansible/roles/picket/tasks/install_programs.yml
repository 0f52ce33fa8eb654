- name: Copy the programs
  ansible.builtin.copy:
    src: "{{ picket_release_dir }}/bin/{{ item }}"
    dest: /usr/local/bin/{{ item }}
    mode: "0755"
  loop: [picketd, picket, picket-logger]
  register: picket_copied_programs

- name: Copy the systemd units
  ansible.builtin.copy:
    src: "{{ lookup('ansible.builtin.first_found', [picket_release_dir ~ '/lib/systemd/system', picket_release_dir ~ '/systemd']) }}/"
    dest: /etc/systemd/system/
    mode: "0644"
    directory_mode: "0755"
  register: picket_copied_units

# As in the package, the directory exists before picketd starts to watch it.
- name: Create the manifests directory
  ansible.builtin.command:
    argv: [install, --directory, --mode=0700, /etc/picket/manifests.d]
    creates: /etc/picket/manifests.d
