"""Only for the role: compares the controller's keys with those of the examined hosts, and finds the doors. It connects to no host."""

from collections.abc import Mapping
from typing import List

from ansible.errors import AnsibleError

from ..module_utils.picket import Json, PicketError, shortlist
from ..plugin_utils import certificate
from ..plugin_utils.inventory import DEFAULT_DOORS, Host, Inventory, is_examined
from ..plugin_utils.key_directory import KeyDirectory
from ..plugin_utils.reporting import ReportingAction

OPTIONS = {
    "directory": {"type": "str", "default": ""},
    "fleet": {"type": "str", "default": ""},  # empty if the run does not configure hosts, and the user has not set a name
    "doors": {"type": "list", "elements": "str", "default": []},  # those that the user has named
    "has_token": {"type": "bool", "default": False},
    "only_doors": {"type": "bool", "default": False},  # the run uses no keys, and most of its hosts were not examined
    "signs": {"type": "bool", "default": False},  # the run uses the directory even if picketd maintains all certificates
    "may_add_doors": {"type": "bool", "default": False},
    "is_brief": {"type": "bool", "default": False},  # the run needs no host, so it asks only a few
    "needs_doors": {"type": "bool", "default": False},
    "overwrite": {"type": "bool", "default": False},
    "earlier": {"type": "dict", "default": {}},  # the result of the last round
    "answers": {"type": "list", "elements": "dict", "default": []},  # of the witnesses of that round
}
SHARING = "Get the current directory from the controller that has last changed the fleet's keys"
LAST_RESORT = "If all copies are lost, see the section on teams in the manual's page on Ansible"


def fleet_of(host: Host) -> str:
    own = host.own_certificate
    return str(host.info and host.info["configured_fleet"]) or (own.fleet if own else "")


def check_name(members: List[Host], fleet: str) -> None:
    others = [host for host in members if fleet_of(host) not in ("", fleet)]
    if others:
        name = fleet_of(others[0])
        hosts = shortlist([host.name for host in others])
        raise PicketError(f"picket_fleet is {fleet}, but the fleet of {hosts} is {name}. Check the inventory, or set picket_fleet: {name}")


def check_keys(members: List[Host], keys: KeyDirectory) -> None:
    if not keys.exists():
        hosts = shortlist([host.name for host in members])
        raise PicketError(
            f"picket_pki_dir ({keys.path}) has no CA, but these hosts belong to a fleet: {hosts}. Correct the path, or get the directory from "
            f"the controller that manages the fleet. A run with --tags picket_manifests needs no keys. {LAST_RESORT}"
        )
    unknown = {host.name: keys.unknown_subjects(host.info or {}) for host in members}
    differing = [host for host in members if unknown[host.name]]
    if not differing:
        return
    hosts = shortlist([host.name for host in differing])
    subjects = " and ".join(unknown[differing[0].name])
    own = certificate.parse((differing[0].info or {})["certificate"])
    shares_keys = len(unknown[differing[0].name]) == 1 or (own is not None and own.signer in (keys.signer, keys.next_signer))
    if shares_keys:
        raise PicketError(
            f"picket_pki_dir ({keys.path}) is stale: the {subjects} of {hosts} have changed since it was copied. {SHARING}. {LAST_RESORT}"
        )
    if len(differing) < len(members):
        raise PicketError(
            f"The {subjects} of {hosts} are not those in picket_pki_dir ({keys.path}), which the other hosts use. Remove these hosts from the "
            "inventory, or move them into this fleet with --limit and -e picket_overwrite_keys=true"
        )
    raise PicketError(
        f"picket_pki_dir ({keys.path}) is stale, or belongs to another fleet: it has other {subjects} than {hosts}. Check the path. "
        f"{SHARING}. {LAST_RESORT}"
    )


class Survey:
    def __init__(self, options: Json, variables: Json) -> None:
        self.options = options
        self.inventory = Inventory(variables, options["directory"], options["has_token"])
        hosts = self.inventory.hosts
        self.batch = [hosts[name] for name in variables["ansible_play_batch"] if name in hosts]
        for host in self.batch:
            info = variables["hostvars"][host.name].get("picket_host")
            if is_examined(info):
                self.inventory.learn(host.name, info)

        earlier = options["earlier"]
        self.asked: List[str] = earlier.get("asked", []) + earlier.get("witnesses", [])
        self.answers: Json = {**earlier.get("answers", {}), **{answer["item"]: answer for answer in options["answers"] if is_examined(answer)}}
        for name, answer in self.answers.items():
            self.inventory.learn(name, answer)
        self.members = [host for host in hosts.values() if host.is_member]
        self.unreachable = set(variables["ansible_play_hosts_all"]) - set(variables["ansible_play_hosts"])

        concerned = [host for host in self.batch if host.info] or self.members or self.batch
        self.is_offline = any(not host.is_managed for host in concerned)
        may_use_keys = self.inventory.keys is not None and not options["only_doors"]
        self.uses_keys = may_use_keys and (self.is_offline or options["signs"])
        self.needs_doors = options["needs_doors"] or (self.uses_keys and options["may_add_doors"])

    def check(self) -> None:
        if self.options["overwrite"] or not self.members:
            return
        if self.uses_keys and self.inventory.keys:
            check_keys(self.members, self.inventory.keys)
        if self.options["fleet"] and self.is_offline:
            check_name(self.members, self.options["fleet"])

    def witnesses(self) -> List[str]:
        """Returns the next hosts to ask, because those of the run do not know enough. Each round asks more hosts than the last."""
        lacks_keys = self.uses_keys and not self.members
        lacks_doors = self.needs_doors and not self.options["doors"] and not self.inventory.nodes
        has_given_up = self.options["is_brief"] and len(self.asked) > DEFAULT_DOORS
        if has_given_up or not (lacks_keys or lacks_doors):
            return []
        done = self.unreachable.union(self.asked)
        candidates = [name for name, host in self.inventory.hosts.items() if host.info is None and name not in done]
        likely = self.options["doors"] or self.inventory.doors(may_add=False)
        candidates.sort(key=lambda name: name not in likely)
        return candidates[: 3 * len(self.asked) + 1]

    def doors(self) -> List[str]:
        named: List[str] = self.options["doors"]
        if any(name not in self.inventory.hosts for name in named):
            raise PicketError(f"picket_doors must list hosts of the group picket, not {', '.join(named)}")
        doors = named or self.inventory.doors(self.options["may_add_doors"])
        if doors or not self.needs_doors:
            return doors
        reported = [node for node, is_door in self.inventory.nodes.items() if is_door]
        if reported:
            raise PicketError(
                f"No door is known: the fleet's doors are {shortlist(reported)}, but the group picket has no such host. Add a door to the "
                "inventory, or set picket_node to the name that it has in the fleet"
            )
        raise PicketError("No door is known: set picket_doors")

    def is_in_fleet(self, host: Host) -> bool:
        if host.info:
            return host.is_member
        return not self.inventory.nodes or self.inventory.node_of(host) in self.inventory.nodes

    def result(self) -> Json:
        witnesses = self.witnesses()
        if witnesses:
            return {"witnesses": witnesses, "asked": self.asked, "answers": self.answers}
        members = [host for host in self.batch if self.is_in_fleet(host)]
        return {
            "witnesses": [],
            "doors": self.doors(),
            "present": self.inventory.doors(may_add=False),
            "members": [host.name for host in members],
            "names": {name: self.inventory.node_of(host) for name, host in self.inventory.hosts.items()},
            "confirmed": [host.name for host in members if host.info or self.inventory.nodes],
            "issued": [host.name for host in self.batch if self.inventory.keys and not host.is_managed],
        }


class ActionModule(ReportingAction):
    _requires_connection = False

    def execute(self, task_vars: Json) -> Json:
        _, options = self.validate_argument_spec(OPTIONS)
        options["fleet"] = self.configured_fleet(task_vars) or options["fleet"]
        survey = Survey(options, task_vars)
        try:
            survey.check()
        except PicketError as error:
            raise PicketError(f"No host was changed. {error}") from None
        result = survey.result()
        if result["witnesses"]:
            return result

        keys = survey.inventory.keys
        if keys and survey.uses_keys and keys.exists() and not (self._task.check_mode or options["overwrite"]):
            keys.remember(host.info or {} for host in survey.members)
        silent = sorted(survey.unreachable.union(survey.asked) - set(survey.answers))
        if survey.uses_keys and silent and not survey.members:
            self.caution([f"These hosts do not answer, so picket_pki_dir was not compared with their keys: {shortlist(silent)}"])
        strangers = [host.name for host in survey.batch if host.name not in result["members"]]
        if options["only_doors"] and strangers:
            self.show([f"Not in the fleet: {shortlist(strangers, 20)}. Remove them from the inventory, or add them with a run without --tags"])
        return result

    def configured_fleet(self, variables: Json) -> str:
        """Returns the name in picket_config, which overrides picket_fleet. The rest of that variable may need facts."""
        try:
            config = self._templar.template(variables["picket_config_map"])
        except AnsibleError:
            config = variables["picket_config"]
        cluster = config.get("cluster") if isinstance(config, Mapping) else None
        return str(self._templar.template(cluster.get("name", ""))) if isinstance(cluster, Mapping) else ""
