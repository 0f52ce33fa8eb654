"""Only for the role: gathers facts in place of the play, so that a run that only updates the manifests need not connect to every host."""

from pathlib import Path

from ..module_utils.picket import Json
from ..plugin_utils.mentions import may_use_facts, mentioned
from ..plugin_utils.reporting import ReportingAction

OPTIONS = {
    "only_for": {"type": "list", "elements": "str", "default": []},  # files of tasks; the facts are skipped if these do not need them
}


class ActionModule(ReportingAction):
    def execute(self, task_vars: Json) -> Json:
        _, options = self.validate_argument_spec(OPTIONS)
        tasks = [Path(task_vars["role_path"], "tasks", name).read_text() for name in options["only_for"]]
        if tasks and not may_use_facts(mentioned(tasks, task_vars), task_vars):
            return {"skipped": True, "msg": "A run that only updates the manifests needs no facts to find the doors"}
        return self.gather_facts(task_vars)
