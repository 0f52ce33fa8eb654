- name: Read whether the fleet is protected
  ansible.builtin.command:
    argv: [picket, get, configmap, picket-defaults, --namespace=kube-system, --ignore-not-found, "--output=jsonpath={.data.protect}"]
  environment: "{{ picket_environment }}"
  register: picket_protected
  changed_when: false

- name: Turn the protection of the fleet on or off
  ansible.builtin.command:
    argv: [picket, protect, "--off={{ not picket_protect | bool }}"]
  environment: "{{ picket_environment }}"
  when: picket_protected.stdout | trim | lower != picket_protect | bool | string | lower
  changed_when: true
