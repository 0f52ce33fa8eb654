argument_specs:
  main:
    short_description: Install picket, and make the host a member of the fleet
    description:
      - All hosts of the fleet are in the inventory's group C(picket).
    options:
      picket_pki_dir:
        type: path
        description:
          - Directory on the controller for the fleet's authority and keys. It is made on the first run. Keep a copy in a safe place.
          - Required unless C(picket_join_token) is set.
      picket_package:
        type: str
        default: picket
        description: Name of the package in a repository of the host, or path of a deb or rpm file on the controller. The file's name may contain C(*).
      picket_repository:
        type: str
        description: URL at which the directory C(dist) of C(make packages) is served. The role adds its apt or dnf repository to the host.
      picket_repository_key:
        type: path
        description: File on the controller with the public key of C(picket_repository), in ASCII armor. Required unless the URL is https or file.
      picket_package_state:
        type: str
        choices: [present, latest]
        default: present
        description: Whether a newer package of the repository is installed.
      picket_programs:
        type: path
        description:
          - Directory on the controller with an unpacked release, or a checkout after C(make build). If it is set, no package is installed.
      picket_command:
        type: str
        description: The program C(picket) on the controller. The default is that of C(picket_programs), or the one in C($PATH).
      picket_fleet:
        type: str
        default: picket
        description: Name of the fleet.
      picket_node:
        type: str
        description: Name of the host in the fleet. The default is its name in the inventory.
      picket_address:
        type: str
        description: Address or DNS name under which the other hosts reach this one. The default is C(ansible_host).
      picket_doors:
        type: list
        elements: str
        description:
          - The hosts through which users change the fleet, by their names in the inventory. They have all Secrets. All hosts join them.
          - The default is the group C(picket_doors), or else the hosts that are doors already. If these are fewer than three, the playbook C(site)
            makes the next hosts of the group C(picket) doors.
      picket_certificate_days:
        type: int
        default: 365
        description: How long a new certificate is valid.
      picket_renew_days:
        type: int
        default: 30
        description: A certificate that is valid for less is renewed.
      picket_join_token:
        type: str
        no_log: true
        description: Token with which the host joins a running fleet, in place of a certificate from C(picket_pki_dir). It is used only once.
      picket_firewall_ports:
        type: list
        elements: str
        default: [9745/tcp, 9745/udp, 9746/tcp]
        description: Ports to open if firewalld or ufw is active. With an empty list, the role does not change the firewall.
      picket_firewall_zone:
        type: str
        description: Zone of firewalld for these ports. The default is that of the interface with C(picket_address), or else the default zone.
      picket_labels:
        type: dict
        description: Labels of the host, for the nodeSelector of DaemonSets.
      picket_group_labels:
        type: dict
        description: Labels of the hosts in a group, by the group's name.
      picket_config:
        type: dict
        description: Keys of C(picketd.yaml), as in the file. They win over what the role sets.
      picket_manifests:
        type: path
        description:
          - Directory on the controller with manifests. They are checked, copied to the doors, and reach all hosts.
          - A file that the role has copied is removed from the doors when it is gone from this directory.
      picket_manifests_exclusive:
        type: bool
        default: false
        description: Whether to remove all files of the doors that are not in C(picket_manifests), also those that the role has no record of.
      picket_prune:
        type: bool
        default: false
        description: Whether to delete the objects that are in no file any more, with C(picket prune).
      picket_allow_empty:
        type: bool
        default: false
        description: Whether to remove files and prune although C(picket_manifests) has no manifests.
      picket_wait:
        type: bool
        default: true
        description: Whether to wait for the rollouts, and fail unless the fleet is healthy afterwards.
      picket_settle_seconds:
        type: int
        default: 5
        description: Time after which a healthy fleet is checked a second time, to find pods that crash soon after their start.
