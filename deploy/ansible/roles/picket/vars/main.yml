# Paths on the controller. Relative paths start at the working directory of ansible-playbook.
picket_authority_dir: "{{ picket_pki_dir | expanduser | realpath }}"
picket_release_dir: "{{ picket_programs | expanduser | realpath }}"
picket_manifests_dir: "{{ picket_manifests | expanduser | realpath }}"
picket_verifier_files: "{{ query('ansible.builtin.fileglob', picket_image_verifiers | expanduser | realpath ~ '/*') }}"
picket_package_matches: "{{ query('ansible.builtin.fileglob', picket_package | expanduser | realpath) }}"
picket_package_file: "{{ picket_package_matches | first | default('') if '*' in picket_package else picket_package }}"

# The directories in which systemd finds picketd. sudo's secure_path lacks /usr/local/bin on RHEL.
picket_environment:
  PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

picket_repository_url: "{{ picket_repository | regex_replace('/+$', '') }}"
picket_key_path: "{{ '/usr/share/keyrings' if ansible_facts.pkg_mgr == 'apt' else '/etc/pki/rpm-gpg' }}/picket.asc"
picket_from: "{{ 'programs' if picket_programs else 'file' if picket_package is search('[.](deb|rpm)$') else 'repository' }}"

# With --extra-vars name=value a mapping or a list arrives as a string of JSON.
picket_label_map: "{{ picket_labels | from_yaml if picket_labels is string else picket_labels }}"
picket_group_label_map: "{{ picket_group_labels | from_yaml if picket_group_labels is string else picket_group_labels }}"
picket_config_map: "{{ picket_config | from_yaml if picket_config is string else picket_config }}"
picket_issuer_list: "{{ picket_oidc_issuers | from_yaml if picket_oidc_issuers is string else picket_oidc_issuers }}"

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
  {%- if picket_settle_seconds | string is not match('[0-9]+$') -%}
  {%-   set _ = problems.append('picket_settle_seconds must be a number of seconds, not ' ~ picket_settle_seconds) -%}
  {%- endif -%}
  {%- for port in picket_port_list if port is not match('[0-9]+(-[0-9]+)?/(tcp|udp)$') -%}
  {%-   set _ = problems.append('picket_firewall_ports must list ports such as 9745/tcp, not ' ~ port) -%}
  {%- endfor -%}
  {%- if picket_repository and not picket_repository_key and picket_repository is not match('(https|file):') -%}
  {%-   set _ = problems.append('picket_repository needs https, or picket_repository_key: otherwise the packages cannot be authenticated') -%}
  {%- endif -%}
  {%- if picket_reboot_timer | bool and not picket_reboot_window -%}
  {%-   set _ = problems.append('picket_reboot_timer needs picket_reboot_window, such as Sat 22:00-04:00 UTC') -%}
  {%- endif -%}
  {{ problems }}

# The labels of the host's groups, in the order of the groups' names; the host's own come last.
picket_all_labels: >-
  {{ [{}] | product(group_names | select('in', picket_group_label_map) | map('extract', picket_group_label_map)) | flatten
  | combine(picket_label_map) }}

# The hosts with a door's certificate on the controller: it has the organization picket:doors, in clear text.
picket_certified_doors: >-
  {%- set doors = [] -%}
  {%- for host in groups['picket'] if picket_pki_dir is defined -%}
  {%-   set path = picket_authority_dir ~ '/hosts/' ~ hostvars[host].picket_node | default(host | lower) ~ '/host.crt' -%}
  {%-   if path is file and 'picket:doors' in lookup('ansible.builtin.file', path).split('-----')[2] | b64decode(encoding='latin-1') -%}
  {%-     set _ = doors.append(host) -%}
  {%-   endif -%}
  {%- endfor -%}
  {{ doors }}

# As a string, picket_doors is a,b or ["a", "b"].
picket_door_list: >-
  {{ picket_doors if picket_doors is not string else picket_doors | regex_findall('[^][,"\s]+') }}

picket_port_list: >-
  {{ picket_firewall_ports | map('string') | list if picket_firewall_ports is not string else picket_firewall_ports | regex_findall('[^][,"\s]+') }}

picket_by_token: "{{ picket_join_token | length > 0 }}"
picket_has_joined: "{{ 'managed' in picket_pki_files.stdout_lines | default([]) }}"
picket_is_managed: "{{ picket_by_token | bool or picket_has_joined | bool }}" # picketd maintains its certificates

# The hosts that the fleet names as its doors.
picket_reported_doors: >-
  {%- set doors = [] -%}
  {%- set nodes = ansible_play_hosts | map('extract', hostvars, ['picket_door_nodes', 'stdout']) | select('defined') | join(' ') | split -%}
  {%- for host in groups['picket'] if hostvars[host].picket_node | default(host | lower) in nodes -%}
  {%-   set _ = doors.append(host) -%}
  {%- endfor -%}
  {{ doors }}

# The hosts that get their certificates from the controller. A token that is not in hostvars is set by the play, for all hosts.
picket_issued_hosts: >-
  {%- set hosts = [] -%}
  {%- set of_play = '' if hostvars[inventory_hostname].picket_join_token is defined else picket_join_token -%}
  {%- for host in groups['picket'] if picket_pki_dir is defined and not hostvars[host].picket_join_token | default(of_play)
        and 'managed' not in (hostvars[host].picket_pki_files | default({})).stdout_lines | default([]) -%}
  {%-   set _ = hosts.append(host) -%}
  {%- endfor -%}
  {{ hosts }}

picket_configured_node: "{{ (picket_config_map.node | default({})).name | default(picket_node) }}"
picket_removed_node: "{{ (hostvars[picket_remove] | default({})).picket_node | default(picket_remove | lower) }}"

# The doors are those that all hosts join.
picket_join: >-
  {%- set places = [] -%}
  {%- for host in picket_door_list -%}
  {%-   set address = hostvars[host].picket_address | default(hostvars[host].ansible_host | default(host)) -%}
  {%-   set _ = places.append(('[' ~ address ~ ']' if ':' in address else address) ~ ':9745') -%}
  {%- endfor -%}
  {{ places }}

# Files, relative to the manifests directory. picket_wanted_manifests are those that picketd reads.
picket_record_path: /etc/picket/manifests.ansible
picket_recorded_files: "{{ picket_record.stdout_lines | select | list }}"
picket_present_files: "{{ picket_present.stdout_lines | map('regex_replace', '^[.]/', '') | sort }}"
picket_source_files: "{{ picket_listing.stdout_lines | default([]) | map('regex_replace', '^[.]/', '') | sort }}"
picket_source_manifests: "{{ picket_source_files | reject('search', '(^|/)[.#]') | select('search', '[.](yaml|yml|json)([.]j2)?$') | list }}"
picket_templates: "{{ picket_source_manifests | select('search', '[.]j2$') | list }}"
picket_rendered_files: "{{ picket_templates | map('regex_replace', '[.]j2$', '') | list }}"
picket_copied_files: "{{ picket_source_files | reject('in', picket_templates) | list }}"
picket_wanted_files: "{{ (picket_copied_files + picket_rendered_files) | sort }}"
picket_wanted_manifests: "{{ picket_source_manifests | map('regex_replace', '[.]j2$', '') | list }}"
picket_vaulted_files: "{{ picket_vaulted.stdout_lines | default([]) | map('regex_replace', '^[.]/', '') | select('in', picket_source_manifests) | list }}"
# The manifests whose content must not appear in the output, or in a file of the controller.
picket_protected_files: "{{ picket_templates | union(picket_vaulted_files) }}"
picket_open_manifests: "{{ picket_source_manifests | reject('in', picket_protected_files) | list }}"
picket_new_files: "{{ picket_wanted_files | reject('in', picket_recorded_files) | list }}"
picket_extra_files: "{{ picket_present_files | reject('in', picket_wanted_files) | list }}"
picket_stale_files: "{{ picket_extra_files if picket_manifests_exclusive | bool else picket_extra_files | select('in', picket_recorded_files) | list }}"
picket_unmanaged_files: "{{ picket_extra_files | reject('in', picket_stale_files) | list }}"

picket_prunes: "{{ picket_prune | bool and picket_asked_host in picket_door_list }}"
picket_prune_result: "{{ picket_pruned.stdout | from_json }}"

# The host that reports on the fleet after a run: a door, if the run has one.
picket_asked_host: "{{ (ansible_play_batch | select('in', picket_door_list) | list + ansible_play_batch) | first }}"
picket_batch_nodes: "{{ ansible_play_batch | map('extract', hostvars, 'picket_resolved_node') | list }}"

picket_status_command: [picket, status, '--output=jsonpath={range .problems[*]}{@}{"\n"}{end}']
picket_retries: "{{ picket_patience | default(picket_default_patience | default(60)) }}"
# The problems in picket_status that count. By default a file that is no longer in effect does not count: it harms no pod and no
# upgrade. If picket_judged_nodes is not empty, the problems of other hosts do not count either; those of DaemonSets always do.
# Problems of Jobs never count: they remain until the Job is deleted, and a host or daemon that a Job has broken has its own problem.
picket_open_problems: >-
  {%- set counted = [] -%}
  {%- set judged = picket_judged_nodes | default([]) -%}
  {%- for problem in (picket_status.stdout | default('')).splitlines() | map('from_json')
        if 'job' not in problem and problem.reason not in picket_tolerated_reasons | default(['ManifestsOutdated']) -%}
  {%-   if not judged or 'daemonSet' in problem or 'hosts' not in problem or problem.hosts | select('in', judged) | list -%}
  {%-     set _ = counted.append(problem) -%}
  {%-   endif -%}
  {%- endfor -%}
  {{ counted }}
picket_is_healthy: >-
  {{ picket_status.rc | default(1) == 0 or (picket_status.stdout | default('') | length > 0 and picket_open_problems | length == 0) }}
# Whether more waiting would change nothing. The first attempts give a corrected manifest the time to end a problem.
picket_is_decided: >-
  {%- set reasons = picket_open_problems | map(attribute='reason') | list -%}
  {%- set attempts = picket_status.attempts | default(0) -%}
  {%- set has_failed = 'RolledBack' in reasons or picket_open_problems | selectattr('final', 'defined') | list | length > 0 -%}
  {{ picket_is_healthy | bool or picket_status is skipped or 'ManifestsOutdated' in reasons and attempts > 3
     or has_failed and (attempts > 10 or picket_soak | default(0) | int > 0) }}
picket_soak_seconds: "{{ ([0] + picket_open_problems | map(attribute='soakSeconds', default=0) | list) | max }}"
picket_round_seconds: "{{ [32, picket_soak | int // 40] | max }}"

picket_reboot_command: "{{ picket_reboot_arguments + picket_reboot_checks | reject('regex', '^--[a-z]+=$') | list }}"
picket_reboot_checks: # empty flags are left out, because earlier releases lack them
  - --settle={{ picket_reboot_settle }}
  - --before={{ picket_reboot_before }}
  - --after={{ picket_reboot_after }}
  - --window={{ picket_reboot_window }}
picket_timer_options: >-
  {{ (['--parallel=' ~ picket_reboot_parallel, '--timeout=' ~ picket_reboot_timeout] + picket_reboot_checks)
  | reject('regex', '^--([a-z]+=$|window=)') | map('to_json', ensure_ascii=false) | join(' ') }}
picket_has_timer: "{{ picket_reboot_timer | bool and picket_door_list[:1] == [inventory_hostname] }}"
picket_reboot_arguments:
  - picket
  - reboot
  - --yes
  - --if-required={{ picket_reboot_if_required | bool }}
  - --parallel={{ picket_reboot_parallel }}
  - --timeout={{ picket_reboot_timeout }}
picket_reboot_nodes: "{{ ansible_play_hosts | map('extract', hostvars, 'picket_resolved_node') | list }}"
# The door on which the playbook runs picket reboot: by default one that does not reboot, if there is any.
picket_reboot_door: "{{ picket_reboot_via or (picket_door_list | reject('in', ansible_play_hosts) | list + picket_door_list[-1:]) | first }}"
picket_reboot_door_node: "{{ hostvars[picket_reboot_door].picket_resolved_node if picket_reboot_door in ansible_play_hosts else '' }}"
picket_reboot_first_nodes: "{{ picket_reboot_nodes | reject('eq', picket_reboot_door_node) | list }}"
# Before ansible-core 2.19, the template lookup turns JSON into data. Later versions deprecate the option that prevents it.
picket_render_as_text: "{{ {'convert_data': false} if ansible_version.full is version('2.19', '<') else {} }}"
