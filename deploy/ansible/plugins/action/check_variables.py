"""Only for the role: checks a host's variables, and warns about variables that are missing or that Ansible has not read."""

import os
import re
from pathlib import Path
from typing import Iterator, List

from ansible import context
from ansible.plugins.action.validate_argument_spec import ActionModule as TypeCheck

from ..module_utils.picket import Json, PicketError, shortlist
from ..plugin_utils import shared, sources
from ..plugin_utils.mentions import mentioned
from ..plugin_utils.reporting import ReportingAction

TOP_LEVEL_KEY = re.compile(r"^(\w+):", re.MULTILINE)


def texts_below(directory: Path, pattern: str) -> List[str]:
    """Leaves out the files of other users."""
    return [path.read_text(errors="replace") for path in directory.rglob(pattern) if path.is_file() and os.access(path, os.R_OK)]


def used_variables(directory: Path, manifests: str) -> List[str]:
    """Returns the variables of a directory that the role or a template would use."""
    names = {name for text in texts_below(directory, "*") for name in TOP_LEVEL_KEY.findall(text)}
    in_templates = mentioned(texts_below(Path(manifests), "*.j2"), {}) if manifests else set()
    return sorted(name for name in names if name.startswith("picket_") or name in in_templates)


def unread_directories(variables: Json) -> Iterator[Path]:
    """Ansible reads variables beside the playbook that has the play. If that playbook is imported, it is in the collection."""
    inventories = [Path(path).absolute() for path in sources.inventory_paths(variables)]
    places = [Path(variables["playbook_dir"]), *(path if os.path.isdir(path) else path.parent for path in inventories)]
    playbooks = [Path(name) for name in context.CLIARGS.get("args") or [] if Path(name).is_file()]
    for name in ("group_vars", "host_vars"):
        read = {(place / name).resolve() for place in places}
        beside_playbooks = {(playbook.parent / name).resolve() for playbook in playbooks}
        yield from filter(Path.is_dir, sorted(beside_playbooks - read))


class ActionModule(ReportingAction):
    """The task's arguments are those of ansible.builtin.validate_argument_spec."""

    _requires_connection = False

    def execute(self, task_vars: Json) -> Json:
        type_check = TypeCheck(self._task, self._connection, self._play_context, self._loader, self._templar, self._shared_loader_obj)
        result: Json = type_check.run(task_vars=task_vars)
        if result.get("failed"):
            raise PicketError(result["msg"])
        problems = self._templar.template(task_vars["picket_problems"])
        if problems:
            raise PicketError("; ".join(problems))

        for directory in unread_directories(task_vars):
            names = used_variables(directory, self._templar.template(task_vars["picket_manifests_dir"]))
            if names:
                cause = f"because Ansible does not read {directory} for an imported playbook"
                self.caution_once([f"These variables have no effect, {cause}: {shortlist(names)}. Move that directory beside the inventory"])
        if self.lacks_manifests(task_vars) and shared.is_first("no manifests"):
            door = task_vars["inventory_hostname"]
            advice = 'Set it in the inventory, or set it to "" there if you deploy in another way'
            self.caution([f"No manifests are deployed, because picket_manifests is not set for the door {door}. {advice}"])
        return result

    def lacks_manifests(self, variables: Json) -> bool:
        is_intended = "picket_manifests" in variables["hostvars"][variables["inventory_hostname"]]
        return not is_intended and bool(self._templar.template(variables["picket_is_idle_door"]))
