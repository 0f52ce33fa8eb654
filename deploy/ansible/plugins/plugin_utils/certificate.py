"""Reads the certificates that picket issues. ansible-core requires the library cryptography on the controller."""

import ipaddress
from datetime import datetime, timezone
from pathlib import Path
from typing import Any, NamedTuple, Optional, Set

from cryptography import x509
from cryptography.hazmat.primitives import serialization

from ..module_utils import keys


class Certificate(NamedTuple):
    node: str
    fleet: str
    is_door: bool
    names: Set[str]
    serial: str
    issued: datetime
    expires: datetime
    signer: bytes  # the identifier of the issuer's key


def common_name(name: Any) -> str:
    return "".join(attribute.value for attribute in name.get_attributes_for_oid(x509.NameOID.COMMON_NAME))


def time_of(certificate: Any, field: str) -> datetime:
    """Since version 42, the library deprecates the fields without a time zone."""
    value: datetime = getattr(certificate, field + "_utc", None) or getattr(certificate, field).replace(tzinfo=timezone.utc)
    return value


def normalized(address: str) -> str:
    try:
        return str(ipaddress.ip_address(address))
    except ValueError:
        return address.lower()


def parse(pem: str) -> Optional[Certificate]:
    """Returns None for text that is no host certificate, which a run replaces."""
    try:
        certificate = x509.load_pem_x509_certificate(pem.encode())
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        signer = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
    except (ValueError, x509.ExtensionNotFound):
        return None
    return Certificate(
        node=common_name(certificate.subject),
        fleet=common_name(certificate.issuer),
        is_door=keys.is_door(pem),
        names={normalized(str(name.value)) for name in names},
        serial=f"{certificate.serial_number:x}",
        issued=time_of(certificate, "not_valid_before"),
        expires=time_of(certificate, "not_valid_after"),
        signer=signer.key_identifier,
    )


def read(path: Path) -> Optional[Certificate]:
    return parse("".join(keys.read_certificates(path)[:1]))


def created(pem: str) -> datetime:
    return time_of(x509.load_pem_x509_certificate(pem.encode()), "not_valid_before")


def signer_of(directory: Path) -> Optional[bytes]:
    """Returns the identifier of the CA whose key is in the directory, or None if picket could not use that key."""
    form = (serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    try:
        public = serialization.load_pem_private_key((directory / "ca.key").read_bytes(), None).public_key().public_bytes(*form)
        for pem in keys.read_certificates(directory / keys.AUTHORITIES):
            authority = x509.load_pem_x509_certificate(pem.encode())
            if authority.public_key().public_bytes(*form) == public:
                return bytes(authority.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value.digest)
    except (FileNotFoundError, TypeError, ValueError, x509.ExtensionNotFound):
        pass
    return None
