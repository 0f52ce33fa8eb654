# Paths on the controller. Relative ones begin where ansible-playbook was called.
picket_authority_dir: "{{ picket_pki_dir | expanduser | realpath }}"
picket_release_dir: "{{ picket_programs | expanduser | realpath }}"

picket_from: "{{ 'programs' if picket_programs else 'file' if picket_package is search('[.](deb|rpm)$') else 'repository' }}"

# The labels of the host's groups, in the order of the groups' names; the host's own come last.
picket_all_labels: >-
  {{ [{}] | product(group_names | select('in', picket_group_labels) | map('extract', picket_group_labels)) | flatten
  | combine(picket_labels) }}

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

# --extra-vars picket_doors=a,b gives a string.
picket_door_list: "{{ picket_doors.split(',') | map('trim') | list if picket_doors is string else picket_doors }}"

picket_removed_node: "{{ (hostvars[picket_remove] | default({})).picket_node | default(picket_remove | lower) }}"

# The doors are those that all hosts join.
picket_join: >-
  {%- set places = [] -%}
  {%- for host in picket_door_list -%}
  {%-   set address = hostvars[host].picket_address | default(hostvars[host].ansible_host | default(host)) -%}
  {%-   set _ = places.append(('[' ~ address ~ ']' if ':' in address else address) ~ ':9745') -%}
  {%- endfor -%}
  {{ places }}
