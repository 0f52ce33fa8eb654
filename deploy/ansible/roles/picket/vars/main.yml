# Paths on the controller. Relative paths start at the working directory of ansible-playbook.
picket_authority_dir: "{{ picket_pki_dir | expanduser | realpath if picket_pki_dir | default('') else '' }}"
picket_release_dir: "{{ picket_programs | expanduser | realpath }}"
picket_manifests_dir: "{{ picket_manifests | expanduser | realpath if picket_manifests else '' }}"
picket_project_dirs: >-
  {{ (picket_compose_projects.split(',') if picket_compose_projects is string else picket_compose_projects)
  | map('trim') | select | map('expanduser') | map('realpath') | list }}
picket_deploys: "{{ picket_manifests | length > 0 or picket_compose_projects | length > 0 }}"
picket_verifier_files: "{{ query('ansible.builtin.fileglob', picket_image_verifiers | expanduser | realpath ~ '/*') }}"
picket_package_matches: "{{ query('ansible.builtin.fileglob', picket_package | expanduser | realpath) }}"
picket_package_file: "{{ (picket_package_matches[0] if picket_package_matches | length == 1 else '') if '*' in picket_package else picket_package }}"

# The directories in which systemd finds picketd. sudo's secure_path lacks /usr/local/bin on RHEL.
picket_environment:
  PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

picket_repository_url: "{{ picket_repository | regex_replace('/+$', '') }}"
picket_key_path: "{{ '/usr/share/keyrings' if picket_has_apt | bool else '/etc/pki/rpm-gpg' }}/picket.asc"
picket_has_apt: "{{ picket_host.package_manager == 'apt' }}"
picket_source_path: "{{ '/etc/apt/sources.list.d/picket.list' if picket_has_apt | bool else '/etc/yum.repos.d/picket.repo' }}"
picket_apt_source: |
  deb [{{ 'signed-by=' ~ picket_key_path if picket_repository_key else 'trusted=yes' }}] {{ picket_repository_url }}/apt ./
# The signed metadata has the checksums of the packages, which are not signed themselves.
picket_dnf_source: |
  # Managed by Ansible. The next run overwrites manual changes.
  [picket]
  name = picket
  baseurl = {{ picket_repository_url }}/rpm
  gpgcheck = 0
  repo_gpgcheck = {{ 1 if picket_repository_key else 0 }}
  gpgkey = {{ 'file://' ~ picket_key_path if picket_repository_key else '' }}
  metadata_expire = 60
# Other users need the file to search for packages, so it is private only if the URL can have a password.
picket_source_file:
  content: "{{ picket_apt_source if picket_has_apt | bool else picket_dnf_source }}"
  is_private: "{{ '@' in picket_repository }}"
picket_key_file:
  content: "{{ lookup('ansible.builtin.file', picket_repository_key | expanduser | realpath, rstrip=false) if picket_repository_key else '' }}"
  is_private: false
picket_repository_files: >-
  {{ {picket_source_path: picket_source_file} | combine({picket_key_path: picket_key_file} if picket_repository_key else {})
  if picket_repository and picket_from == 'repository' else {} }}
picket_from: "{{ 'programs' if picket_programs else 'file' if picket_package is search('[.](deb|rpm)$') else 'repository' }}"

# With --extra-vars name=value a mapping or a list arrives as a string of JSON.
picket_label_map: "{{ picket_labels | from_yaml if picket_labels is string else picket_labels }}"
picket_group_label_map: "{{ picket_group_labels | from_yaml if picket_group_labels is string else picket_group_labels }}"
picket_taint_list: "{{ picket_taints | regex_findall('[^][,\"\\s]+') if picket_taints is string else picket_taints }}"
picket_group_taint_map: "{{ picket_group_taints | from_yaml if picket_group_taints is string else picket_group_taints }}"
picket_config_map: "{{ picket_config | from_yaml if picket_config is string else picket_config }}"
picket_issuer_list: "{{ picket_oidc_issuers | from_yaml if picket_oidc_issuers is string else picket_oidc_issuers }}"

picket_problems: >-
  {%- set problems = [] -%}
  {%- for name, value in [('picket_labels', picket_label_map), ('picket_group_labels', picket_group_label_map),
        ('picket_group_taints', picket_group_taint_map), ('picket_config', picket_config_map)] if value is not mapping -%}
  {%-   set _ = problems.append(name ~ ' must be a mapping: on the command line, write it in JSON') -%}
  {%- endfor -%}
  {%- if picket_group_label_map is mapping and picket_group_label_map.values() | reject('mapping') | list | length > 0 -%}
  {%-   set _ = problems.append('picket_group_labels must have a mapping for each group') -%}
  {%- endif -%}
  {%- for taint in [picket_taint_list, picket_group_taint_map.values() | list if picket_group_taint_map is mapping else []] | flatten
        if taint is not string or taint is not match('[^=:]+(=[^:]*)?:(NoSchedule|PreferNoSchedule|NoExecute)$') -%}
  {%-   set _ = problems.append('picket_taints and picket_group_taints must list taints such as dedicated=db:NoSchedule, not ' ~ taint | to_json) -%}
  {%- endfor -%}
  {%- for name, value in [('picket_certificate_days', picket_certificate_days), ('picket_renew_days', picket_renew_days)]
        if value | string is not match('[0-9]+$') -%}
  {%-   set _ = problems.append(name ~ ' must be a number of days, not ' ~ value) -%}
  {%- endfor -%}
  {%- if picket_settle_seconds | string is not match('[0-9]+$') -%}
  {%-   set _ = problems.append('picket_settle_seconds must be a number of seconds, not ' ~ picket_settle_seconds) -%}
  {%- endif -%}
  {%- if picket_patience | default(0) | string is not match('[0-9]+$') -%}
  {%-   set _ = problems.append('picket_patience must be a number, not ' ~ picket_patience) -%}
  {%- endif -%}
  {%- for port in picket_port_list if port is not match('[0-9]+(-[0-9]+)?/(tcp|udp)$') -%}
  {%-   set _ = problems.append('picket_firewall_ports must list ports such as 9745/tcp, not ' ~ port) -%}
  {%- endfor -%}
  {%- if picket_repository and not picket_repository_key and picket_repository is not match('(https|file):') -%}
  {%-   set _ = problems.append('picket_repository needs https, or picket_repository_key: otherwise the packages cannot be authenticated') -%}
  {%- endif -%}
  {%- if picket_pushes | default(false) and picket_protect_strict | string | length > 0 and picket_protect | string | length == 0 -%}
  {%-   set _ = problems.append('picket_protect_strict applies only to a protected fleet. Also set picket_protect: true') -%}
  {%- endif -%}
  {%- if picket_reboot_timer | bool and not picket_reboot_window -%}
  {%-   set _ = problems.append('picket_reboot_timer needs picket_reboot_window, such as Sat 22:00-04:00 UTC') -%}
  {%- endif -%}
  {{ problems }}

# The labels of the host's groups, in the order of the groups' names; the host's own come last.
picket_all_labels: >-
  {{ [{}] | product(group_names | select('in', picket_group_label_map) | map('extract', picket_group_label_map)) | flatten
  | combine(picket_label_map) }}

# Taints are in the same order, followed by those of picket_config. Of those with the same key and effect, the last one counts.
picket_given_taints: "{{ [group_names | select('in', picket_group_taint_map) | map('extract', picket_group_taint_map) | list, picket_taint_list] | flatten }}"
picket_listed_taints: "{{ [picket_given_taints, (picket_config_map.node | default({})).taints | default([])] | flatten }}"
picket_all_taints: "{{ dict(picket_listed_taints | map('regex_replace', '=[^:]*', '') | zip(picket_listed_taints)).values() | list }}"

# What the hosts have reported. Before that, the doors are only those that the user has named.
picket_findings: "{{ picket_survey | default({}) }}"
picket_present_doors: "{{ picket_findings.doors | default([]) }}"
picket_default_node: >-
  {{ (picket_host | default({})).default_node | default((picket_findings.names | default({}))[inventory_hostname]) | default(inventory_hostname | lower) }}

# As a string, picket_doors is a,b or ["a", "b"].
picket_door_list: >-
  {{ (picket_doors if picket_doors is not string else picket_doors | regex_findall('[^][,"\s]+')) or picket_present_doors }}

picket_port_list: >-
  {{ picket_firewall_ports | map('string') | list if picket_firewall_ports is not string else picket_firewall_ports | regex_findall('[^][,"\s]+') }}

picket_by_token: "{{ picket_join_token | length > 0 }}"
picket_has_joined: "{{ 'managed' in picket_host.pki | default({}) }}" # it ran picket init or picket join
picket_is_managed: "{{ picket_by_token | bool or picket_has_joined | bool }}" # picketd maintains its certificates

picket_certificate:
  command: "{{ picket_command }}"
  directory: "{{ picket_authority_dir }}"
  node: "{{ picket_node }}"
  address: "{{ picket_address }}"
  door: "{{ inventory_hostname in picket_door_list }}"
  days: "{{ picket_certificate_days }}"
  renew_days: "{{ picket_renew_days }}"
  force: "{{ picket_new_certificate | default(false) }}"

picket_configured_node: "{{ (picket_config_map.node | default({})).name | default(picket_node) }}"
picket_removed_node: >-
  {{ ((hostvars[picket_remove] | default({})).picket_node | default((hostvars[picket_remove] | default({})).picket_host.default_node)
  | default(picket_findings.names[picket_remove]) | default(picket_remove | lower)) }}

# The doors are those that all hosts join.
picket_join: >-
  {%- set places = [] -%}
  {%- for host in picket_door_list -%}
  {%-   set address = hostvars[host].picket_address | default(hostvars[host].ansible_host | default(host)) -%}
  {%-   set _ = places.append(('[' ~ address ~ ']' if ':' in address else address) ~ ':9745') -%}
  {%- endfor -%}
  {{ places }}

picket_prunes: "{{ picket_prune | bool and not ansible_check_mode and picket_asked_host in picket_door_list }}"

# The protection that the door has reported differs from the variables, or is unknown.
picket_protection_differs: >-
  {%- set now = hostvars[picket_asked_host].picket_host.protection | default({}) -%}
  {%- set strict_differs = picket_protect_strict != '' and (now.on_anomaly | default('') == 'hold') != picket_protect_strict | bool -%}
  {{ picket_protect == '' or now.protect | default('') != picket_protect | bool | string | lower or strict_differs }}
picket_protects: "{{ (picket_protect ~ picket_protect_strict) | length > 0 }}"
picket_turns_protection_on: "{{ picket_protect != '' and picket_protect | bool }}"
picket_turns_strict_on: "{{ picket_protect_strict != '' and picket_protect_strict | bool }}"
# This door has reported less protection than the variables ask for, or none because its picketd did not run.
picket_lacks_protection: >-
  {%- set now = picket_host.protection | default({}) -%}
  {%- set lacks_strict = picket_turns_strict_on | bool and now.on_anomaly | default('') != 'hold' -%}
  {{ picket_turns_protection_on | bool and (now.protect | default('') != 'true' or lacks_strict) }}

# What the tags of the run select, by the facts that main.yml sets.
picket_on_all_hosts: "{{ picket_installs | default(false) or picket_opens_ports | default(false) }}"
picket_only_pushes: "{{ picket_pushes | default(false) and not picket_on_all_hosts | bool }}"
picket_is_selected: "{{ picket_on_all_hosts | bool or picket_pushes | default(false) }}"

# With the strategy free, each host runs the role as if it were a batch of its own. The collection's playbooks are linear.
picket_own_entry: "{{ {'run': picket_entry.run, 'in_lockstep': picket_entry.in_lockstep} if picket_is_whole_role | default(false) else {} }}"
picket_in_lockstep: "{{ picket_own_entry.in_lockstep | default(true) }}"
# The hosts that run the role together. A condition of the play may exclude other hosts of its batch.
picket_batch: "{{ ansible_play_batch | reject('in', picket_survey.excluded) | list }}"
picket_concurrent_hosts: "{{ picket_batch if picket_in_lockstep | bool else ansible_play_batch }}"
# --limit, serial or a condition leaves out hosts. A host that is off does not count.
picket_is_partial: >-
  {{ groups['picket'] | reject('in', ansible_play_hosts_all) | list | length > 0
  or groups['picket'] | intersect(ansible_play_hosts) | difference(picket_concurrent_hosts) | length > 0 }}
# The batch has no door, but the play has.
picket_has_other_doors: >-
  {{ picket_door_list | intersect(picket_batch) | length == 0 and picket_door_list | intersect(ansible_play_hosts) | length > 0 }}
picket_work_on_doors: >-
  {{ {'update the manifests': picket_deploys | bool, 'set the protection': picket_protects | bool, 'prune': picket_prune | bool}
  | dict2items | selectattr('value') | map(attribute='key') | list }}
picket_is_idle_door: "{{ picket_pushes | default(false) and inventory_hostname in picket_door_list and not picket_deploys | bool }}"

# The hosts of this run that are in the fleet at its end. A run that only updates the manifests adds no host.
picket_batch_members: "{{ picket_batch if picket_installs | default(false) else picket_survey.members | select('in', ansible_play_batch) | list }}"
picket_batch_nodes: >-
  {{ picket_batch | map('extract', hostvars, ['picket_changes', 'node']) | list if picket_installs | default(false)
  else picket_survey.confirmed | select('in', ansible_play_batch) | map('extract', picket_survey.names) | list }}
# The host that reports on the fleet: a door, if the run has one.
picket_asked_host: "{{ (picket_batch_members | select('in', picket_door_list) | list or picket_batch_members or picket_batch) | first }}"

picket_kubeconfig_path: "{{ picket_kubeconfig | default(picket_user | default('') ~ '.kubeconfig') | expanduser | realpath }}"
picket_user_arguments: [pki, user, "{{ picket_user }}", "--role={{ picket_user_role | default('admin') }}"]

picket_reboot_flags: >-
  {{ (['--parallel=' ~ picket_reboot_parallel, '--timeout=' ~ picket_reboot_timeout] + picket_reboot_checks) | reject('regex', '^--[a-z]+=$') | list }}
picket_reboot_checks: # picket_reboot_flags leaves out the empty ones
  - --settle={{ picket_reboot_settle }}
  - --before={{ picket_reboot_before }}
  - --after={{ picket_reboot_after }}
  - --window={{ picket_reboot_window }}
picket_timer_options: "{{ picket_reboot_flags | reject('regex', '^--window=') | map('to_json', ensure_ascii=false) | join(' ') }}"
picket_timer_settings: |
  # Managed by Ansible. The next run overwrites manual changes.
  WINDOW={{ picket_reboot_window | to_json }}
  OPTIONS={{ picket_timer_options | to_json(ensure_ascii=false) }}
picket_has_timer: "{{ picket_reboot_timer | bool and picket_door_list[:1] == [inventory_hostname] }}"
picket_reboot_nodes: "{{ ansible_play_hosts | map('extract', hostvars, 'picket_resolved_node') | list }}"
# The door on which the playbook runs picket reboot: by default one that does not reboot, if there is any.
picket_reboot_door: "{{ picket_reboot_via or (picket_door_list | reject('in', ansible_play_hosts) | list + picket_door_list[-1:]) | first }}"
picket_reboot_door_node: "{{ hostvars[picket_reboot_door].picket_resolved_node if picket_reboot_door in ansible_play_hosts else '' }}"
picket_reboot_first_nodes: "{{ picket_reboot_nodes | reject('eq', picket_reboot_door_node) | list }}"

# The fleet level of the last release. The playbook upgrade upgrades a fleet with an earlier release in one go.
picket_previous_level: 12

picket_subjects: "{{ picket_changes.subjects if picket_installs | default(false) else [] }}"
# Only the tasks for one source of the programs have a result.
picket_installation_results:
  - "{{ picket_deb | default({}) }}"
  - "{{ picket_deb_after_update | default({}) }}"
  - "{{ picket_rpm | default({}) }}"
  - "{{ picket_from_apt | default({}) }}"
  - "{{ picket_from_repository | default({}) }}"
  - "{{ picket_copied_programs | default({}) }}"
  - "{{ picket_copied_units | default({}) }}"
picket_has_new_programs: "{{ picket_installation_results | select('changed') | list | length > 0 }}"
picket_must_restart: >-
  {{ ('programs' in picket_subjects and picket_has_new_programs | bool) or (picket_configured is changed and picket_changes.needs_restart) }}
picket_has_new_manifests: "{{ picket_plan | default({}) is changed and not ansible_check_mode }}"
# A host that is no longer a door loses the files that the role has copied.
picket_has_old_manifests: "{{ picket_deploys | bool and inventory_hostname not in picket_door_list and picket_host.has_manifests }}"
picket_replaces_manifests: "{{ picket_plan | default({}) is changed or picket_has_old_manifests | bool }}"
