"""Finds out from the examined hosts whether a run may continue, which hosts are doors, and which other hosts it must ask."""

from typing import List

from ..module_utils.picket import Json, PicketError, shortlist
from . import issuing, refusals
from .inventory import DEFAULT_DOORS, Host, Inventory, is_examined

DEFAULT_FLEET = "picket"
# What the result of host_info has for a host without keys.
NO_KEYS = {"fingerprints": {}, "certificate": "", "configured_fleet": "", "nodes": {}}


def hosts_of_role(variables: Json, entry: Json) -> List[str]:
    """Returns the hosts that run the role's tasks together with the current host. entry is its result of the action plugin enter."""
    batch: List[str] = variables["ansible_play_batch"]
    if not entry:
        return batch
    if not entry["in_lockstep"]:
        return [variables["inventory_hostname"]]
    return [name for name in batch if variables["hostvars"].raw_get(name).get("picket_entry", {}).get("run") == entry["run"]]


class Survey:
    """options are those of the action plugin survey."""

    def __init__(self, options: Json, variables: Json) -> None:
        self.options = options
        names = hosts_of_role(variables, options["entry"])
        self.excluded = sorted(set(variables["ansible_play_batch"]) - set(names))
        results = {name: variables["hostvars"][name].get("picket_host") for name in names}
        examined = {name: result for name, result in results.items() if is_examined(result)}
        directories = [info["settings"]["picket_pki_dir"] for info in examined.values()]
        self.inventory = Inventory(variables, options["directory"] or max(directories, default=""), options["has_token"])
        self.inventory.trusts_directory = not options["only_doors"]
        hosts = self.inventory.hosts
        self.batch = [hosts[name] for name in results if name in hosts]
        for name in filter(hosts.__contains__, examined):
            self.inventory.learn(name, self.as_it_will_be(examined[name]))

        earlier = options["earlier"]
        self.asked: List[str] = earlier.get("asked", []) + earlier.get("witnesses", [])
        self.answers: Json = {**earlier.get("answers", {}), **{answer["item"]: answer for answer in options["answers"]}}
        for name, answer in self.answers.items():
            if is_examined(answer):
                info = {**examined.get(name, {}), **answer}
                self.inventory.learn(name, self.as_it_will_be(info) if name in results else info)

        self.examined = [host for host in self.batch if host.name in examined]
        self.members = [host for host in hosts.values() if host.is_member]
        self.unreachable = set(variables["ansible_play_hosts_all"]) - set(variables["ansible_play_hosts"])
        self.is_offline = any(not host.is_managed for host in self.examined or self.members or self.batch)
        may_use_keys = self.inventory.keys is not None and not options["only_doors"]
        self.compares_keys = may_use_keys and (self.is_offline or options["signs"])
        self.uses_keys = self.compares_keys and options["needs_keys"]
        self.needs_doors = options["needs_doors"] or (self.uses_keys and options["may_add_doors"])

    def as_it_will_be(self, info: Json) -> Json:
        """A host of the run whose keys are overwritten counts as new: its role in another fleet means nothing."""
        keys = self.inventory.keys
        if not self.options["overwrite"] or keys is None:
            return info
        is_foreign = not keys.exists() or bool(keys.unknown_subjects(info))
        return {**info, **NO_KEYS} if is_foreign else info

    def check(self) -> None:
        keys = self.inventory.keys
        if self.options["needs_keys"] and not self.options["only_doors"]:
            refusals.check_same_settings([host for host in self.examined if not host.is_managed])
        if keys and self.uses_keys:
            refusals.check_keys(self.members, keys)
        elif keys and self.compares_keys:
            refusals.check_same_fleet(self.members, keys)

        fleet = self.options["fleet"]
        is_written = self.options["may_add_doors"] and self.is_offline
        if is_written or fleet != DEFAULT_FLEET:
            renamed = self.batch if self.options["overwrite"] else []
            refusals.check_name([host for host in self.members if host not in renamed], fleet)

    def check_new_fleet(self) -> None:
        """A host that accepts the connection, but cannot be examined, may belong to a fleet."""
        keys = self.inventory.keys
        is_new = self.uses_keys and keys is not None and not keys.exists() and not self.members
        errors = [f"{name}: {answer['error']}" for name, answer in self.answers.items() if answer.get("error")]
        if is_new and errors and not self.options["overwrite"]:
            raise PicketError(
                f"picket_pki_dir has no CA, and it is unknown whether other hosts belong to a fleet. {errors[0]}. Correct that. "
                "If the fleet is new, add -e picket_overwrite_keys=true"
            )

    def witnesses(self) -> List[str]:
        """Returns the next hosts to ask, because those of the run do not know enough. Each round asks more hosts than the last."""
        if self.options["is_brief"] and len(self.asked) > DEFAULT_DOORS:
            return []
        done = self.unreachable.union(self.asked)
        return [host.name for host in self.useful_hosts() if host.name not in done][: 3 * len(self.asked) + 1]

    def useful_hosts(self) -> List[Host]:
        inventory, named = self.inventory, self.options["doors"]
        unknown = [host for host in inventory.hosts.values() if host.info is None]
        likely = named or inventory.doors(may_add=False)
        unknown.sort(key=lambda host: host.name not in likely)
        if not unknown:
            return []
        has_keys_to_compare = self.compares_keys and inventory.keys is not None and inventory.keys.exists()
        if (self.uses_keys or has_keys_to_compare) and not self.members:
            return unknown
        if named and self.examined:
            return []

        # Any running member can list the fleet's hosts.
        if not inventory.nodes:
            running = [host for host in self.members if host.is_running][:DEFAULT_DOORS]
            if self.needs_doors:
                return running + unknown
            return running if self.options["may_add_doors"] else []

        lacks_door = any(inventory.nodes[node] for node in inventory.unclaimed_nodes)
        return [host for host in unknown if inventory.node_of(host) not in inventory.nodes] if lacks_door and self.needs_doors else []

    def doors(self) -> List[str]:
        named: List[str] = self.options["doors"]
        if any(name not in self.inventory.hosts for name in named):
            raise PicketError(f"picket_doors must list hosts of the group picket, not {', '.join(named)}")
        doors = named or self.inventory.doors(self.options["may_add_doors"])
        if doors or not self.needs_doors:
            return doors
        raise PicketError(f"No door is known: {self.advice_without_doors()}")

    def advice_without_doors(self) -> str:
        reported = [node for node, is_door in self.inventory.nodes.items() if is_door]
        if reported:
            return (
                f"the fleet's doors are {shortlist(reported)}, but the group picket has no such host. Add a door to the "
                "inventory, or set picket_node to the name that it has in the fleet"
            )

        # A token shows that a fleet exists, and a silent host may belong to one.
        new_hosts = [host for host in self.examined if not host.has_token]
        may_have_fleet = bool(self.members or self.silent_hosts())
        if may_have_fleet or not new_hosts:
            return "set picket_doors"
        if self.inventory.keys is None:
            return f"{new_hosts[0].name} {issuing.HOW_TO_GET_KEYS}"
        return f"{new_hosts[0].name} is not in a fleet yet. First run the playbook site without --tags"

    def is_in_fleet(self, host: Host) -> bool:
        if host.info:
            return host.is_member
        inventory = self.inventory
        return not inventory.nodes or inventory.node_of(host) in inventory.nodes or host.name in inventory.unidentified_hosts

    def result(self) -> Json:
        witnesses = self.witnesses()
        if witnesses:
            return {"witnesses": witnesses, "asked": self.asked, "answers": self.answers}
        self.check_new_fleet()
        members = [host for host in self.batch if self.is_in_fleet(host)]
        return {
            "witnesses": [],
            "excluded": self.excluded,
            "doors": self.doors(),
            "present": self.inventory.doors(may_add=False),
            "members": [host.name for host in members],
            "names": {name: self.inventory.node_of(host) for name, host in self.inventory.hosts.items()},
            "confirmed": [host.name for host in members if host.info or self.inventory.node_of(host) in self.inventory.nodes],
            "connected": [self.inventory.node_of(host) for host in self.examined],
            "issued": [host.name for host in self.batch if self.inventory.keys and not host.is_managed],
        }

    def silent_hosts(self) -> List[str]:
        return sorted(self.unreachable.union(name for name in self.asked if not is_examined(self.answers.get(name))))
