"""Only for the role: compares the controller's keys with those of the examined hosts, and finds the doors. It connects to no host."""

from collections.abc import Mapping

from ansible.errors import AnsibleError

from ..module_utils.picket import Json, PicketError, shortlist
from ..plugin_utils import omissions
from ..plugin_utils.reporting import ReportingAction
from ..plugin_utils.survey import Survey

OPTIONS = {
    "directory": {"type": "str", "default": ""},
    "fleet": {"type": "str", "required": True},
    "doors": {"type": "list", "elements": "str", "default": []},  # those that the user has named
    "has_token": {"type": "bool", "default": False},
    "only_doors": {"type": "bool", "default": False},  # the run uses no keys, and most of its hosts were not examined
    "needs_keys": {"type": "bool", "default": True},  # otherwise the directory only shows whether these are the hosts of its fleet
    "signs": {"type": "bool", "default": False},  # the run uses the directory even if picketd maintains all certificates
    "may_add_doors": {"type": "bool", "default": False},
    "is_brief": {"type": "bool", "default": False},  # the run needs no host, so it asks only a few
    "needs_doors": {"type": "bool", "default": False},
    "overwrite": {"type": "bool", "default": False},
    "entry": {"type": "dict", "default": {}},  # the result of enter, if the whole role runs
    "pushes": {"type": "bool", "default": False},
    "work_on_doors": {"type": "list", "elements": "str", "default": []},  # what the variables ask for
    "earlier": {"type": "dict", "default": {}},  # the result of the last round
    "answers": {"type": "list", "elements": "dict", "default": []},  # of the witnesses of that round
}


class ActionModule(ReportingAction):
    _requires_connection = False

    def execute(self, task_vars: Json) -> Json:
        _, options = self.validate_argument_spec(OPTIONS)
        options["fleet"] = self.configured_fleet(task_vars) or options["fleet"]
        survey = Survey(options, task_vars)
        try:
            survey.check()
            result = survey.result()
        except PicketError as error:
            raise PicketError(f"No host was changed. {error}") from None
        if result["witnesses"]:
            return result

        keys = survey.inventory.keys
        if keys and survey.uses_keys and keys.exists() and not self._task.check_mode:
            keys.remember(host.info or {} for host in survey.members)
        silent = survey.silent_hosts()
        if survey.uses_keys and silent and not survey.members:
            self.caution([f"These hosts do not answer, so picket_pki_dir was not compared with their keys: {shortlist(silent)}"])
        if options["entry"]:
            self.caution_once(omissions.describe(survey, task_vars))
        return result

    def configured_fleet(self, variables: Json) -> str:
        """Returns the name in picket_config, which overrides picket_fleet. The rest of that variable may need facts."""
        config = self.rendered(variables["picket_config_map"]) or variables["picket_config"]
        cluster = config.get("cluster") if isinstance(config, Mapping) else None
        return str(self.rendered(cluster.get("name")) or "") if isinstance(cluster, Mapping) else ""

    def rendered(self, value: object) -> object:
        """Returns None if the value needs facts, which a run that only updates the manifests has only for the doors."""
        try:
            return self._templar.template(value)
        except AnsibleError:
            return None
