"""Only for the role: records that a host runs the role, and gathers facts in place of the play.

A run that only updates the manifests thus need not connect to every host.
"""

from pathlib import Path

from ..module_utils.picket import Json
from ..plugin_utils.mentions import may_use_facts, mentioned
from ..plugin_utils.reporting import ReportingAction

OPTIONS = {
    "is_selected": {"type": "bool"},  # the tags of the run select some work
    "gathers_facts": {"type": "bool"},
    "only_for": {"type": "list", "elements": "str", "default": []},  # files of tasks; the facts are skipped if these do not need them
}
# With these strategies, all hosts finish a task before the next task begins.
LOCKSTEP_STRATEGIES = ("linear", "debug")


class ActionModule(ReportingAction):
    def execute(self, task_vars: Json) -> Json:
        _, options = self.validate_argument_spec(OPTIONS)
        if not options["is_selected"]:
            self.caution_once(["The role picket does nothing, because the tags of this run select none of its tasks"])

        strategy = str(self._task._parent._play.strategy)
        entry = {"run": self._task._uuid, "in_lockstep": strategy.endswith(LOCKSTEP_STRATEGIES)}
        if not options["gathers_facts"]:
            return {**entry, "skipped": True, "msg": "The play gathers the facts"}

        tasks = [Path(task_vars["role_path"], "tasks", name).read_text() for name in options["only_for"]]
        if tasks and not may_use_facts(mentioned(tasks, task_vars), task_vars):
            return {**entry, "skipped": True, "msg": "A run that only updates the manifests needs no facts to find the doors"}
        return {**entry, **self.gather_facts(task_vars)}
