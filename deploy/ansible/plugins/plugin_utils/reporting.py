"""Prints what modules report as plain text, while their task runs. Ansible itself prints only a finished task's result, as JSON.

A result may have `lines` and `cautions` to print. If it has `resume`, the module is called again with that option.
"""

from typing import Iterable, Optional

from ansible import constants
from ansible.plugins.action import ActionBase
from ansible.utils.display import Display

from ..module_utils.picket import Json, PicketError
from . import shared


def printable(line: str) -> str:
    """Escapes the characters with which a daemon's log or the name of a file could control the terminal."""
    return "".join(char if char.isprintable() or char in "\t\n" else ascii(char)[1:-1] for char in line)


def escape_result(result: Json) -> Json:
    """Escapes the fields that Ansible prints as plain text. Its other fields are data, which Ansible prints as JSON or YAML."""
    if "msg" in result:
        result["msg"] = printable(str(result["msg"]))
    if "diff" in result:
        result["diff"] = [{key: printable(text) for key, text in diff.items()} for diff in result["diff"]]
    return result


class ReportingAction(ActionBase):
    """Runs the module with the name `module` until it has finished, unless a subclass replaces execute."""

    module: str

    def run(self, tmp: None = None, task_vars: Optional[Json] = None) -> Json:
        super().run(tmp, task_vars)
        try:
            return escape_result(self.execute(task_vars or {}))
        except PicketError as error:
            self.show(error.lines, constants.COLOR_ERROR)
            return escape_result({"failed": True, "msg": str(error)})
        except OSError as error:
            return escape_result({"failed": True, "msg": f"Cannot use {error.filename} on the controller: {error.strerror}"})
        finally:
            self._remove_tmp_path(self._connection._shell.tmpdir)

    def execute(self, task_vars: Json) -> Json:
        result = self.call(self._task.args, task_vars)
        while "resume" in result:
            result = self.call({**self._task.args, "resume": result["resume"]}, task_vars)
        return result

    def call(self, options: Json, task_vars: Json) -> Json:
        result = self.call_silently(options, task_vars)
        self.show(result.pop("lines", []))
        self.caution(result.pop("cautions", []))
        return result

    def call_silently(self, options: Json, task_vars: Json) -> Json:
        result: Json = self._execute_module(module_name="picketd.picket." + self.module, module_args=dict(options), task_vars=task_vars)
        if result.get("failed") and "lines" in result:
            raise PicketError(result["msg"], result["lines"])
        return result

    def gather_facts(self, task_vars: Json) -> Json:
        return dict(self._execute_module(module_name="ansible.legacy.setup", module_args={"gather_subset": ["!all", "pkg_mgr"]}, task_vars=task_vars))

    def caution(self, lines: Iterable[str]) -> None:
        self.show(("Warning: " + line for line in lines), constants.COLOR_WARN)

    def caution_once(self, lines: Iterable[str]) -> None:
        """Leaves out what the task of another host has printed in this run."""
        self.caution(line for line in lines if shared.is_first(line))

    def show(self, lines: Iterable[str], color: Optional[str] = None) -> None:
        text = "\n".join(map(printable, lines))
        if text and not self._task.no_log:
            Display().display(text, color=color, stderr="json" in constants.DEFAULT_STDOUT_CALLBACK)
