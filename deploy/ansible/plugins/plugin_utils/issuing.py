"""Issues the certificate of a host with `picket pki host`, and finds the files that the host lacks."""

from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Dict, NamedTuple

from ..module_utils import directory, keys
from ..module_utils.picket import Json, PicketError
from . import certificate
from .certificate import Certificate
from .controller import run_on_controller
from .key_directory import KeyDirectory

OPTIONS = {
    "command": {"type": "path"},
    "directory": {"type": "str"},
    "node": {"type": "str"},
    "address": {"type": "str"},
    "door": {"type": "bool"},
    "days": {"type": "int"},
    "renew_days": {"type": "int"},
    "force": {"type": "bool"},
}
HOW_TO_GET_KEYS = "has not run picket init or picket join. Do that, or set picket_join_token, or picket_pki_dir for offline certificates"


class Outcome(NamedTuple):
    is_issued: bool  # the controller's files have changed, or would change
    files: Dict[str, str]  # the paths of the files to copy, by their names on the host and in their order


def fits(own: Certificate, wanted: Json, signer: object) -> bool:
    addresses = {certificate.normalized(address) for address in wanted["address"].split(",")}
    is_same_host = own.node == wanted["node"] and own.is_door == wanted["door"] and addresses.issubset(own.names)
    is_due = own.expires - datetime.now(timezone.utc) < timedelta(days=wanted["renew_days"])
    return is_same_host and own.signer == signer and not is_due


def run_pki_host(wanted: Json, out: Path, force: bool, dry_run: bool) -> bool:
    """Reports whether a file in out has changed."""
    flags = {
        "address": wanted["address"],
        "door": wanted["door"],
        "validity": f"{wanted['days'] * 24}h",
        "renew-before": f"{wanted['renew_days'] * 24}h",
        "force": force,
        "dry-run": dry_run,
        "dir": wanted["directory"],
        "out": out,
        "output": "json",
    }
    argv = [wanted["command"], "pki", "host", wanted["node"], *(f"--{name}={value}" for name, value in flags.items())]
    return bool(run_on_controller(argv).json()["changed"])


def issue(wanted: Json, host: Json, dry_run: bool) -> Outcome:
    """A host keeps a newer certificate from another copy of the directory, if it fits. The fleet would reject an older one."""
    if not wanted["directory"] and host["certificate"]:
        raise PicketError("This host has offline certificates. Set picket_pki_dir to the directory of its CA, or add --tags picket_manifests")
    if not wanted["directory"]:
        raise PicketError(f"This host {HOW_TO_GET_KEYS}")
    ours = KeyDirectory(wanted["directory"])
    if dry_run and not ours.exists():
        return Outcome(True, {})
    own = certificate.parse(host["certificate"])
    is_newer = own is not None and ours.newest_certificate(wanted["node"], own) is own
    is_intact = host["has_private_key"] and all(host["pki"].get(name) for name in (keys.PRIVATE_KEY, keys.CERTIFICATE))
    can_stay = is_newer and is_intact and not wanted["force"]

    if own and can_stay and fits(own, wanted, ours.signer) and not ours.has_issued(own):
        is_issued = False
        outdated = [name for name, value in ours.current.items() if host["fingerprints"][name] != value or not host["pki"].get(name)]
        files = {name: ours.path / name for name in outdated}
    else:
        may_be_superseded = is_newer or own is None  # a reinstalled host may have had a newer certificate
        out = ours.host_directory(wanted["node"])
        is_issued = run_pki_host(wanted, out, wanted["force"] or may_be_superseded, dry_run)
        if is_issued and dry_run:
            return Outcome(True, {})
        files = {name: out / name for name in (keys.AUTHORITIES, keys.GOSSIP_KEYS, keys.PRIVATE_KEY, keys.CERTIFICATE)}  # host.crt needs the others

    if wanted["door"] and (ours.path / keys.RENEWAL_KEY).is_file():  # of picket pki renewer
        files[keys.RENEWAL_KEY] = ours.path / keys.RENEWAL_KEY
    return Outcome(is_issued, {name: str(path) for name, path in files.items() if host["pki"].get(name) != directory.digest(path.read_bytes())})
