argument_specs:
  main:
    short_description: Install picket and add the host to the fleet
    description:
      - All hosts of the fleet must be in the inventory group C(picket).
      - On the command line, write a mapping in JSON, as in C(-e '{"picket_labels":{"rack":"r7"} }'). Write a list with commas, as in C(-e
        picket_doors=host-01,host-02,host-03).
      - With C(--diff), a run shows the changes of each object. It shows C(***) for every value of a Secret, of a vaulted file or of a
        template. See also C(picket_diff_templates).
    options:
      picket_pki_dir:
        type: path
        description:
          - Directory on the controller for the fleet's CA and keys. The first run creates it. Keep a copy in a safe place.
          - A playbook that writes keys refuses a missing or stale directory. Every playbook refuses the directory of another fleet.
          - C(upgrade), C(reboot), C(remove_host), C(uninstall) and a run with C(--tags picket_manifests) do not need it.
          - Not needed for hosts that have run C(picket init) or C(picket join), or that have C(picket_join_token).
      picket_overwrite_keys:
        type: bool
        default: false
        description:
          - Whether to continue although the hosts have other keys than C(picket_pki_dir), or another name than C(picket_fleet).
          - C(site) then moves the hosts of the run into the fleet of that directory. They archive their state, and kubeconfigs of their old fleet
            stop working there. Set it only on the command line.
      picket_package:
        type: str
        default: picket
        description:
          - Name of the package in a repository of the host, or path of a deb or rpm file on the controller.
          - By default, the role installs the package C(picket) from a repository that is already configured on the host.
          - A C(*) in the file's name, as in C(picket_1.4.0-*_amd64.deb), must match exactly one file. The hosts keep only this version in
            C(/var/cache).
      picket_repository:
        type: str
        description:
          - URL of the C(dist) directory that C(make packages) writes. The role adds it to the host as an apt or dnf repository.
          - If the URL has a user or a password, only root can read that file.
      picket_repository_key:
        type: path
        description: File on the controller with the public key of C(picket_repository), in ASCII armor. Required unless the URL is https or file.
      picket_package_state:
        type: str
        choices: [present, latest]
        default: present
        description: With C(latest), the role upgrades the package if the repository has a newer version.
      picket_programs:
        type: path
        description:
          - Directory on the controller with an unpacked release, such as C(picket-1.4.0), or a checkout after C(make build).
          - If it is set, the role installs the programs and units from there, and no package.
      picket_command:
        type: str
        description: Path of the C(picket) command on the controller. By default, the role looks in C(picket_programs) if that is set, or else in C($PATH).
      picket_fleet:
        type: str
        default: picket
        description: Name of the fleet.
      picket_node:
        type: str
        description: Name of the host in the fleet. The default is its name in the inventory. A host keeps a name that differs from that only in the domain.
      picket_address:
        type: str
        description: Address or DNS name at which the other hosts reach this host. The default is C(ansible_host).
      picket_doors:
        type: list
        elements: str
        description:
          - Inventory names of the doors, the hosts that accept writes and hold all Secrets. All hosts join the fleet through them.
          - The default is the group C(picket_doors), or else the current doors. If there are fewer than three doors, the playbook C(site)
            makes the next hosts of the group C(picket) doors.
      picket_certificate_days:
        type: int
        default: 365
        description: Number of days for which a new certificate is valid.
      picket_renew_days:
        type: int
        default: 30
        description: The role renews a certificate that expires within this number of days.
      picket_join_token:
        type: str
        no_log: true
        description:
          - Join token for a running fleet, instead of a certificate from C(picket_pki_dir). Each host uses it only once.
          - The role passes the token to C(picket join) on standard input, and does not log or store it.
          - A host that has joined does not use the token again, so the token may expire.
      picket_firewall_ports:
        type: list
        elements: str
        default: [9745/tcp, 9745/udp, 9746/tcp]
        description:
          - Ports to open if firewalld or ufw is active. With an empty list, the role does not change the firewall.
          - The role opens the ports for all source addresses. The change is permanent, and needs no reload.
          - The role never closes a port. It skips a port that already appears in a ufw rule or a firewalld rich rule.
          - To let Prometheus scrape the hosts, add C(9747/tcp) to the default list.
      picket_firewall_zone:
        type: str
        description: The firewalld zone in which to open the ports. The default is the zone of the interface with C(picket_address), or else the default zone.
      picket_labels:
        type: dict
        description: Labels of the host, for the nodeSelector of DaemonSets.
      picket_group_labels:
        type: dict
        description:
          - Mapping from the name of an inventory group to the labels of the hosts in that group.
          - A host gets the labels of all its groups, and its own C(picket_labels). Its own values win.
      picket_taints:
        type: list
        elements: str
        description: Taints of the host, such as C(dedicated=db:NoSchedule).
      picket_group_taints:
        type: dict
        description:
          - Mapping from the name of an inventory group to the list of taints of the hosts in that group.
          - A host gets the taints of all its groups, and its own C(picket_taints). Its own values win.
      picket_config:
        type: dict
        description: Settings for C(picketd.yaml), in the structure of that file. They override the settings of the role.
      picket_oidc_issuers:
        type: raw
        description: The list C(oidc.issuers) for the doors, which then accept ID tokens of these issuers.
      picket_prometheus_url:
        type: str
        description:
          - The address at which the doors run the queries of wave checks, such as C(http://prometheus.lan:9090).
          - A change does not restart picketd.
          - A wave check can, for example, prove that a log shipper delivers.
      picket_image_verifiers:
        type: path
        description:
          - Directory on the controller with programs that must accept every new image.
          - The role makes C(/etc/picket/verifiers) on each host a copy of it.
          - The role turns the verifiers on, but does not install cosign or its key.
      picket_manifests:
        type: path
        description:
          - Directory on the controller with manifests. The role checks them and copies them to the doors, which apply them to the fleet.
          - Files may be encrypted with Ansible Vault. A file such as C(db.yaml.j2) is a template for C(db.yaml).
          - When you remove a file from this directory, the role removes its copy from the doors.
          - Without it, each run warns that it deploys nothing, unless the inventory sets it to an empty string.
      picket_compose_projects:
        type: list
        elements: path
        default: []
        description:
          - Directories of compose projects on the controller. The role converts each to a manifest file for the doors.
          - Their files, such as C(.env), may be encrypted with Ansible Vault.
      picket_manifests_exclusive:
        type: bool
        default: false
        description: Whether to remove all manifest files on the doors that are not in C(picket_manifests), including files that the role has no record of.
      picket_diff_templates:
        type: bool
        default: false
        description:
          - Whether to print the warnings of templates, and with C(--diff) the values of their ConfigMaps and DaemonSets.
          - The diff then shows vaulted variables too, even passwords. So set it only on the command line, for a run whose output nobody
            else reads.
          - The values of Secrets and of vaulted files stay hidden.
          - In a DaemonSet, the diff still hides environment values, headers, the annotations of other tools, and arguments that are more
            than a short word.
      picket_prune:
        type: bool
        default: false
        description:
          - Whether to delete the objects that are no longer in any manifest file, with C(picket prune).
          - The role prunes only if the run includes a door. If any door is down, nothing is deleted and the run fails.
          - With C(--limit), an object is kept while another door still has its file.
      picket_allow_empty:
        type: bool
        default: false
        description:
          - Whether to remove files and prune even if C(picket_manifests) has no manifests.
          - By default, such a run fails and removes nothing, because a checkout may have failed.
      picket_protect:
        type: raw
        default: ""
        description:
          - Whether the fleet is protected, as with C(picket protect). C(false) turns the protection off. If it is empty, the role does not
            change the protection.
          - Protection begins before the manifests of the run are copied, and ends only after they are copied. To deploy without a canary,
            turn it off in an earlier run.
      picket_protect_strict:
        type: raw
        default: ""
        description: Whether an anomaly holds an update, as with C(picket protect --strict). If it is empty, the role does not change that.
      picket_wait:
        type: bool
        default: true
        description: Whether to wait for the rollouts, and fail unless the fleet is healthy afterwards.
      picket_patience:
        type: int
        description:
          - A wait fails if no further pod is updated for twice this number of seconds. Soak times are added.
          - The default is 150 for the rollouts of C(site), and 60 elsewhere.
      picket_settle_seconds:
        type: int
        default: 5
        description: Seconds to wait before a second health check, which detects pods that crash soon after they start.
      picket_reboot_if_required:
        type: bool
        default: false
        description: Whether the playbook C(reboot) skips the hosts on which no installed update requires a reboot.
      picket_reboot_parallel:
        type: int
        default: 1
        description: Number of hosts that the playbook C(reboot) reboots at a time. It never reboots two doors at a time.
      picket_reboot_timeout:
        type: str
        default: 30m
        description: How long the playbook C(reboot) waits for each host and its daemons.
      picket_reboot_settle:
        type: str
        default: ""
        description: How long each host must stay healthy after its reboot, such as C(5m). By default, it is one minute.
      picket_reboot_before:
        type: str
        default: ""
        description: A shell command that must succeed on each host before it reboots.
      picket_reboot_after:
        type: str
        default: ""
        description: A shell command that must succeed on each host after its reboot, before the next host reboots.
      picket_reboot_window:
        type: str
        default: ""
        description: When hosts may begin to reboot, such as C(Sat 22:00-04:00 UTC). The playbook C(reboot) then starts the Job, and does not wait for it.
      picket_reboot_timer:
        type: bool
        default: false
        description: Whether the first door regularly reboots the hosts that require it, within C(picket_reboot_window) and with the other reboot variables.
      picket_reboot_via:
        type: str
        default: ""
        description: The door on which the playbook C(reboot) runs C(picket reboot). By default, it is the first door outside the play, or else the last door.
      picket_serial:
        type: raw
        description: Number or percentage of hosts that the playbook C(upgrade) upgrades at a time. The default is 1.
      picket_finish:
        type: raw
        description: Whether the playbook C(rotate_authority) also removes the old CA.
      picket_remove:
        type: raw
        description: The host that the playbook C(remove_host) removes, by its name in the inventory.
      picket_uninstall:
        type: raw
        description: Must be true to confirm the playbook C(uninstall).
      picket_user:
        type: raw
        description: The user for whom the playbook C(kubeconfig) creates a file.
      picket_user_role:
        type: raw
        description: The role of that user. The default is C(admin).
      picket_kubeconfig:
        type: raw
        description: The file on the controller that the playbook C(kubeconfig) writes. The default is C(USER.kubeconfig).
      picket_init_dir:
        type: raw
        description: The directory of the CA on the host that ran C(picket init), for the playbook C(kubeconfig). The default is C(~/picket-fleet).
