"""Only for the role: runs host_info, and gathers the facts that facts.py has skipped, if a variable or a template may need them."""

from pathlib import Path
from typing import List, Set

from ansible.errors import AnsibleConnectionFailure, AnsibleError

from ..module_utils import keys
from ..module_utils.picket import Json, PicketError
from ..plugin_utils import certificate, shared, sources
from ..plugin_utils.inventory import is_same_name, variable_of
from ..plugin_utils.mentions import may_use_facts, mentioned, texts_in
from ..plugin_utils.rendering import Reader
from ..plugin_utils.reporting import ReportingAction

OPTIONS = {
    "only_doors": {"type": "bool", "default": False},  # skips the hosts that are probably no doors
    "doors": {"type": "list", "elements": "str", "default": []},  # those that the user has named
    "directory": {"type": "str", "default": ""},
    "fleet": {"type": "str", "default": ""},
    "as_witness": {"type": "bool", "default": False},  # the host is not in the run, so it need not answer
    "protection": {"type": "bool", "default": False},
    "may_gather_facts": {"type": "bool", "default": False},
    "manifests": {"type": "str", "default": ""},
}


def default_node(name: str, info: Json) -> str:
    """A host keeps its name in the fleet if only the domain differs. So does every host that has chosen its name itself."""
    own = certificate.parse(info["certificate"])
    if own and (is_same_name(name, own.node) or "managed" in info["pki"]):
        return own.node
    return name.lower()


def certified_doors(directory: str, variables: Json) -> List[str]:
    """Returns the hosts that have the certificate of a door on the controller."""
    nodes = [path.parent.name for path in Path(directory).glob("hosts/*/" + keys.CERTIFICATE) if any(map(keys.is_door, keys.read_certificates(path)))]
    hosts = variables["groups"]["picket"]
    names = {host: str(variable_of(variables["hostvars"][host], "picket_node") or host) for host in hosts} if nodes else {}
    return [host for host, name in names.items() if any(is_same_name(name, node) for node in nodes)]


class ActionModule(ReportingAction):
    module = "host_info"

    def execute(self, task_vars: Json) -> Json:
        _, options = self.validate_argument_spec(OPTIONS)
        if options["as_witness"]:
            return self.ask_witness(task_vars)
        name = task_vars["inventory_hostname"]
        if "picket" not in task_vars["groups"]:
            raise PicketError("The inventory has no group picket. Put all hosts of the fleet into that group")
        words = self.words_of_templates(options["manifests"], task_vars) if options["may_gather_facts"] else set()
        if not options["only_doors"]:
            return self.examine(options, task_vars, words, is_first=name == task_vars["ansible_play_batch"][0])

        doors = self.likely_doors(options, task_vars)
        if name in doors:
            return self.examine(options, task_vars, words, is_first=name == doors[0])
        templates_need_all_hosts = "hostvars" in words and may_use_facts(words, task_vars)
        if not templates_need_all_hosts:
            return {"skipped": True, "msg": "A run that only updates the manifests connects only to doors"}
        try:
            return self.examine(options, task_vars, words, is_first=False)
        except AnsibleError as error:  # a template that does need these facts fails
            self.caution([f"{name} does not answer, so the templates are rendered without its facts"])
            return {"skipped": True, "msg": str(error)}

    def examine(self, options: Json, variables: Json, words: Set[str], is_first: bool) -> Json:
        """words are those of the templates. The first host also lists the fleet's hosts, unless the run examines all of them."""
        is_partial = options["only_doors"] or len(variables["ansible_play_batch"]) < len(variables["groups"]["picket"])
        arguments = {"nodes": is_first and is_partial, "protection": options["protection"], "salt": shared.salt()}
        result = self.call(arguments, variables)
        if result.get("failed"):
            return result
        result["default_node"] = default_node(variables["inventory_hostname"], result)
        result["settings"] = {"picket_pki_dir": options["directory"], "picket_fleet": options["fleet"]}
        if options["may_gather_facts"] and may_use_facts(words | self.words_of_variables(variables), variables):
            return self.with_facts(result, variables)
        return result

    def ask_witness(self, variables: Json) -> Json:
        """With run_once, an unreachable host would end the play in spite of ignore_unreachable."""
        try:
            result = self.call({"nodes": True, "salt": shared.salt()}, variables)
        except AnsibleConnectionFailure as error:
            return {"skipped": True, "msg": str(error)}
        except (AnsibleError, PicketError) as error:
            result = {"failed": True, "msg": str(error)}
        if result.get("failed"):
            return {"skipped": True, "error": result.get("msg") or "it cannot run the module"}
        return {**result, "default_node": default_node(self._task.delegate_to, result)}

    def likely_doors(self, options: Json, variables: Json) -> List[str]:
        """Returns the probable doors of this batch. If the whole play has none, it returns the first host."""

        def guess() -> List[str]:
            certified = certified_doors(options["directory"], variables) if options["directory"] else []
            return certified or list(variables["groups"]["picket"][:1])

        batch: List[str] = variables["ansible_play_batch"]
        doors = options["doors"] or shared.first_value([self._task._uuid, "doors"], guess)
        has_door = not set(doors).isdisjoint(variables["ansible_play_hosts"])
        return [host for host in doors if host in batch] if has_door else batch[:1]

    def words_of_variables(self, variables: Json) -> Set[str]:
        return mentioned(texts_in([value for name, value in variables.items() if name.startswith("picket_")]), variables)

    def words_of_templates(self, manifests: str, variables: Json) -> Set[str]:
        def read() -> List[str]:
            reader, root = Reader(self, variables), Path(manifests)
            try:
                templates = [reader.read(root / name) for name in reader.names(root, []) if sources.is_template(name)]
            except PicketError:  # the task that needs the manifests reports it
                return []
            return sorted(mentioned((template.content.decode(errors="replace") for template in templates), variables))

        return set(shared.first_value([self._task._uuid, manifests], read)) if manifests else set()

    def with_facts(self, result: Json, variables: Json) -> Json:
        setup = self.gather_facts(variables)
        if setup.get("failed"):
            return setup
        return {**result, "ansible_facts": {**result.get("ansible_facts", {}), **setup["ansible_facts"]}}
