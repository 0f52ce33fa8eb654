"""Reads the state of a host's packages, services and files."""

import hashlib
import os
import re
import stat
from pathlib import Path
from typing import Dict, Iterable, List

from .picket import Command, Json, find_program

OS_RELEASE = Path("/etc/os-release")
BLOCK_BYTES = 1 << 20


def run(program: str, *args: str) -> str:
    """Returns the output of a program, or "" if it is not installed or fails."""
    path = find_program(program)
    if path is None:
        return ""
    command = Command([path, *args])
    return command.stdout if command.ok else ""


def file_state(digest: str, mode: int) -> str:
    return f"{mode:04o} {digest}"


def file_digest(path: Path) -> str:
    digest = hashlib.sha256()
    with path.open("rb") as file:
        for block in iter(lambda: file.read(BLOCK_BYTES), b""):
            digest.update(block)
    return digest.hexdigest()


def file_states(paths: Iterable[Path]) -> Dict[str, str]:
    """Returns the mode and digest of each path that is a file."""
    return {str(path): file_state(file_digest(path), stat.S_IMODE(path.stat().st_mode)) for path in paths if path.is_file()}


def package_manager() -> str:
    """Debian can have dnf, and Fedora apt, so the database of installed packages decides."""
    if find_program("apt-get") and run("dpkg-query", "--show", "dpkg"):
        return "apt"
    return next((name for name in ("dnf", "yum", "zypper") if find_program(name)), "")


def installed_version(manager: str) -> str:
    """Returns the version of the package picket, or "" if it is not installed."""
    if manager != "apt":
        return run("rpm", "--query", "--queryformat=%{EVR}", "picket")
    status, _, version = run("dpkg-query", "--show", "--showformat=${db:Status-Status} ${Version}", "picket").partition(" ")
    return version if status == "installed" else ""


def offered_version(package: Path) -> str:
    if package.suffix == ".deb":
        return run("dpkg-deb", "--show", "--showformat=${Version}", str(package))
    return run("rpm", "--query", "--nosignature", "--queryformat=%{EVR}", "--package", str(package))


def is_rhel() -> bool:
    """Reports whether the host has RHEL or a rebuild of it."""
    text = OS_RELEASE.read_text("utf-8", "replace") if OS_RELEASE.exists() else ""
    names = " ".join(re.findall(r"""^ID(?:_LIKE)?=["']?([^"'\n]*)""", text, re.MULTILINE)).split()
    return "amzn" not in names and not {"rhel", "ol"}.isdisjoint(names)


def missing_kernel_package() -> str:
    """Since RHEL 10, the modules of iptables are in a package of their own. Returns its name unless it is installed."""
    kernel = os.uname().release
    found = re.search(r"[.]el(\d+)[0-9_]*[.]", kernel)
    if not found or int(found.group(1)) < 10 or not is_rhel():
        return ""
    package = "kernel-modules-extra-" + kernel
    return "" if run("rpm", "--query", package) else package


def units(names: List[str]) -> Dict[str, Json]:
    """Returns for each unit whether it runs, and whether it is enabled and loaded from its current files."""
    blocks = run("systemctl", "show", "--property=ActiveState,UnitFileState,NeedDaemonReload", *names).split("\n\n")
    lines = {name: block.splitlines() for name, block in zip(names, blocks)}
    return {
        name: {
            "active": "ActiveState=active" in lines.get(name, []),
            "enabled": "UnitFileState=enabled" in lines.get(name, []),
            "outdated": "NeedDaemonReload=yes" in lines.get(name, []),
        }
        for name in names
    }
