"""Selects the files of the controller's manifests directory that the doors get."""

import getpass
import os
import re
import shutil
import socket
from functools import lru_cache
from pathlib import Path
from typing import Iterator, List, Set

from ..module_utils import directory
from ..module_utils.picket import Command, Json, PicketError

TEMPLATE_SUFFIX = ".j2"
OTHER_TEMPLATE_SUFFIXES = (TEMPLATE_SUFFIX, ".jinja", ".jinja2")
PLAYBOOK = re.compile(rb"^(- |  )(hosts|(ansible[.]builtin[.])?import_playbook):", re.MULTILINE)
MANIFEST = re.compile(rb"^(apiVersion|kind):", re.MULTILINE)


def is_template(name: str) -> bool:
    return name.endswith(TEMPLATE_SUFFIX) and directory.is_manifest(name[: -len(TEMPLATE_SUFFIX)])


def inventory_paths(variables: Json) -> List[str]:
    """Leaves out lists of hosts such as "a,b,c,", by the same rule as Ansible. They can be longer than any path."""
    given = [source for source in variables.get("ansible_inventory_sources", []) if source]
    return [source for source in given if "," not in source or os.path.exists(source)]


def holds_keys(path: Path) -> bool:
    return (path / "ca.key").is_file()


def is_playbook(path: Path) -> bool:
    content = path.read_bytes() if path.is_file() else b""
    return bool(PLAYBOOK.search(content)) and not MANIFEST.search(content)


def is_of_ansible(root: Path, name: str) -> bool:
    """Reports whether a file is a part of a project of Ansible. A directory such as roles may also have manifests."""
    parts = Path(name).parts
    if not {"ansible_collections", "group_vars", "host_vars", "requirements.yml"}.isdisjoint(parts):
        return True
    is_in_role = parts[0] == "roles" and Path(root, *parts[:2], "tasks").is_dir()
    return is_in_role or is_playbook(root / name)


def walk(root: Path, prefix: str, skipped: Set[Path]) -> Iterator[str]:
    """Returns the names of the files that are not hidden. It adds each directory with the key of a CA to skipped."""
    for entry in root.iterdir():
        if entry.name.startswith(".") or entry.resolve() in skipped:
            continue
        if not entry.is_dir():
            yield prefix + entry.name
        elif holds_keys(entry):
            skipped.add(entry.resolve())
        else:
            yield from walk(entry, f"{prefix}{entry.name}/", skipped)


def select(root: Path, others: List[Path]) -> List[str]:
    """Returns relative paths. others are the inventories and projects of the run, which may be in the directory too.

    A directory that has only manifests is copied with all its files. From a shared directory, only the manifests are copied.
    """
    real_root = root.resolve()
    skipped = {path.resolve() for path in others if real_root in path.resolve().parents}
    names = sorted(walk(root, "", skipped))
    for name in names:
        if "\n" in name or "\r" in name:
            raise PicketError(f"The name of {name!r} in {root} has a line break. Rename the file")
    is_shared = bool(skipped) or holds_keys(root) or any((root / name).exists() for name in (".git", "ansible.cfg"))
    if not is_shared:
        return names
    return [name for name in names if (is_template(name) or directory.is_manifest(name)) and not is_of_ansible(root, name)]


def unread_files(root: Path, names: List[str], expects_manifests: bool) -> List[str]:
    """Returns warnings about the selected files, with their names on the host. picketd itself reports the manifests of subdirectories."""
    warnings = []
    for name in names:
        path = root / name
        if name.endswith(OTHER_TEMPLATE_SUFFIXES) and MANIFEST.search(path.read_bytes()):
            warnings.append(f"{path} is not deployed, because the name of a template must end in .yaml.j2, .yml.j2 or .json.j2")
    if expects_manifests and not any(map(directory.is_manifest, names)):
        warnings.append(f"No manifests are deployed, because {root} has no file whose name ends in .yaml, .yml or .json")
    return warnings


@lru_cache(maxsize=None)
def commit_of(path: Path) -> str:
    """Returns "" unless the directory is in a Git checkout. The suffix -dirty marks files that differ from the commit."""
    git = shutil.which("git")
    if git is None:
        return ""
    head = Command([git, "-C", str(path), "rev-parse", "--short=12", "HEAD"])
    if not head.ok:
        return ""
    changes = Command([git, "--no-optional-locks", "-C", str(path), "status", "--porcelain", "--", "."])
    return head.stdout.strip() + ("-dirty" if changes.stdout else "")


def user_name(variables: Json) -> str:
    """AWX runs every job as the same user, and names the person in a variable."""
    try:
        return str(variables.get("awx_user_name") or getpass.getuser())
    except (KeyError, OSError):  # a container may have no name for its user
        return "unknown"


def origin(path: Path, variables: Json) -> Json:
    return {"user": f"{user_name(variables)}@{socket.gethostname()}", "commit": commit_of(path)}
