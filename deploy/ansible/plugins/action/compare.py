"""Only for the role: lists the subjects in which a host differs from its variables. It connects to no host."""

from pathlib import Path
from typing import Dict, List

import yaml

from ..module_utils import configuration, directory, keys, system
from ..module_utils.picket import Json, PicketError
from ..plugin_utils import issuing, shared
from ..plugin_utils.rendering import Reader
from ..plugin_utils.reporting import ReportingAction

OPTIONS = {
    "source": {"choices": ["programs", "file", "repository"]},
    "release": {"type": "str"},
    "package": {"type": "str"},
    "upgrade": {"type": "bool"},
    "repository_files": {"type": "dict"},  # content and is_private, by the paths on the host
    "certificate": {"type": "dict", "options": issuing.OPTIONS},  # absent if picketd maintains it
    "verifiers": {"type": "list", "elements": "str"},  # absent if the role does not manage them
    "timer_settings": {"type": "str"},  # empty if the host has no timer
    "must_join": {"type": "bool"},
}
PROGRAMS = ("picketd", "picket", "picket-logger")
VERIFIERS = "/etc/picket/verifiers/"


def copy_of(path: Path, mode: int) -> str:
    """Returns the state that a copy of a controller's file has. It is "" for a missing file, so that the copying task reports it."""
    if not path.is_file():
        return ""
    digest = shared.first_value(["digest", str(path), path.stat().st_mtime_ns], lambda: system.file_digest(path))
    return system.file_state(digest, mode)


def text_file(text: str, mode: int) -> str:
    return system.file_state(directory.digest(text.encode()), mode)


def has_files(host: Json, states: Dict[str, str]) -> bool:
    return all(host["files"].get(path) == state for path, state in states.items())


def has_programs(host: Json, release: Path) -> bool:
    states = {f"/usr/local/bin/{name}": copy_of(release / "bin" / name, 0o755) for name in PROGRAMS}
    units = next((path for path in (release / "lib/systemd/system", release / "systemd") if path.is_dir()), None)
    if units is None:
        return False
    states.update({f"/etc/systemd/system/{name}": copy_of(units / name, 0o644) for name in directory.list_files(units, follow_links=True)})
    return has_files(host, states)


def is_installed(options: Json) -> bool:
    host = options["host"]
    if host["missing_kernel_package"]:
        return False
    if options["source"] == "file":
        package = Path(options["package"])
        is_only_package = host["packages"] == host["installed_packages"] == [package.name]
        return is_only_package and has_files(host, {f"/var/cache/{package.name}": copy_of(package, 0o644)})
    if host["packages"]:  # of earlier runs
        return False
    if options["source"] == "programs":
        return has_programs(host, Path(options["release"]))
    # Only the package manager knows whether a version or a URL is satisfied.
    any_version_fits = options["package"] == "picket" and not options["upgrade"]
    states = {path: text_file(file["content"], 0o600 if file["is_private"] else 0o644) for path, file in options["repository_files"].items()}
    return any_version_fits and bool(host["version"]) and has_files(host, states)


def has_keys(options: Json) -> bool:
    if not options["certificate"]:
        return True
    outcome = issuing.issue(options["certificate"], options["host"], dry_run=True)
    return options["host"]["pki_is_private"] and not outcome.is_issued and not outcome.files


def has_verifiers(options: Json) -> bool:
    if options["verifiers"] is None:
        return True
    wanted = {VERIFIERS + Path(path).name: copy_of(Path(path), 0o755) for path in options["verifiers"]}
    present = {path: state for path, state in options["host"]["files"].items() if path.startswith(VERIFIERS)}
    return bool(wanted) and present == wanted


def is_running(host: Json, name: str) -> bool:
    unit = host["units"][name]
    return bool(unit["active"] and unit["enabled"] and not unit["outdated"])


def has_timer_state(options: Json) -> bool:
    host = options["host"]
    if options["timer_settings"]:
        return is_running(host, "picket-reboot.timer") and has_files(host, {"/etc/picket/reboot.env": text_file(options["timer_settings"], 0o600)})
    unit = host["units"]["picket-reboot.timer"]
    is_on = unit["active"] or unit["enabled"]
    return not (host["has_timer"] and is_on)  # the role stops only a timer that it has configured


def placement(node: Json) -> Json:
    """Returns what `picket plan` needs to know about a host."""
    labels = {key: str(value).lower() if isinstance(value, bool) else str(value) for key, value in (node.get("labels") or {}).items()}
    taints: List[str] = node.get("taints") or []
    return {"name": str(node["name"]), "labels": labels, "taints": taints if isinstance(taints, list) else str(taints).split(",")}


class ActionModule(ReportingAction):
    _requires_connection = False

    def execute(self, task_vars: Json) -> Json:
        _, options = self.validate_argument_spec(OPTIONS)
        host = options["host"] = task_vars["picket_host"]
        if options["must_join"] and keys.CERTIFICATE in host["pki"]:
            raise PicketError("This host has offline certificates and did not join with a token: unset picket_join_token for this host")
        text = str(Reader(self, task_vars).lookup(Path(task_vars["role_path"], "templates/picketd.yaml.j2"), task_vars))
        is_current = {
            "programs": is_installed(options),
            "keys": has_keys(options),
            "verifiers": has_verifiers(options),
            "configuration": has_files(host, {str(configuration.FILE): text_file(text, 0o600)}),
            "service": is_running(host, "picketd.service"),
            "membership": not options["must_join"],
            "timer": has_timer_state(options),
        }
        node = placement(yaml.safe_load(text)["node"])
        return {
            "subjects": [subject for subject, value in is_current.items() if not value],
            "needs_restart": configuration.restart_digest(text) != host["restart_digest"],
            "node": node["name"],
            "placements": [] if is_current["configuration"] and is_current["membership"] else [node],
        }
