"""Reads parts of picketd.yaml. Hosts may lack a YAML library, and the file's text stays out of Ansible's output."""

import re
from pathlib import Path

from .directory import digest

FILE = Path("/etc/picket/picketd.yaml")
# The keys node.labels and node.taints, as the role writes them.
LABELS_AND_TAINTS = re.compile(r"^  (labels|taints):.*\n(  [ -].*\n)*", re.MULTILINE)
PROMETHEUS = re.compile(r"^prometheus:.*\n(  .*\n)*", re.MULTILINE)


def section(text: str, key: str) -> str:
    found = re.search(rf"^{key}:(.*\n?([ \t#].*\n?|\n)*)", text, re.MULTILINE)
    return found.group(1) if found else ""


def fleet_name(text: str) -> str:
    """Returns cluster.name, or "" if the file does not set it."""
    cluster = re.sub(r"#.*", "", section(text, "cluster"))
    found = re.search(r"""(^|[\s{,])name:[ \t]*['"]?([^'",}\s]+)""", cluster)
    return found.group(2) if found else ""


def restart_digest(text: str) -> str:
    """Returns a digest that is the same for files that differ only in the host's labels and taints, or in the key prometheus."""
    text = PROMETHEUS.sub("", text)
    node = section(text, "node")
    return digest(text.replace(node, LABELS_AND_TAINTS.sub("", node), 1).encode())
