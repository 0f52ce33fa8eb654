- name: Read whether the fleet is protected
  ansible.builtin.command:
    argv: [picket, get, configmap, picket-defaults, --namespace=kube-system, --ignore-not-found, "--output=jsonpath={.data.protect}"]
  environment: "{{ picket_environment }}"
  register: picket_protected
  check_mode: false
  changed_when: false
  failed_when: picket_protected is failed and not ansible_check_mode # before the first run there is no fleet

- name: Show the change of the protection
  ansible.builtin.debug:
    msg: picket_protect will {{ 'protect the fleet' if picket_protect | bool else 'end the protection of the fleet' }}
  when: (picket_protected.stdout | default('') | trim | lower == 'true') != picket_protect | bool
  changed_when: ansible_check_mode

- name: Turn the protection of the fleet on or off
  ansible.builtin.command:
    argv: [picket, protect, "--off={{ not picket_protect | bool }}"]
  environment: "{{ picket_environment }}"
  when: not ansible_check_mode and picket_protected.stdout | trim | lower != picket_protect | bool | string | lower
  changed_when: true

- name: Set whether an anomaly holds an update
  when: picket_protect | bool and picket_protect_strict | string | length > 0
  environment: "{{ picket_environment }}"
  vars:
    picket_strict_differs: "{{ (picket_on_anomaly.stdout | default('') | trim | lower == 'hold') != picket_protect_strict | bool }}"
  block:
    - name: Read the default on-anomaly
      ansible.builtin.command:
        argv: [picket, get, configmap, picket-defaults, --namespace=kube-system, --ignore-not-found, "--output=jsonpath={.data.on-anomaly}"]
      register: picket_on_anomaly
      check_mode: false
      changed_when: false
      failed_when: picket_on_anomaly is failed and not ansible_check_mode

    - name: Show the change of the default on-anomaly
      ansible.builtin.debug:
        msg: picket_protect_strict will let an anomaly {{ 'hold an update' if picket_protect_strict | bool else 'only warn' }}
      when: picket_strict_differs | bool
      changed_when: ansible_check_mode

    - name: Change the default on-anomaly
      ansible.builtin.command:
        argv: [picket, protect, "--strict={{ picket_protect_strict | bool }}"]
      when: not ansible_check_mode and picket_strict_differs | bool
      changed_when: true
