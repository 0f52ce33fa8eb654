"""picketd.picket.prune."""

DOCUMENTATION = r"""
module: prune
short_description: Delete the objects that are no longer in any manifest file
description:
  - Runs C(picket prune), and prints what it has deleted and kept. Run it on one door, after all doors have their files.
  - If a door is down or has an invalid file, nothing is deleted and the task fails.
author: The picket authors
options:
  allow_empty:
    type: bool
    default: false
    description: Whether to prune even if a door has no manifests left.
  timeout:
    type: int
    default: 30
    description: Seconds for which to try again, for example while a door restarts.
attributes:
  check_mode: {support: full, description: Lists the objects whose files are already gone from the doors.}
  diff_mode: {support: none, description: The objects are always listed.}
"""

EXAMPLES = r"""
- name: Delete the objects of removed files
  picketd.picket.prune:
  run_once: true
"""

RETURN = r"""
objects: {description: The deleted objects., returned: success, type: list, elements: dict}
kept: {description: The objects that must stay with their C(reason)., returned: success, type: list, elements: dict}
"""

import time

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.picket import Json, PicketError, object_name, picket, run_module, with_command

RETRY_SECONDS = 2


def attempt(allow_empty: bool, dry_run: bool) -> Json:
    result = picket("prune", f"--allow-empty={allow_empty}", f"--dry-run={dry_run}", "--output=json").json()
    lines = []
    for blocker in result["blockers"]:
        lines += with_command(f"{blocker.get('host', 'The fleet')} ({blocker['reason']}): {blocker['message']}", blocker)
    if lines:
        raise PicketError("Nothing was pruned. " + lines[0], lines)
    for item in result["objects"]:
        lines.append(f"{object_name(item)} {'will be' if dry_run else 'was'} pruned: it was in {item['file']}")
    for item in result["kept"]:
        lines += with_command(f"{object_name(item)} is kept: {item['message']}", item)
    return {"changed": bool(result["objects"]), "objects": result["objects"], "kept": result["kept"], "lines": lines}


def prune(options: Json, check_mode: bool) -> Json:
    deadline = time.monotonic() + options["timeout"]
    while True:
        try:
            return attempt(options["allow_empty"], check_mode)
        except PicketError:
            if time.monotonic() >= deadline:
                raise
        time.sleep(RETRY_SECONDS)


def main() -> None:
    spec = {"allow_empty": {"type": "bool", "default": False}, "timeout": {"type": "int", "default": 30}}
    run_module(AnsibleModule(spec, supports_check_mode=True), prune)


if __name__ == "__main__":
    main()
