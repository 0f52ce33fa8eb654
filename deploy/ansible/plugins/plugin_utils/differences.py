"""Compares the variables that a template reads between the hosts. It renders nothing, and connects to no host."""

import json
import re
from functools import cached_property
from typing import Dict, Iterator, List, Optional, Sequence

from ansible.errors import AnsibleError

from ..module_utils.picket import Json, PicketError, shortlist
from . import agreement
from .check import Source
from .placement import Placement, mapping_at
from .usage import ABSENT, Use

# These variables and facts tell hosts apart.
HOST_VARIABLES = ("inventory_hostname", "inventory_hostname_short", "ansible_host", "picket_node", "picket_address")
HOST_FACTS = ("hostname", "nodename", "fqdn", "machine_id")


def identifies_host(use: Use) -> bool:
    is_fact = any(use.name == "ansible_" + fact or use.keys[:2] == ("ansible_facts", fact) for fact in HOST_FACTS)
    return is_fact or use.name in HOST_VARIABLES


def differs(a: object, b: object) -> bool:
    try:
        return a is not b and a != b  # a comparison decrypts a vaulted value
    except AnsibleError:  # this run lacks its password
        return False


def pod_spec(item: Json) -> Json:
    return mapping_at(item, "spec", "template", "spec")


def describe(hosts: List[str], among: List[str], groups: Dict[str, List[str]]) -> str:
    """Names hosts by the groups that have none of the other hosts."""
    rest, everyone = set(hosts), set(among)
    members = {group: everyone.intersection(names) for group, names in groups.items() if group != "ungrouped"}
    parts = []
    for group in sorted(members, key=lambda name: (-len(members[name]), name)):
        if members[group] & rest and members[group].issubset(hosts):
            parts.append("the group " + group)
            rest -= members[group]
    return shortlist(parts + sorted(rest))


class HostValues:
    """The variables of the inventory's hosts, in comparison with those of the door that renders the templates."""

    def __init__(self, variables: Json) -> None:
        self.variables = variables
        self.door = variables["inventory_hostname"]
        self.by_host: Dict[str, Optional[Json]] = {}

    def of(self, host: str) -> Optional[Json]:
        """Returns None if this run cannot read the variables. They are not rendered, because that would run their lookups."""
        if host not in self.by_host:
            try:
                self.by_host[host] = self.variables["hostvars"].raw_get(host)
            except AnsibleError:  # a file of another team is vaulted
                self.by_host[host] = None
        return self.by_host[host]

    def is_missing(self, use: Use, host: str) -> bool:
        return use.value_in(self.of(host) or {}) is ABSENT

    def differing_hosts(self, use: Use, hosts: Sequence[str]) -> List[str]:
        ours = use.value_in(self.of(self.door) or {})
        is_overridden_by_play = ours is not ABSENT and differs(ours, use.value_in(self.variables))
        if is_overridden_by_play:
            return []

        # Without a default, only the doors need a variable. A host may also have no facts in this run.
        counts_absence = use.has_default and not use.name.startswith("ansible_")
        comparable = [host for host in hosts if self.of(host) is not None and (counts_absence or not self.is_missing(use, host))]
        return [host for host in comparable if differs(ours, use.value_in(self.of(host) or {}))]


def check_before_rendering(template: Source, values: HostValues, absent_doors: Sequence[str]) -> List[str]:
    """Refuses a template that gives each door other objects, and returns warnings. The doors of a run compare their objects instead."""
    for use in template.uses:
        if identifies_host(use):
            problem = f"{template.path} depends on the host that renders the template, because it uses {use}"
            if len(agreement.fleet_hosts(values.variables)) > 1:
                raise PicketError(f"{problem}. {agreement.REMEDY}")
            return [f"{problem}. That is refused as soon as the fleet has a second host. {agreement.PER_HOST}"]

    for use in template.uses if absent_doors else ():
        doors = [door for door in values.differing_hosts(use, absent_doors) if not values.is_missing(use, door)]
        if doors and not values.is_missing(use, values.door):
            raise PicketError(f"{template.path} uses {use}, which differs between the doors {values.door} and {doors[0]}. {agreement.REMEDY}")
    return []


class Comparison:
    """Warns about the variables of a template that differ between the hosts which its objects reach."""

    def __init__(self, values: HostValues, manifests: List[Source]) -> None:
        self.values = values
        self.variables = values.variables
        self.manifests = manifests

    @cached_property
    def hosts(self) -> List[str]:
        return [host for host in agreement.fleet_hosts(self.variables) if self.values.of(host) is not None]

    @cached_property
    def placement(self) -> Placement:
        return Placement(self.variables, self.hosts)

    @cached_property
    def workloads(self) -> List[Json]:
        return [item for source in self.manifests for item in agreement.objects_of(source.content).values() if pod_spec(item)]

    def warnings(self) -> Iterator[str]:
        templates = [source for source in self.manifests if source.uses]
        if not templates:
            return

        for template in templates:
            yield from dict.fromkeys(filter(None, (self.compare(template, use) for use in template.uses)))

        unreadable = sorted(set(agreement.fleet_hosts(self.variables)) - set(self.hosts))
        if unreadable:
            yield f"The variables of the templates are not compared with those of {shortlist(unreadable)}, which this run cannot read"

    def compare(self, template: Source, use: Use) -> Optional[str]:
        differing = self.values.differing_hosts(use, self.hosts)
        reached = self.reached_by(template, differing) if differing else []
        if not reached:
            return None

        door = self.values.door
        groups = self.variables["groups"]
        ours = describe(sorted(set(self.hosts) - set(differing)), self.hosts, groups) or door
        theirs = describe(reached, self.hosts, groups)
        return f"{template.path}: {use} differs between {ours} and {theirs}, but all hosts get the value of {door}. {agreement.HOW_TO}"

    def reached_by(self, template: Source, hosts: List[str]) -> List[str]:
        """Returns those of the hosts that may run a workload of the template, or a workload that names one of its other objects."""
        users: List[Json] = []
        for name, item in agreement.objects_of(template.content).items():
            users += [item] if pod_spec(item) else self.workloads_naming(name.rpartition("/")[2])
        if not users:
            return hosts
        return [host for host in hosts if any(self.placement.may_run(pod_spec(user), host) for user in users)]

    def workloads_naming(self, name: str) -> List[Json]:
        mention = re.compile(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])")
        return [item for item in self.workloads if mention.search(json.dumps(item["spec"]))]
