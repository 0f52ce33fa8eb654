"""Compares the controller's keys and the fleet's name with those of hosts, and explains a difference."""

from typing import List

from ..module_utils.picket import PicketError, shortlist
from .inventory import Host
from .key_directory import KeyDirectory

SHARING = "Get the current directory from the controller that has last changed the fleet's keys"
LAST_RESORT = "If all copies are lost, see the section on teams in the manual's page on Ansible"


def fleet_of(host: Host) -> str:
    own = host.own_certificate
    return str(host.info and host.info["configured_fleet"]) or (own.fleet if own else "")


def check_name(members: List[Host], fleet: str) -> None:
    others = [host for host in members if fleet_of(host) not in ("", fleet)]
    if others:
        name = fleet_of(others[0])
        hosts = shortlist([host.name for host in others])
        raise PicketError(f"picket_fleet is {fleet}, but the fleet of {hosts} is {name}. Check the inventory, or set picket_fleet: {name}")


def check_keys(members: List[Host], keys: KeyDirectory) -> None:
    """Is for a run that may write keys."""
    vaulted = keys.vaulted_files()
    if vaulted:
        raise PicketError(
            f"picket_pki_dir ({keys.path}) has files that are encrypted with Ansible Vault, which picket cannot use: {shortlist(vaulted)}. "
            "Copy the directory to a private place, run ansible-vault decrypt on these files, and set picket_pki_dir to that copy"
        )
    if members and not keys.exists():
        hosts = shortlist([host.name for host in members])
        raise PicketError(
            f"picket_pki_dir ({keys.path}) has no CA, but these hosts belong to a fleet: {hosts}. Correct the path, or get the directory from "
            f"the controller that manages the fleet. A run with --tags picket_manifests needs no keys. {LAST_RESORT}"
        )
    check_same_fleet(members, keys)

    ahead = [host for host in members if keys.unknown_subjects(host.info or {})]
    if ahead:
        hosts = shortlist([host.name for host in ahead])
        subjects = " and ".join(keys.unknown_subjects(ahead[0].info or {}))
        raise PicketError(
            f"picket_pki_dir ({keys.path}) is stale: the {subjects} of {hosts} have changed since it was copied. {SHARING}. {LAST_RESORT}"
        )


def is_foreign(host: Host, keys: KeyDirectory) -> bool:
    """Reports whether a host shares neither its gossip keys nor a CA with the directory."""
    own = host.own_certificate
    is_signed = own is not None and own.signer in (keys.signer, keys.next_signer)
    return len(keys.unknown_subjects(host.info or {})) > 1 and not is_signed


def check_same_fleet(members: List[Host], keys: KeyDirectory) -> None:
    """Accepts a directory that is missing, vaulted or stale."""
    foreign = [host for host in members if is_foreign(host, keys)] if keys.exists() and not keys.vaulted_files() else []
    if not foreign:
        return
    hosts = shortlist([host.name for host in foreign])
    subjects = " and ".join(keys.unknown_subjects(foreign[0].info or {}))
    if len(foreign) < len(members):
        raise PicketError(
            f"The {subjects} of {hosts} are not those in picket_pki_dir ({keys.path}), which the other hosts use. Remove these hosts from the "
            "inventory, or move them into this fleet with --limit and -e picket_overwrite_keys=true"
        )
    raise PicketError(
        f"picket_pki_dir ({keys.path}) is stale, or belongs to another fleet: it has other {subjects} than {hosts}. Check the path. "
        f"{SHARING}. {LAST_RESORT}"
    )


def check_same_settings(hosts: List[Host]) -> None:
    """Only one directory and one name are compared with the fleet's, so all examined hosts must have them."""
    for variable in ("picket_pki_dir", "picket_fleet"):
        values = {(host.info or {})["settings"][variable]: host.name for host in hosts}
        if len(values) > 1:
            first, second = list(values.values())[:2]
            raise PicketError(f"{variable} differs between {first} and {second}. Set it for the whole group picket")
