"""picketd.picket.host_info."""

DOCUMENTATION = r"""
module: host_info
short_description: Read what a host has of picket
description:
  - Reads the state of picket's files in one step, so that the role can skip the tasks that would change nothing.
  - The fields of the result that are not listed here are only for the role.
author: The picket authors
options:
  nodes:
    type: bool
    default: false
    description: Whether to ask the host's agent for the hosts of its fleet.
  protection:
    type: bool
    default: false
    description: Only for the role.
  salt:
    type: str
    default: ""
    description: Only for the role.
attributes:
  check_mode: {support: full, description: The module changes nothing.}
  diff_mode: {support: N/A, description: The module changes nothing.}
"""

EXAMPLES = r"""
- name: Examine the host
  picketd.picket.host_info:
  register: host
"""

RETURN = r"""
installed: {description: Whether the host has picketd., returned: success, type: bool}
pki:
  description: The files of C(/etc/picket/pki) with their SHA-256 digests. The digest is empty unless the mode is 0600.
  returned: success
  type: dict
pki_is_private: {description: Whether that directory has the mode 0700., returned: success, type: bool}
has_manifests: {description: Whether Ansible has copied manifests to the host., returned: success, type: bool}
has_timer: {description: Whether Ansible has configured the reboot timer., returned: success, type: bool}
has_firewall: {description: Whether firewalld or ufw is installed., returned: success, type: bool}
packages: {description: The names of picket's package files in C(/var/cache)., returned: success, type: list, elements: str}
installed_debs: {description: The deb files among them whose version is installed., returned: success, type: list, elements: str}
installed_packages: {description: The deb and rpm files among them whose version is installed., returned: success, type: list, elements: str}
version: {description: The version of the installed package. It is empty if there is none., returned: success, type: str}
certificate: {description: The host's certificate in PEM form. It is empty if there is none., returned: success, type: str}
nodes: {description: For each host of the fleet whether it is a door., returned: if I(nodes=true) and picketd answers, type: dict}
"""

import json
import os
import stat
from pathlib import Path
from typing import Dict, List

from ansible.module_utils.basic import AnsibleModule

from ..module_utils import configuration, directory, keys, system
from ..module_utils.picket import STANDARD_LABELS, Json, PicketError, find_program, run_module

TIMER_SETTINGS = Path("/etc/picket/reboot.env")
UFW_SETTINGS = Path("/etc/ufw/ufw.conf")
CACHE = Path("/var/cache")
# The files that the role may have copied, apart from packages, keys and manifests.
COPIED_FILES = [
    "etc/apt/sources.list.d/picket.list",
    "etc/picket/picketd.yaml",
    "etc/picket/reboot.env",
    "etc/picket/verifiers/*",
    "etc/pki/rpm-gpg/picket.asc",
    "etc/systemd/system/picket*",
    "etc/systemd/system/picket*/*",
    "etc/yum.repos.d/picket.repo",
    "usr/local/bin/picket*",
    "usr/share/keyrings/picket.asc",
]
NODE_LINES = r"""{range .items[*]}{.metadata.name};{.metadata.annotations.picket\.io/door};{.metadata.labels}{"\n"}{end}"""


def read_packages() -> Json:
    packages = sorted([*CACHE.glob("picket_[0-9]*.deb"), *CACHE.glob("picket-[0-9]*.rpm")])
    manager = system.package_manager()
    version = system.installed_version(manager)
    installed = [path.name for path in packages if version and system.offered_version(path) == version]
    return {
        "installed": find_program("picketd") is not None,
        "package_manager": manager,
        "version": version,
        "packages": [path.name for path in packages],
        "installed_packages": installed,
        "installed_debs": [name for name in installed if name.endswith(".deb")],
        "is_rhel": system.is_rhel(),
        "missing_kernel_package": system.missing_kernel_package(),
    }


def read_keys() -> Json:
    pki = keys.HOST_DIRECTORY
    files = [path for path in pki.iterdir() if not path.name.startswith(".")] if pki.exists() else []
    return {
        "pki": {path.name: directory.private_digest(path) for path in files},
        "pki_is_private": pki.exists() and stat.S_IMODE(pki.stat().st_mode) == 0o700,
        "fingerprints": keys.fingerprints(pki),
        "gossip_keys": keys.describe_gossip_keys(pki),
        "has_private_key": keys.read_text(pki / keys.PRIVATE_KEY).count("PRIVATE KEY-----") == 2,
        "authorities": keys.read_certificates(pki / keys.AUTHORITIES),
        "certificate": "".join(keys.read_certificates(pki / keys.CERTIFICATE)[:1]),
    }


def read_services() -> Json:
    units = system.units(["picketd.service", "picket-reboot.timer", "firewalld.service"])
    ufw_is_enabled = find_program("ufw") is not None and "\nENABLED=yes" in "\n" + keys.read_text(UFW_SETTINGS)
    return {
        "units": units,
        "has_timer": "Managed by Ansible" in keys.read_text(TIMER_SETTINGS),
        "has_firewall": any(map(find_program, ("firewall-cmd", "ufw"))),
        "has_active_firewall": ufw_is_enabled or Path("/run/firewalld").exists() or units["firewalld.service"]["active"],
    }


def read_files(packages: List[str], salt: str) -> Json:
    copied = [path for pattern in COPIED_FILES for path in Path("/").glob(pattern)]
    text = configuration.FILE.read_text("utf-8", "replace") if configuration.FILE.exists() else ""
    return {
        "files": system.file_states(copied + [CACHE / name for name in packages]),
        "configured_fleet": configuration.fleet_name(text),
        "restart_digest": configuration.restart_digest(text),
        "has_manifests": bool(directory.read_record(directory.COPIED)),
        "manifests_digest": directory.read_state().digest(salt),
    }


def read_protection() -> Dict[str, str]:
    """Returns the fleet's defaults protect and on-anomaly. They are empty if they are not set, or if picketd does not answer."""
    fields = "--output=jsonpath={.data.protect}/{.data.on-anomaly}"
    answer = system.run("picket", "get", "configmap", "picket-defaults", "--namespace=kube-system", "--ignore-not-found", fields)
    protect, _, on_anomaly = answer.lower().partition("/")
    return {"protect": protect.strip(), "on_anomaly": on_anomaly.strip()}


def own_labels(text: str) -> str:
    """Leaves out the labels that every host has, because a fleet can have thousands of hosts."""
    return ",".join(f"{key}={value}" for key, value in json.loads(text or "{}").items() if key not in STANDARD_LABELS)


def read_nodes() -> Json:
    """Returns no hosts for the first release, whose Nodes do not tell doors apart."""
    rows = [line.split(";") for line in system.run("picket", "get", "nodes", "--output=jsonpath=" + NODE_LINES).splitlines()]
    rows = [row for row in rows if len(row) == 3 and row[1]]
    return {
        "nodes": {name: is_door == "true" for name, is_door, _ in rows},
        "node_labels": {name: own_labels(labels) for name, _, labels in rows},
    }


def examine(options: Json, _check_mode: bool) -> Json:
    try:
        result = {**read_packages(), **read_keys(), **read_services()}
        result.update(read_files(result["packages"], options["salt"]))
    except PermissionError as error:
        raise PicketError(f"The user with ID {os.geteuid()} cannot read {error.filename}. Become root, and set no other become_user") from None
    is_running_member = bool(result["certificate"]) and result["units"]["picketd.service"]["active"]
    if is_running_member and options["nodes"]:
        result.update(read_nodes())
    if is_running_member and options["protection"] and keys.is_door(result["certificate"]):
        result["protection"] = read_protection()
    return result


def main() -> None:
    spec: Json = {name: {"type": "bool", "default": False} for name in ("nodes", "protection")}
    spec.update(salt={"default": "", "no_log": True})
    run_module(AnsibleModule(spec, supports_check_mode=True), examine)


if __name__ == "__main__":
    main()
