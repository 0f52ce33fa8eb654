"""picket_pki_dir, which has the fleet's CA and keys on the controller. Each member of a team may have a copy of another age."""

from functools import cached_property
from pathlib import Path
from typing import Dict, Iterable, List, Optional, Set

from ansible.parsing.vault import is_encrypted

from ..module_utils import keys
from ..module_utils.picket import Json
from . import certificate
from .certificate import Certificate

# The fingerprints of the CAs and gossip keys that hosts had when they agreed with this directory, one per line. It has no secret.
SEEN = "ansible.seen"
SUBJECTS = {keys.AUTHORITIES: "CAs", keys.GOSSIP_KEYS: "gossip keys"}


class KeyDirectory:
    def __init__(self, path: str) -> None:
        self.path = Path(path)

    def exists(self) -> bool:
        return (self.path / keys.AUTHORITIES).exists()

    def vaulted_files(self) -> List[str]:
        return [name for name in ("ca.key", keys.AUTHORITIES, keys.GOSSIP_KEYS) if is_encrypted(keys.read_text(self.path / name))]

    def host_directory(self, node: str) -> Path:
        return self.path / "hosts" / node

    def certificate_of(self, node: str) -> Optional[Certificate]:
        return certificate.read(self.host_directory(node) / keys.CERTIFICATE)

    @cached_property
    def current(self) -> Dict[str, str]:
        return keys.fingerprints(self.path)

    @cached_property
    def seen(self) -> Set[str]:
        return set(keys.read_text(self.path / SEEN).split())

    @cached_property
    def earlier(self) -> Set[str]:
        """The fingerprints that this directory is known to have had."""
        copies = (keys.fingerprints(path) for path in self.path.glob("hosts/*"))
        return self.seen.union(*(copy.values() for copy in copies))

    @cached_property
    def signer(self) -> Optional[bytes]:
        return certificate.signer_of(self.path)

    @cached_property
    def next_signer(self) -> Optional[bytes]:
        """The CA that a rotation has created, as long as it does not sign."""
        signer = certificate.signer_of(self.path / "next")
        return None if signer == self.signer else signer

    def unknown_subjects(self, host: Json) -> List[str]:
        """Returns what a host has that this directory has never had. A host may be behind the directory, but not ahead of it."""
        differing = {name: value for name, value in host["fingerprints"].items() if value and value != self.current[name]}
        if keys.AUTHORITIES in differing and self.succeeds(host["authorities"]):
            del differing[keys.AUTHORITIES]
        if keys.GOSSIP_KEYS in differing and self.is_next_step(host["gossip_keys"]):
            del differing[keys.GOSSIP_KEYS]
        unknown = [SUBJECTS[name] for name, value in sorted(differing.items()) if value not in self.earlier]
        own = certificate.parse(host["certificate"])
        if own and own.signer == self.next_signer:
            unknown.append("certificates")
        return unknown

    def succeeds(self, authorities: List[str]) -> bool:
        """Reports whether the directory has only added newer CAs to these, or removed older ones, as a rotation does."""
        ours = set(keys.read_certificates(self.path / keys.AUTHORITIES))
        theirs = set(authorities)
        shared = [certificate.created(pem) for pem in ours & theirs]
        if not shared:
            return False
        has_added_newer = all(certificate.created(pem) > min(shared) for pem in ours - theirs)
        has_removed_older = all(certificate.created(pem) < min(shared) for pem in theirs - ours)
        return has_added_newer and has_removed_older

    def is_next_step(self, theirs: List[Dict[str, str]]) -> bool:
        """Reports whether one step of a rotation leads from these gossip keys to ours. Releases up to 1.2.0 kept no record of their steps."""
        ours = keys.describe_gossip_keys(self.path)
        if self.seen or not ours or not theirs:
            return False
        has_added = ours[:-1] == theirs and ours[-1]["date"] >= theirs[0]["date"]
        has_switched = ours == theirs[-1:] + theirs[:-1] and ours[0]["date"] >= theirs[0]["date"]
        has_dropped = ours == theirs[:1] and all(key["date"] < ours[0]["date"] for key in theirs[1:])
        return has_added or has_switched or has_dropped

    def remember(self, hosts: Iterable[Json]) -> None:
        """Records the keys of hosts that agree with the directory, so that they are recognized after its next change."""
        new = {value for host in hosts for value in host["fingerprints"].values() if value} - self.seen
        if not new:
            return
        try:
            with (self.path / SEEN).open("a") as file:
                file.write("".join(value + "\n" for value in sorted(new)))
        except OSError:
            if not new.issubset(self.current.values()):  # a read-only copy is enough for a run that changes no key
                raise

    def has_issued(self, own: Certificate) -> bool:
        return f'"serial":"{own.serial}"' in keys.read_text(self.path / "issued.jsonl")

    def newest_certificate(self, node: str, own: Optional[Certificate]) -> Optional[Certificate]:
        """Returns the certificate in this directory, unless the host's own is newer."""
        ours = self.certificate_of(node)
        if ours is None or own is None:
            return ours or own
        return own if own.issued > ours.issued else ours
