"""The host's part of picketd.picket.manifests. The action plugin reads and checks the files on the controller."""

DOCUMENTATION = r"""
module: manifests
short_description: Make the manifests of a door equal to a directory on the controller
description:
  - Checks the manifests with C(picket check), prints what they will do to the fleet, and copies those that differ to
    C(/etc/picket/manifests.d). It removes the files that it has copied earlier and that are no longer in I(src).
  - Only root can read the copies. Each file gets the mode 0600, and a directory that every user can open gets 0700.
  - The plan lists the objects that change, the daemons that restart with their canaries and the expected duration, the objects that are
    pruned or left running, and the end of protection. With C(--diff), it has the diff of each object.
  - No output has a value of a Secret, of a vaulted file or of a template, except with I(diff_templates). The names of objects and fields
    are shown.
  - All doors must get the same objects. The task fails before the copy if a template uses the name of the host, unless that is the only host.
  - The task warns if a variable of a template differs between the hosts of the group C(picket). See the filter C(picketd.picket.per_group).
  - A file that has only the ConfigMap C(kube-system/picket-defaults) takes effect before the other files.
  - The history of the fleet names the controller's user and, if I(src) is in a Git checkout, the commit.
  - The module deletes no object, and waits for no rollout. See M(picketd.picket.prune) and M(picketd.picket.wait).
author: The picket authors
options:
  src:
    type: path
    description:
      - Directory on the controller. A relative path starts at the playbook's directory. I(state=present) requires I(src) or I(projects).
      - Files may be encrypted with Ansible Vault. A file such as C(db.yaml.j2) is a template for C(db.yaml).
      - Hidden files and directories are not copied. If the directory also has a checkout, an inventory or keys, only manifests are copied.
  projects:
    type: list
    elements: path
    default: []
    description:
      - Directories of compose projects on the controller. Each is converted as by C(picket apply), and becomes the manifest file
        C(compose-NAME.json). Its files, such as C(.env), may be encrypted with Ansible Vault.
  state:
    type: str
    choices: [present, absent]
    default: present
    description: C(present) is for a door. C(absent) removes the copied files from a host that is no longer a door.
  exclusive:
    type: bool
    default: false
    description: Whether to also remove the files that the module has no record of.
  allow_empty:
    type: bool
    default: false
    description: Whether to remove files even if I(src) has no manifests.
  plan:
    type: bool
    default: true
    description: Whether to print the plan and the warnings of the manifests.
  diff_templates:
    type: bool
    default: false
    description:
      - Whether to print the warnings of templates that are not vaulted, and with C(--diff) the values of their ConfigMaps and DaemonSets.
      - Vaulted variables in them are shown too. A DaemonSet's environment values, and all but its short arguments, stay hidden.
  prune_follows:
    type: bool
    default: false
    description: Whether the plan assumes that a later task prunes.
  command:
    type: path
    default: picket
    description: The C(picket) command on the controller.
  known:
    type: dict
    description: Only for the role.
attributes:
  check_mode: {support: full, description: Prints the plan and changes nothing.}
  diff_mode: {support: full, description: Shows how each object of the fleet changes.}
notes:
  - The first door that gets a file changes the fleet. Set C(throttle) to 1, so that no door does that before the plan is made.
  - If picketd does not run, the plan lists only files.
"""

EXAMPLES = r"""
- name: Deploy the manifests
  picketd.picket.manifests:
    src: ~/prod/manifests
  throttle: 1
"""

RETURN = r"""
copied: {description: The files that are new or different., returned: success, type: list, elements: str}
removed: {description: The files that were removed., returned: success, type: list, elements: str}
unmanaged: {description: The files that were kept because the module has no record of them., returned: success, type: list, elements: str}
plan:
  description:
    - The effects on the fleet. Each has C(object), C(action) and C(message), and may have C(file), C(hosts), C(canaries) and
      C(expectedSeconds).
    - The actions are Create, Change, Refuse, Prune, Leave, Start, Restart, NoRestart, Stop, Protect and Unprotect.
  returned: if the host has made a plan
  type: list
  elements: dict
"""

import base64
import json
import os
import time
from pathlib import Path
from typing import Dict, List

from ansible.module_utils.basic import AnsibleModule

from ..module_utils import directory, keys
from ..module_utils.directory import CONFIDENTIAL, COPIED, DIRECTORY, ORIGIN, RENDERED
from ..module_utils.picket import Json, PicketError, find_program, picket, run_module, shortlist

# picketd reads a file when it has been unchanged for 0.2 seconds, and at the latest 2 seconds after the first change.
QUIET_SECONDS = 0.3
SCAN_SECONDS = 2.5


def read_origins() -> Json:
    """The record only adds to the history, so a damaged record is replaced."""
    try:
        return dict(json.loads(ORIGIN.read_bytes())["files"])
    except (FileNotFoundError, KeyError, TypeError, ValueError):
        return {}


def remove_file(path: Path) -> None:
    """Also removes the directories that become empty."""
    path.unlink()
    for parent in path.parents:
        if parent == DIRECTORY or any(parent.iterdir()):
            return
        parent.rmdir()


class Change:
    """The difference between the host's files and the controller's."""

    def __init__(self, payload: Json, exclusive: bool) -> None:
        self.contents = {name: base64.b64decode(text) for name, text in payload["contents"].items()}
        self.origins: Dict[str, Json] = payload["origins"]
        self.first = set(payload["first"])  # the files with the fleet's defaults, which the updates of the other files depend on
        self.old = directory.read_state()
        self.new = directory.wanted_state(payload["digests"], set(payload["confidential"]), set(payload["rendered"]))

        extra = set(self.old.digests) - set(self.new.digests)
        leftovers = {name for name in extra if os.path.basename(name).startswith(directory.TEMPORARY_PREFIX)}
        self.copied = {name for name, digest in self.new.digests.items() if self.old.digests.get(name) != digest}
        self.removed = extra if exclusive else (extra & self.old.records[COPIED]) | leftovers
        self.unmanaged = extra - self.removed

    def execute(self) -> None:
        if not self.old.is_private:
            DIRECTORY.chmod(directory.DIRECTORY_MODE)

        for path, lines in self.new.records.items():
            directory.write_record(path, lines | self.old.records[path])
        if self.copied or self.removed:
            self.write_origins()
        self.write_manifests()
        for name in self.removed:
            remove_file(DIRECTORY / name)
        for path, lines in self.new.records.items():
            directory.write_record(path, lines)

    def write_manifests(self) -> None:
        first = self.copied & self.first
        others = self.copied - first

        directory.write_files({DIRECTORY / name: self.contents[name] for name in first})
        if first and others:
            await_scan()
        directory.write_files({DIRECTORY / name: self.contents[name] for name in others})

    def write_origins(self) -> None:
        files = {name: origin for name, origin in read_origins().items() if name in self.new.digests}
        files.update({name: {**self.origins[name], "sha256": self.new.digests[name]} for name in self.copied})
        directory.write_files({ORIGIN: json.dumps({"files": files}, sort_keys=True).encode()})

    def plan_request(self, options: Json) -> Json:
        def encode(files: Dict[str, bytes], state: directory.State) -> List[Json]:
            rendered = state.records[RENDERED] if options["diff_templates"] else set()
            return [
                {
                    "name": name,
                    "content": base64.b64encode(content).decode(),
                    "confidential": name in state.records[CONFIDENTIAL],
                    **dict.fromkeys(("showConfigMaps", "showDaemonSets"), directory.rendered_line(name, directory.digest(content)) in rendered),
                }
                for name, content in sorted(files.items())
                if directory.is_manifest(name)
            ]

        paths = {name: DIRECTORY / name for name in self.old.digests if directory.is_manifest(name)}
        before = {name: path.read_bytes() for name, path in paths.items() if path.is_file()}
        after = {name: content for name, content in {**before, **self.contents}.items() if name not in self.removed}
        return {
            "before": encode(before, self.old),
            "after": encode(after, self.new),
            "prune": options["prune_follows"],
            "protect": options["protects"],
            "hosts": options["hosts"],
        }


def add_plan(result: Json, change: Change, options: Json) -> None:
    """A missing plan fails nothing, because the run may be the one that installs or repairs picketd."""
    for verb, names in (("copy", result["copied"]), ("remove", result["removed"])):
        if names:
            result["lines"].append(f"Files to {verb}: {shortlist(names, 20)}")
    try:
        answer = picket("plan", stdin=json.dumps(change.plan_request(options)).encode())
        result["plan"] = answer.json()["steps"]
    except PicketError as error:
        if change.copied or change.removed or options["prune_follows"]:
            result["lines"].append(f"The effect on the fleet is unknown: {error}")
        if change.removed and not options["prune_follows"]:
            result["cautions"].append("The daemons of removed files keep running until you prune or delete them")
        return
    refuse_detours(result["plan"])
    result["diff"] = []
    for step in result["plan"]:
        result["cautions" if step.get("warning") else "lines"].append(f"{step['object']} {step['message']}")
        before, after = step.pop("before", ""), step.pop("after", "")
        if after:
            result["diff"].append({"before": before, "after": after, "before_header": step["object"], "after_header": step["file"]})


def refuse_detours(plan: List[Json]) -> None:
    effects = [f"{step['object']} {step['message']}" for step in plan if step["action"] == "Detour"]
    if effects:
        raise PicketError(
            f"{'; '.join(effects)}. Nothing was changed. Use separate runs: first deploy a DaemonSet that treats these hosts the same before "
            "and after their change, and then change the hosts. To rename a label, add the new label, then change the selector, and then "
            "remove the old label"
        )


def check_role(should_be_door: bool) -> None:
    path = keys.HOST_DIRECTORY / keys.CERTIFICATE
    if not path.exists():
        return
    try:
        is_door = keys.is_door(keys.read_certificates(path)[0])
    except (IndexError, ValueError):
        raise PicketError(f"{path} is not a certificate. To see how to replace it, run: picketd check") from None
    if is_door != should_be_door:
        fact = "a door, so it keeps its manifests" if is_door else "a plain host, so it gets no manifests"
        raise PicketError(f"By its certificate, this host is {fact}. Set picket_doors, or the hosts of this task, to the fleet's doors")


def await_scan() -> None:
    """Lets picketd apply the files, so that the next task does not judge the state before the change."""
    if find_program("picket") is None:
        return
    time.sleep(QUIET_SECONDS)
    if not picket("prune", "--dry-run").stdout:  # it makes the doors scan; the first two releases lack it
        time.sleep(SCAN_SECONDS)


def synchronize(options: Json, check_mode: bool) -> Json:
    is_door = options["state"] == "present"
    change = Change(json.loads(base64.b64decode(options["payload"])), options["exclusive"])
    is_emptied = change.removed and not any(map(directory.is_manifest, change.new.digests))
    if is_door and is_emptied and not options["allow_empty"]:
        raise PicketError(
            f"{options['src']} has no manifests, so nothing was removed. If that is intended, set picket_allow_empty=true (allow_empty)"
        )
    if not check_mode:
        check_role(is_door)
    authority = keys.fingerprints(keys.HOST_DIRECTORY)[keys.AUTHORITIES]
    if not change.copied.issubset(change.contents) and (options["plan"] or not check_mode):
        return {"missing": sorted(change.copied), "authority": authority}

    changes_files = bool(change.copied or change.removed)
    result: Json = {
        "changed": changes_files or change.old.records != change.new.records or not change.old.is_private,
        "authority": authority,
        "copied": sorted(change.copied),
        "removed": sorted(change.removed),
        "unmanaged": sorted(change.unmanaged),
        "lines": [],
        "cautions": [],
    }
    affects_fleet = changes_files or options["prune_follows"] or options["hosts"]
    if is_door and options["plan"] and affects_fleet:
        add_plan(result, change, options)
    if not check_mode:
        change.execute()
        if is_door and changes_files:
            await_scan()
    return result


def main() -> None:
    spec: Json = {name: {"type": "bool"} for name in ("exclusive", "allow_empty", "plan", "diff_templates", "prune_follows", "protects")}
    spec.update(src={}, state={}, hosts={"type": "list", "elements": "dict"}, payload={"required": True, "no_log": True})
    run_module(AnsibleModule(spec, supports_check_mode=True), synchronize)


if __name__ == "__main__":
    main()
