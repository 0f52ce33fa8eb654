# What a team would write without picket. TestSpeed compares the collection with it.
- name: Run node-exporter under systemd
  hosts: picket
  become: true
  gather_facts: false
  tasks:
    - name: Copy the program
      ansible.builtin.copy:
        src: "{{ program }}"
        dest: /usr/local/bin/exporter
        mode: "0755"
      notify: Restart the service

    - name: Write the unit
      ansible.builtin.template:
        src: exporter.service.j2
        dest: /etc/systemd/system/exporter.service
        mode: "0644"
      notify: Restart the service

    - name: Run the handlers
      ansible.builtin.meta: flush_handlers

    - name: Enable the service
      ansible.builtin.systemd:
        name: exporter
        state: started
        enabled: true

    - name: Wait for an answer
      ansible.builtin.uri:
        url: http://127.0.0.1:9101/metrics
      register: answer
      until: answer is succeeded
      delay: 1
  handlers:
    - name: Restart the service
      ansible.builtin.systemd:
        name: exporter
        state: restarted
        daemon_reload: true
