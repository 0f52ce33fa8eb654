"""Only for the role: issues or renews the certificate of a host on the controller, and returns the files to copy."""

from ..module_utils.picket import Json
from ..plugin_utils import issuing
from ..plugin_utils.reporting import ReportingAction

OPTIONS = {"wanted": {"type": "dict", "required": True, "options": issuing.OPTIONS}}


class ActionModule(ReportingAction):
    _requires_connection = False

    def execute(self, task_vars: Json) -> Json:
        _, options = self.validate_argument_spec(OPTIONS)
        outcome = issuing.issue(options["wanted"], task_vars["picket_host"], dry_run=self._task.check_mode)
        files = [{"name": name, "path": path} for name, path in outcome.files.items()]
        return {"changed": outcome.is_issued, "files": files, "node": options["wanted"]["node"]}
