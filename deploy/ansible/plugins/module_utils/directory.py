"""The manifests directory of a host, and the records of what Ansible has copied into it."""

import hashlib
import json
import os
import stat
import tempfile
from pathlib import Path, PurePosixPath
from typing import Dict, Set

DIRECTORY = Path("/etc/picket/manifests.d")
# Manifests can have Secrets, so only root may enter their directories.
DIRECTORY_MODE = 0o700
# A file is in a record before it is copied and until it is removed, so an interrupted run loses no entry.
COPIED = Path("/etc/picket/manifests.ansible")
# The files that were vaulted or rendered. A plan hides their values also when a plain file replaces them.
CONFIDENTIAL = Path("/etc/picket/manifests.confidential")
# The confidential files whose ConfigMaps a plan may show, because their templates were not vaulted. Each line has a digest and a name.
RENDERED = Path("/etc/picket/manifests.rendered")
RECORDS = (COPIED, CONFIDENTIAL, RENDERED)
# Who has copied each file, from which commit. picketd puts that into the history.
ORIGIN = Path("/etc/picket/manifests.d.origin")
# picketd ignores hidden files.
TEMPORARY_PREFIX = ".picket-ansible-"


def is_manifest(name: str) -> bool:
    """Reports whether picketd reads a file with this relative path."""
    path = PurePosixPath(name)
    return path.suffix in (".yaml", ".yml", ".json") and not any(part.startswith((".", "#")) for part in path.parts)


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def private_digest(path: Path) -> str:
    """Returns the digest of a regular file with mode 0600. For any other file it returns "", so that the file is replaced."""
    return digest(path.read_bytes()) if path.lstat().st_mode == stat.S_IFREG | 0o600 else ""


def list_files(root: Path, follow_links: bool) -> Set[str]:
    """Returns relative paths. A directory that cannot be read is an error, and never counts as empty."""
    names = set()
    for entry in root.iterdir():
        if entry.is_dir() and (follow_links or not entry.is_symlink()):
            names.update({f"{entry.name}/{name}" for name in list_files(entry, follow_links)})
        else:
            names.add(entry.name)
    return names


def read_record(path: Path) -> Set[str]:
    return {os.fsdecode(line) for line in path.read_bytes().splitlines() if line} if path.exists() else set()


class State:
    """The digests of the manifest files by their names, the lines of each record, and whether the directory is closed to other users."""

    def __init__(self, digests: Dict[str, str], records: Dict[Path, Set[str]], is_private: bool) -> None:
        self.digests = digests
        self.records = records
        self.is_private = is_private

    def digest(self, salt: str) -> str:
        """With a secret salt, the result does not help to guess the content of a file."""
        records = [sorted(self.records[path]) for path in RECORDS]
        return digest(json.dumps([salt, self.digests, records, self.is_private], sort_keys=True).encode())


def rendered_line(name: str, file_digest: str) -> str:
    return f"{file_digest} {name}"


def wanted_state(digests: Dict[str, str], confidential: Set[str], rendered: Set[str]) -> State:
    lines = {rendered_line(name, digests[name]) for name in rendered}
    return State(digests, {COPIED: set(digests), CONFIDENTIAL: confidential, RENDERED: lines}, is_private=True)


def read_state() -> State:
    records = {path: read_record(path) for path in RECORDS}
    if not DIRECTORY.exists():
        return State({}, records, is_private=True)

    digests = {name: private_digest(DIRECTORY / name) for name in list_files(DIRECTORY, follow_links=False)}
    is_open = DIRECTORY.stat().st_mode & stat.S_IRWXO  # an administrator may give a group access
    return State(digests, records, is_private=not is_open)


def make_directory(path: Path) -> None:
    """Unlike with mkdir, the new parents of a manifest are private too."""
    if path.is_dir():
        return
    make_directory(path.parent)

    holds_manifests = path == DIRECTORY or DIRECTORY in path.parents
    path.mkdir(mode=DIRECTORY_MODE if holds_manifests else 0o755, exist_ok=True)


def write_record(path: Path, names: Set[str]) -> None:
    if names != read_record(path):
        write_files({path: b"".join(os.fsencode(name) + b"\n" for name in sorted(names))})


def write_files(contents: Dict[Path, bytes]) -> None:
    """Writes all files before it renames the first, so that picketd finds them in one scan, and a full disk replaces none."""
    staged: Dict[Path, str] = {}
    try:
        for path, content in contents.items():
            make_directory(path.parent)
            descriptor, staged[path] = tempfile.mkstemp(prefix=TEMPORARY_PREFIX, dir=str(path.parent))
            with os.fdopen(descriptor, "wb") as file:
                file.write(content)
                file.flush()
                os.fsync(descriptor)
        for path in sorted(staged):
            os.replace(staged[path], path)
            del staged[path]
    finally:
        for temporary in staged.values():
            os.unlink(temporary)
