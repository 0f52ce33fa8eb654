"""Identifies the CAs and gossip keys of a directory without revealing them. Hosts and the controller have files of the same names."""

import base64
import hashlib
import re
from pathlib import Path
from typing import Dict, List

HOST_DIRECTORY = Path("/etc/picket/pki")
AUTHORITIES, GOSSIP_KEYS = "ca.crt", "gossip.keys"
CERTIFICATE, PRIVATE_KEY, RENEWAL_KEY = "host.crt", "host.key", "renew.key"

PEM = re.compile(r"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")
GOSSIP_KEY = re.compile(r"^\s*([A-Za-z0-9+/]{43}=)\s*$", re.MULTILINE)
MADE_ON = re.compile(r"^# \w+, made on ([0-9-]+)\s+([A-Za-z0-9+/]{43}=)", re.MULTILINE)


def read_text(path: Path) -> str:
    return path.read_text("ascii", "replace") if path.exists() else ""


def read_certificates(path: Path) -> List[str]:
    return PEM.findall(read_text(path))


def is_door(certificate: str) -> bool:
    """The certificate of a door has this organization, in clear text."""
    return b"picket:doors" in base64.b64decode(certificate.split("-----")[2])


def fingerprint(items: List[str]) -> str:
    """Returns "" for a file that is missing or unusable."""
    return hashlib.sha256("".join("".join(items).split()).encode()).hexdigest()[:32] if items else ""


def fingerprints(directory: Path) -> Dict[str, str]:
    """The order of the CAs has no meaning, but the first gossip key encrypts."""
    return {
        AUTHORITIES: fingerprint(sorted(read_certificates(directory / AUTHORITIES))),
        GOSSIP_KEYS: fingerprint(GOSSIP_KEY.findall(read_text(directory / GOSSIP_KEYS))),
    }


def describe_gossip_keys(directory: Path) -> List[Dict[str, str]]:
    """Returns the fingerprint and the date of each key. The date is empty for a key that picket has not made."""
    text = read_text(directory / GOSSIP_KEYS)
    dates = {key: date for date, key in MADE_ON.findall(text)}
    return [{"id": fingerprint([key]), "date": dates.get(key, "")} for key in GOSSIP_KEY.findall(text)]
