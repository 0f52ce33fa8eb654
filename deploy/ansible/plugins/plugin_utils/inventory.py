"""The hosts of the group picket, with what is known about each of them."""

from collections.abc import Mapping
from functools import cached_property
from typing import Any, Dict, List, Optional, Set

from ansible.errors import AnsibleError

from ..module_utils.picket import Json
from . import certificate
from .key_directory import KeyDirectory

DEFAULT_DOORS = 3


def is_examined(result: object) -> bool:
    """A task that was skipped or has failed also leaves a result."""
    return isinstance(result, Mapping) and "fingerprints" in result


def is_same_name(inventory_name: str, node: str) -> bool:
    """Reports whether the names are equal, or one is the other with a domain."""
    longer, shorter = sorted([inventory_name.lower(), node], key=len, reverse=True)
    return longer == shorter or longer.startswith(shorter + ".")


def is_rendered(value: object) -> bool:
    """Before ansible-core 2.19, hostvars has the text of a template that needs an undefined variable."""
    return isinstance(value, (str, int, float)) and "{{" not in str(value)


def variable_of(variables: Any, name: str) -> Any:
    """Returns None if a host's variable is undefined, or needs facts that the run has not gathered."""
    try:
        value = variables.get(name)
    except AnsibleError:
        return None
    return value if isinstance(value, (str, int, Mapping)) else None


class Host:
    def __init__(self, name: str, variables: Any, token_of_play: bool) -> None:
        self.name = name
        node = variable_of(variables, "picket_node")
        self.given_node = str(node) if is_rendered(node) else ""
        token = variable_of(variables, "picket_join_token")
        self.has_token = token_of_play if token is None and "picket_join_token" not in variables else token != ""
        self.info: Optional[Json] = None  # the result of host_info

    @property
    def is_member(self) -> bool:
        """Reports whether the host is known to have the keys of a fleet."""
        return self.info is not None and any(self.info["fingerprints"].values())

    @property
    def is_managed(self) -> bool:
        """Reports whether picketd maintains the host's certificates."""
        return self.has_token or (self.info is not None and "managed" in self.info["pki"])

    @property
    def is_running(self) -> bool:
        return self.info is not None and bool(self.info["units"]["picketd.service"]["active"])

    @property
    def own_certificate(self) -> Optional[certificate.Certificate]:
        return certificate.parse(self.info["certificate"]) if self.info else None


class Inventory:
    def __init__(self, variables: Json, directory: str, has_token: bool) -> None:
        """has_token is about the current host. A token that is not in its hostvars is set by the play, for all hosts."""
        hostvars = variables["hostvars"]
        token_of_play = has_token and "picket_join_token" not in hostvars[variables["inventory_hostname"]]
        self.hosts = {name: Host(name, hostvars[name], token_of_play) for name in variables["groups"].get("picket", [])}
        self.keys = KeyDirectory(directory) if directory else None
        self.trusts_directory = True  # false if the run does not compare the directory with the fleet
        self.nodes: Dict[str, bool] = {}  # for each host of the fleet whether it is a door, if a host has reported that
        self.node_labels: Dict[str, str] = {}  # for the same hosts, as "a=b,c=d"
        self.nodes_by_short_name: Dict[str, List[str]] = {}

    def learn(self, name: str, info: Json) -> None:
        self.hosts[name].info = info
        if self.nodes:
            return
        self.nodes = info.get("nodes", {})
        self.node_labels = info.get("node_labels", {})
        for node in self.nodes:
            self.nodes_by_short_name.setdefault(node.partition(".")[0], []).append(node)

    def node_of(self, host: Host) -> str:
        """Returns the name that a host has in the fleet, or will get."""
        if host.own_certificate:
            return host.own_certificate.node
        if host.given_node:
            return host.given_node
        if host.info:
            return str(host.info["default_node"])
        full = host.name.lower()
        if full in self.nodes:
            return full
        similar = self.nodes_by_short_name.get(full.partition(".")[0], [])
        return next((node for node in similar if is_same_name(full, node) and node not in self.hosts), full)

    @cached_property
    def unclaimed_nodes(self) -> Set[str]:
        """The hosts of the fleet that have a name which the inventory does not show, for example from a fact."""
        return set(self.nodes) - {self.node_of(host) for host in self.hosts.values()}

    @cached_property
    def unidentified_hosts(self) -> Set[str]:
        """The hosts that were not asked, and may be one of the unclaimed nodes."""
        nameless = [host for host in self.hosts.values() if host.info is None and not host.given_node]
        return {host.name for host in nameless if self.unclaimed_nodes and self.node_of(host) not in self.nodes}

    def is_door(self, host: Host) -> bool:
        """The host's newest certificate decides. For a host that was not asked, the fleet knows better than the controller."""
        node = self.node_of(host)
        if host.info is None and node in self.nodes:
            return self.nodes[node]
        own = host.own_certificate
        uses_directory = self.trusts_directory or host.info is None
        newest = self.keys.newest_certificate(node, own) if self.keys and uses_directory else own
        return newest is not None and newest.is_door

    def doors(self, may_add: bool) -> List[str]:
        """A door remains a door wherever it is in the inventory. A plain host becomes a door only while there are too few."""
        present = [name for name, host in self.hosts.items() if self.is_door(host)]
        is_from_init = any(self.hosts[name].is_managed for name in present)
        if not may_add or self.keys is None or is_from_init:
            return present
        candidates = [name for name, host in self.hosts.items() if name not in present and not host.is_managed]
        return present + candidates[: max(DEFAULT_DOORS - len(present), 0)]
