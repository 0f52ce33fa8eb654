# Paths on the controller. Relative ones begin where ansible-playbook was called.
picket_authority_dir: "{{ picket_pki_dir | expanduser | realpath }}"
picket_release_dir: "{{ picket_programs | expanduser | realpath }}"

picket_from: "{{ 'programs' if picket_programs else 'file' if picket_package is search('[.](deb|rpm)$') else 'repository' }}"

# With --extra-vars name=value a mapping or a list arrives as a string of JSON.
picket_label_map: "{{ picket_labels | from_yaml if picket_labels is string else picket_labels }}"
picket_group_label_map: "{{ picket_group_labels | from_yaml if picket_group_labels is string else picket_group_labels }}"
picket_config_map: "{{ picket_config | from_yaml if picket_config is string else picket_config }}"

picket_problems: >-
  {%- set problems = [] -%}
  {%- for name, value in [('picket_labels', picket_label_map), ('picket_group_labels', picket_group_label_map), ('picket_config', picket_config_map)]
        if value is not mapping -%}
  {%-   set _ = problems.append(name ~ ' must be a mapping: on the command line, write it in JSON') -%}
  {%- endfor -%}
  {%- if picket_group_label_map is mapping and picket_group_label_map.values() | reject('mapping') | list | length > 0 -%}
  {%-   set _ = problems.append('picket_group_labels must have a mapping for each group') -%}
  {%- endif -%}
  {%- for name, value in [('picket_certificate_days', picket_certificate_days), ('picket_renew_days', picket_renew_days)]
        if value | string is not match('[0-9]+$') -%}
  {%-   set _ = problems.append(name ~ ' must be a number of days, not ' ~ value) -%}
  {%- endfor -%}
  {{ problems }}

# The labels of the host's groups, in the order of the groups' names; the host's own come last.
picket_all_labels: >-
  {{ [{}] | product(group_names | select('in', picket_group_label_map) | map('extract', picket_group_label_map)) | flatten
  | combine(picket_label_map) }}

# The hosts with a door's certificate on the controller: it has the organization picket:doors, in clear text.
picket_certified_doors: >-
  {%- set doors = [] -%}
  {%- for host in groups['picket'] -%}
  {%-   set path = picket_authority_dir ~ '/hosts/' ~ hostvars[host].picket_node | default(host | lower) ~ '/host.crt' -%}
  {%-   if path is file and 'picket:doors' in lookup('ansible.builtin.file', path).split('-----')[2] | b64decode(encoding='latin-1') -%}
  {%-     set _ = doors.append(host) -%}
  {%-   endif -%}
  {%- endfor -%}
  {{ doors }}

# As a string, picket_doors is a,b or ["a", "b"].
picket_door_list: >-
  {{ picket_doors if picket_doors is not string else picket_doors | regex_findall('[^][,"\s]+') }}

picket_removed_node: "{{ (hostvars[picket_remove] | default({})).picket_node | default(picket_remove | lower) }}"

# The doors are those that all hosts join.
picket_join: >-
  {%- set places = [] -%}
  {%- for host in picket_door_list -%}
  {%-   set address = hostvars[host].picket_address | default(hostvars[host].ansible_host | default(host)) -%}
  {%-   set _ = places.append(('[' ~ address ~ ']' if ':' in address else address) ~ ':9745') -%}
  {%- endfor -%}
  {{ places }}
