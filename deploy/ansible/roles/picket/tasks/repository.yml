- name: Copy the repository's key
  ansible.builtin.copy:
    src: "{{ picket_repository_key | expanduser | realpath }}"
    dest: "{{ picket_key_path }}"
    mode: "0644"
  when: picket_repository_key | length > 0

- name: Add the repository to apt
  ansible.builtin.copy:
    content: |
      deb [{{ 'signed-by=' ~ picket_key_path if picket_repository_key else 'trusted=yes' }}] {{ picket_repository_url }}/apt ./
    dest: /etc/apt/sources.list.d/picket.list
    mode: "0644"
  when: ansible_facts.pkg_mgr == 'apt'
  register: picket_apt_source

# The signed metadata has the checksums of the packages, which are not signed themselves.
- name: Add the repository to dnf
  ansible.builtin.yum_repository:
    name: picket
    description: picket
    baseurl: "{{ picket_repository_url }}/rpm"
    gpgcheck: false
    repo_gpgcheck: "{{ picket_repository_key | length > 0 }}"
    gpgkey: "{{ 'file://' ~ picket_key_path if picket_repository_key else omit }}"
    metadata_expire: "60"
  when: ansible_facts.pkg_mgr != 'apt'
  register: picket_dnf_source
