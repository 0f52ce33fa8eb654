"""The controller's part of picketd.picket.manifests. It sends the digests of all files, and then the contents that the host lacks."""

import base64
import json
from pathlib import Path
from typing import Dict, List

from ..module_utils import directory
from ..module_utils.picket import Json, PicketError, shortlist
from ..plugin_utils import agreement, shared, sources
from ..plugin_utils.check import Source, check
from ..plugin_utils.compose import convert
from ..plugin_utils.differences import Comparison
from ..plugin_utils.rendering import Reader
from ..plugin_utils.reporting import ReportingAction

OPTIONS = {
    "src": {"type": "path"},
    "projects": {"type": "list", "elements": "path", "default": []},
    "state": {"choices": ["present", "absent"], "default": "present"},
    "exclusive": {"type": "bool", "default": False},
    "allow_empty": {"type": "bool", "default": False},
    "plan": {"type": "bool", "default": True},
    "diff_templates": {"type": "bool", "default": False},
    "prune_follows": {"type": "bool", "default": False},
    "command": {"type": "path", "default": "picket"},
    "known": {"type": "dict", "default": {}},
}
FLEET_DEFAULTS = "configmap/kube-system/picket-defaults"
WHOLE_FLEET = (
    "--limit, serial and when do not limit a change of the manifests: it reaches all hosts of the fleet. Only a canary tries it on one host "
    "first. If the plan shows none, set picket_protect: true or the annotation picket.io/waves"
)


class Delivery:
    """The files for a door, and the advice about them."""

    def __init__(self) -> None:
        self.files: Dict[str, Source] = {}
        self.directories: Dict[str, Path] = {}
        self.warnings: List[str] = []
        self.notes: Dict[str, List[str]] = {}

    def add_manifests(self, reader: Reader, options: Json) -> None:
        if not options["src"]:
            raise PicketError("src is required: set it to the directory of the manifests on the controller")
        root = reader.resolve(options["src"])
        self.files = reader.read_all(root, options["projects"])
        self.directories = dict.fromkeys(self.files, root)
        self.warnings = check(options["command"], list(self.manifests().values()), options["diff_templates"]) + reader.warnings
        self.warnings += sources.unread_files(root, list(self.files), expects_manifests=not options["projects"] and not options["allow_empty"])

    def add_project(self, reader: Reader, command: str, path: Path) -> None:
        project = convert(command, path, lambda file: reader.read(file).content)
        name = f"compose-{project.name}.json"
        if name in self.files:
            raise PicketError(f"{path} and {self.files[name].path} both become {name}. Give the project another name in its compose file")
        self.files[name], self.directories[name], self.notes[name] = project.manifest, path, project.notes
        self.warnings += project.warnings

    def manifests(self) -> Dict[str, Source]:
        return {name: source for name, source in self.files.items() if directory.is_manifest(name)}

    def has_only_defaults(self, name: str) -> bool:
        return directory.is_manifest(name) and list(agreement.objects_of(self.files[name].content)) == [FLEET_DEFAULTS]

    def summary(self) -> Json:
        return {
            "digests": {name: directory.digest(source.content) for name, source in self.files.items()},
            "confidential": [name for name, source in self.files.items() if source.confidential],
            "rendered": [name for name, source in self.files.items() if source.from_open_template],
        }

    def state_digest(self) -> str:
        summary = self.summary()
        return directory.wanted_state(summary["digests"], set(summary["confidential"]), set(summary["rendered"])).digest(shared.salt())

    def payload(self, with_contents: List[str], variables: Json) -> str:
        """Returns one opaque value, because Ansible searches a module's output for every part of an option that has no_log."""
        fields = {
            **self.summary(),
            "contents": {name: base64.b64encode(self.files[name].content).decode() for name in with_contents},
            "first": [name for name in with_contents if self.has_only_defaults(name)],
            "origins": {name: sources.origin(self.directories[name], variables) for name in with_contents},
        }
        return base64.b64encode(json.dumps(fields).encode()).decode()


def gather(reader: Reader, options: Json) -> Delivery:
    delivery = Delivery()
    if options["state"] == "absent":
        return delivery
    if options["src"] or not options["projects"]:
        delivery.add_manifests(reader, options)
    for path in options["projects"]:
        delivery.add_project(reader, options["command"], reader.resolve(path).resolve())
    return delivery


class ActionModule(ReportingAction):
    """The option known has what the role has learned, such as the digest of the door's files; see check_manifests.yml."""

    module = "manifests"

    def execute(self, task_vars: Json) -> Json:
        _, options = self.validate_argument_spec(OPTIONS)
        known = options["known"]
        reader = Reader(self, task_vars, known.get("absent_doors", []))
        delivery = gather(reader, options)
        arguments = {name: value for name, value in options.items() if name not in ("command", "projects", "known")}
        arguments["hosts"] = known.get("hosts", [])
        arguments["protects"] = known.get("protects", False)

        needs_plan = options["prune_follows"] or arguments["hosts"]
        if known.get("digest") == delivery.state_digest() and not needs_plan:
            result: Json = {"changed": False, "copied": [], "removed": [], "unmanaged": []}
        else:
            result = self.call_silently({**arguments, "payload": delivery.payload([], task_vars)}, task_vars)

        # The role manages one fleet, but another play can have the doors of several.
        scope = [self._task._uuid, "" if known else result.get("authority")]
        contents = {name: source.content for name, source in delivery.manifests().items()}
        if contents and not self._task.loop:
            agreement.compare_with_first_door(scope, task_vars["inventory_hostname"], contents)
        if options["plan"] and shared.is_first(["variables", options["src"], delivery.state_digest()]):
            delivery.warnings += Comparison(reader.host_values, list(delivery.manifests().values())).warnings()

        if "missing" in result:
            result = self.call_silently({**arguments, "payload": delivery.payload(result["missing"], task_vars)}, task_vars)
        if "missing" in result:
            raise PicketError(f"Another program is changing {directory.DIRECTORY}, so nothing was copied. Run the task again")
        result.pop("authority", None)
        if known.get("is_partial") and any(step.get("hosts") for step in result.get("plan", [])):
            result["cautions"].append(WHOLE_FLEET)
        self.report(result, delivery, options["plan"], scope)
        if result.get("unmanaged") and (options["plan"] or self._task.check_mode):
            kept = f"{task_vars['inventory_hostname']} keeps files, because Ansible has no record of copying them"
            self.caution([f"{kept}: {shortlist(result['unmanaged'], 20)}. To remove them, set picket_manifests_exclusive=true (exclusive)"])
        return result

    def report(self, result: Json, delivery: Delivery, with_advice: bool, scope: object) -> None:
        """Doors can have different files, so each of them makes a plan. What another door has printed is left out."""

        def new(items: List[str]) -> List[str]:
            return [item for item in items if shared.is_first([scope, item])]

        if with_advice:
            self.caution_once(delivery.warnings)
            self.show(new(["\n".join(delivery.notes[name]) for name in result.get("copied", []) if delivery.notes.get(name)]))
        self.show(new(result.pop("lines", [])))
        self.caution(new(result.pop("cautions", [])))
        diffs = result.pop("diff", [])
        if self._task.diff:
            result["diff"] = [diff for diff in diffs if shared.is_first([scope, diff])]
