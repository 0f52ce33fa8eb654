"""Warns about the variables of a template that differ between the hosts which its objects reach. It connects to no host."""

import json
import re
from functools import cached_property
from typing import Dict, Iterator, List, Set, Tuple

from ansible.errors import AnsibleError

from ..module_utils.picket import Json, PicketError, shortlist
from . import agreement
from .check import Source
from .mentions import INDIRECTIONS, mentioned, texts_in
from .placement import Placement, mapping_at
from .rendering import Reader

# A template is rendered with at most this many other values of a variable, to see whether the variable affects an object.
MAX_PROBES = 5
# These are the same for all hosts, or no template may depend on them.
NOT_COMPARED = {"groups", "omit", *agreement.HOST_VARIABLES}
ABSENT = object()

HostValue = Tuple[str, str]  # the names of a variable and of the host whose value is meant


def is_same(a: object, b: object) -> bool:
    try:
        return a is b or a == b  # a comparison decrypts a vaulted value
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


class Comparison:
    """Compares the variables of the door that has rendered the templates with those of the other hosts."""

    def __init__(self, reader: Reader, manifests: List[Source]) -> None:
        self.reader, self.manifests = reader, manifests
        self.variables = reader.variables
        self.door = self.variables["inventory_hostname"]
        self.unreadable: List[str] = []

    @cached_property
    def inventory(self) -> Dict[str, Json]:
        """The variables of each host. They are not rendered, because that would run their lookups."""
        inventory = {}
        for host in sorted({self.door, *agreement.fleet_hosts(self.variables)}):
            try:
                inventory[host] = self.variables["hostvars"].raw_get(host)
            except AnsibleError:  # a file of another team is vaulted
                self.unreadable.append(host)
        return inventory

    @cached_property
    def hosts(self) -> List[str]:
        return [host for host in agreement.fleet_hosts(self.variables) if host in self.inventory]

    @cached_property
    def placement(self) -> Placement:
        return Placement(self.variables, self.hosts)

    @cached_property
    def objects(self) -> Dict[str, Json]:
        return {name: item for source in self.manifests for name, item in agreement.objects_of(source.content).items()}

    def warnings(self) -> Iterator[str]:
        for source in self.manifests:
            for name in sorted(self.variables_of(source)) if source.is_rendered else []:
                yield from self.compare(source, name)
        if self.unreadable:
            yield f"The variables of the templates are not compared with those of {shortlist(self.unreadable)}, which this run cannot read"

    def variables_of(self, source: Source) -> Set[str]:
        """A template that includes other text may use any variable of the user."""
        words = mentioned([self.reader.read(source.path).content.decode(errors="replace")], self.variables)
        defined = {name for variables in self.inventory.values() for name in variables} - NOT_COMPARED
        if words.isdisjoint(INDIRECTIONS):
            return defined & words
        others = [name for name in sorted(defined - words) if not name.startswith(("ansible_", "picket_"))]
        differing = {name: self.differing_hosts(name) for name in others}
        return (defined & words).union(self.used_among(source, [(name, hosts[0]) for name, hosts in differing.items() if hosts]))

    def used_among(self, source: Source, values: List[HostValue]) -> List[str]:
        """Tries many variables at once, because each rendering runs the template's lookups, and a cloud's inventory has dozens."""
        if not values:
            return []
        try:
            if not self.changed_objects(source, values):
                return []
        except (AnsibleError, PicketError):
            pass  # one of the values is used
        if len(values) == 1:
            return [values[0][0]]
        half = len(values) // 2
        return self.used_among(source, values[:half]) + self.used_among(source, values[half:])

    def differing_hosts(self, name: str) -> List[str]:
        ours = self.inventory[self.door].get(name, ABSENT)
        if ours is not ABSENT and not is_same(ours, self.variables.get(name)):  # the play overrides it
            return []
        hosts = [host for host in self.hosts if not is_same(ours, self.inventory[host].get(name, ABSENT))]
        if name.startswith("ansible_"):  # a host may have no facts in this run
            return [host for host in hosts if self.inventory[host].get(name)]
        return hosts

    def compare(self, source: Source, name: str) -> Iterator[str]:
        differing = self.differing_hosts(name)
        for changed in self.affected_objects(source, name, differing):
            reached = self.reached_by(changed, differing)
            if not reached:
                continue
            groups = self.variables["groups"]
            ours = describe(sorted(set(self.hosts) - set(differing)), self.hosts, groups) or self.door
            theirs = describe(reached, self.hosts, groups)
            effect = f"{changed} has the value of {self.door} on all hosts"
            yield f"{source.path}: {name} differs between {ours} and {theirs}, but {effect}. {agreement.HOW_TO}"
            return

    def affected_objects(self, source: Source, name: str, hosts: List[str]) -> Iterator[str]:
        """Returns the objects that change with the value of one of these hosts."""
        probed: List[object] = []
        for host in hosts:
            value = self.inventory[host].get(name, ABSENT)
            if len(probed) == MAX_PROBES or any(is_same(value, other) for other in probed):
                continue
            probed.append(value)
            try:
                yield from self.changed_objects(source, [(name, host)])
            except (AnsibleError, PicketError):  # only the doors have a value
                continue

    def with_values(self, values: List[HostValue]) -> Json:
        """Returns the door's variables with the values of other hosts, and with what these values need and the door lacks."""
        replaced = {name for name, _ in values}
        variables = {key: value for key, value in self.variables.items() if key not in replaced}
        for name, host in values:
            theirs = self.inventory[host]
            for key in {name, *mentioned(texts_in(theirs.get(name)), theirs)}.intersection(theirs):
                variables.setdefault(key, theirs[key])
        return {**variables, "vars": variables}

    def changed_objects(self, source: Source, values: List[HostValue]) -> List[str]:
        theirs = agreement.object_digests(self.reader.render_with(source, self.with_values(values)))
        ours = agreement.object_digests(source.content)
        changed = [item for item in sorted({*ours, *theirs}) if ours.get(item) != theirs.get(item)]
        if not changed:
            return []
        again = agreement.object_digests(self.reader.render(source, self.variables))
        return [item for item in changed if again.get(item) == ours.get(item)]  # the other objects have a random value

    def reached_by(self, name: str, hosts: List[str]) -> List[str]:
        """Returns those of the hosts that may get an object. Any object but a workload reaches the hosts of the workloads that name it."""
        item = self.objects.get(name, {})
        users = [item] if pod_spec(item) else self.workloads_naming(name.rpartition("/")[2])
        if not users:
            return hosts
        return [host for host in hosts if any(self.placement.may_run(pod_spec(user), host) for user in users)]

    def workloads_naming(self, name: str) -> List[Json]:
        mention = re.compile(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])")
        return [item for item in self.objects.values() if pod_spec(item) and mention.search(json.dumps(item["spec"]))]
