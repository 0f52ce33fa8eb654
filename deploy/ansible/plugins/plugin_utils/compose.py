"""Converts a compose project on the controller with `picket create daemonset`."""

import json
import os
import stat
import tempfile
from pathlib import Path
from typing import Callable, List, NamedTuple, Optional, Tuple

from ..module_utils.picket import Command, PicketError
from .check import Source
from .controller import run_on_controller

VAULT_HEADER = b"$ANSIBLE_VAULT;"
MEMORY = Path("/dev/shm")
HOW_TO_SEE = "To see them, decrypt a copy of the project, and run: picket check DIRECTORY"


class Project(NamedTuple):
    name: str
    manifest: Source
    warnings: List[str]
    notes: List[str]


def is_vaulted(path: Path) -> bool:
    """A file that cannot be read is left to picket, which reports it if the project needs it."""
    if not path.is_file() or not os.access(path, os.R_OK):
        return False
    with path.open("rb") as file:
        return file.read(len(VAULT_HEADER)) == VAULT_HEADER


def mirror(source: Path, target: Path, decrypt: Callable[[Path], bytes]) -> bool:
    """Fills target with links to the files of source, and with its vaulted files decrypted. Reports whether there were any."""
    has_vaulted = False
    for parent, directories, files in os.walk(source):
        copy = target / Path(parent).relative_to(source)
        copy.mkdir(exist_ok=True)
        directories[:] = [name for name in directories if name != ".git"]
        for name in files + [name for name in directories if Path(parent, name).is_symlink()]:
            original = Path(parent, name)
            if is_vaulted(original):
                has_vaulted = True
                (copy / name).touch(mode=0o600 | (original.stat().st_mode & stat.S_IXUSR))
                (copy / name).write_bytes(decrypt(original))
            else:
                (copy / name).symlink_to(original)
    return has_vaulted


def run_conversion(command: str, directory: Path) -> Command:
    return run_on_controller([command, "create", "daemonset", f"--from-compose={directory}", "--for-ansible", "--dry-run=client", "--output=json"])


def project_name(manifests: str) -> Optional[str]:
    name: Optional[str] = json.JSONDecoder().raw_decode(manifests)[0]["metadata"].get("labels", {}).get("picket.io/project")
    return name


def split_advice(lines: List[str]) -> Tuple[List[str], List[str]]:
    """Returns the warnings and the notes. An indented line continues the line before it."""
    warnings: List[str] = []
    notes: List[str] = []
    current = warnings
    for line in lines:
        if not line.startswith(" "):
            current = notes if line.startswith("Note:") else warnings
        current.append(line)
    return warnings, notes


def count_advice(lines: List[str], kind: str) -> List[str]:
    """Gives only a number, because a warning or a note can quote a value of a vaulted file."""
    count = sum(not line.startswith(" ") for line in lines)
    return [f"the conversion has {count} {kind}(s). {HOW_TO_SEE}"] if lines else []


def convert(command: str, directory: Path, decrypt: Callable[[Path], bytes]) -> Project:
    """Decrypted files exist only during the conversion, in a private directory that is in memory if the controller has /dev/shm."""
    if not directory.is_dir():
        raise PicketError(f"{directory} is not a directory. Set picket_compose_projects (projects) to the directories of the compose files")
    with tempfile.TemporaryDirectory(dir=str(MEMORY) if os.access(MEMORY, os.W_OK) else None) as private:
        copy = Path(private, directory.name)
        has_vaulted = mirror(directory, copy, decrypt)
        answer = run_conversion(command, copy if has_vaulted else directory)
    lines = answer.stderr.replace(str(copy), str(directory)).splitlines()
    if not answer.ok and has_vaulted:  # an error can quote a file
        raise PicketError(f"{directory} has errors. {HOW_TO_SEE}")
    name = project_name(answer.stdout) if answer.ok else None
    if not name:
        raise PicketError(f"No manifest was copied, because {directory} cannot be converted. {(lines or ['Upgrade picket'])[0]}", lines)
    warnings, notes = split_advice(lines)
    if has_vaulted:
        warnings, notes = count_advice(warnings, "warning"), count_advice(notes, "note")
    manifest = Source(directory, answer.stdout.encode(), confidential=has_vaulted)
    return Project(name, manifest, [f"{name}: {line}" for line in warnings], [f"{name}: {line}" for line in notes])
