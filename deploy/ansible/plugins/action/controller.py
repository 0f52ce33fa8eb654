"""Only for the role: runs a command on the controller, whatever the inventory sets for sudo, Python and the connection."""

from pathlib import Path

from ..module_utils.picket import Json, PicketError
from ..plugin_utils import shared
from ..plugin_utils.controller import run_on_controller
from ..plugin_utils.reporting import ReportingAction

OPTIONS = {
    "argv": {"type": "list", "elements": "str", "required": True},
    "stdin": {"type": "str", "default": ""},
    "creates": {"type": "path"},
    "removes": {"type": "path"},
}


class ActionModule(ReportingAction):
    _requires_connection = False

    def execute(self, task_vars: Json) -> Json:
        _, options = self.validate_argument_spec(OPTIONS)
        with shared.locked_file(options["argv"]):  # with the strategy free, each host has this task
            return self.run_command(options)

    def run_command(self, options: Json) -> Json:
        is_created = options["creates"] and Path(options["creates"]).exists()
        is_removed = options["removes"] and not Path(options["removes"]).exists()
        if is_created or is_removed:
            return {"changed": False}
        if self._task.check_mode:
            return {"changed": True}
        command = run_on_controller(options["argv"], options["stdin"].encode())
        if not command.ok:
            raise PicketError(f"{command.name} failed on the controller: {command.stderr.strip()}")
        return {"changed": True, "stdout": command.stdout}
