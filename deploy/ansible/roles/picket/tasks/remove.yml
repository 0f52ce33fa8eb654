- name: End the host's pods and leave the fleet
  ansible.builtin.command:
    argv: [picket, leave]
    removes: /run/picket/picket.sock
  environment: "{{ picket_environment }}"

- name: Stop picketd for good
  ansible.builtin.systemd:
    name: picketd
    state: stopped
    enabled: false

- name: Remove what picket has made on the host, with all Secrets
  ansible.builtin.command:
    argv: [picketd, uninstall, --yes]
  environment: "{{ picket_environment }}"
  changed_when: true

- name: Remove the configuration and keys
  ansible.builtin.file:
    path: /etc/picket
    state: absent
