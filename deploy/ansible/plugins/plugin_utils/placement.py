"""Finds out from the inventory alone on which hosts a DaemonSet may run. A label that no host has there may still be set by hand."""

from collections.abc import Mapping
from functools import cached_property
from typing import Any, Dict, List, Optional, Set

import yaml
from ansible.errors import AnsibleError

from ..module_utils.picket import Json
from .inventory import is_rendered
from .mentions import may_use_facts, mentioned, texts_in

Labels = Dict[str, Optional[str]]  # a value is None if it needs facts that the run has not gathered
HOSTNAME = "kubernetes.io/hostname"


def label_value(value: object) -> Optional[str]:
    if isinstance(value, bool):
        return str(value).lower()
    return str(value) if is_rendered(value) else None


class Settings:
    """The labels and taints that the role gives to the hosts of the inventory."""

    def __init__(self, variables: Json) -> None:
        self.variables = variables
        self.own = variables["hostvars"].raw_get(variables["inventory_hostname"])

    def setting(self, host: Any, name: str) -> Any:
        """A value that the current host does not have from the inventory is that of the play, or else the role's empty default."""
        current = self.variables.get(name)
        is_set_by_play = self.own[name] != current if name in self.own else bool(current)
        value = current if is_set_by_play else host.get(name)
        return yaml.safe_load(value) if isinstance(value, str) else value

    def values(self, name: str, per_group: str, per_host: str) -> List[Any]:
        """Returns the values of a host's groups, and then its own value."""
        host = self.variables["hostvars"][name]
        by_group = self.setting(host, per_group)
        of_groups = [by_group[group] for group in host["group_names"] if group in by_group] if isinstance(by_group, Mapping) else []
        return [*of_groups, self.setting(host, per_host)]

    def labels(self, name: str) -> Labels:
        try:
            parts = [part for part in self.values(name, "picket_group_labels", "picket_labels") if isinstance(part, Mapping)]
            config = self.setting(self.variables["hostvars"][name], "picket_config")
            parts.append(mapping_at(config, "node", "labels"))
            return {str(key): label_value(value) for part in parts for key, value in part.items() if is_rendered(key)}
        except (AnsibleError, yaml.YAMLError):  # they need facts, or the host's own task reports the error
            return {}

    def labels_need_facts(self, name: str) -> bool:
        """Without the host's facts, such a label may have the value of a default filter."""
        host = self.variables["hostvars"].raw_get(name)
        texts = texts_in([host.get(setting) for setting in ("picket_labels", "picket_group_labels", "picket_config")])
        return may_use_facts(mentioned(texts, host), host)

    def taints(self, name: str) -> List[str]:
        try:
            parts = self.values(name, "picket_group_taints", "picket_taints")
            return [str(taint) for part in parts if isinstance(part, list) for taint in part if is_rendered(taint)]
        except (AnsibleError, yaml.YAMLError):
            return []


def mapping_at(tree: object, *keys: str) -> Json:
    """Returns an empty mapping for a field that is missing or null."""
    for key in keys:
        tree = tree.get(key) if isinstance(tree, dict) else None
    return tree if isinstance(tree, dict) else {}


def list_at(parent: Json, key: str) -> List[Any]:
    value = parent.get(key)
    return value if isinstance(value, list) else []


def tolerates(toleration: Json, taint: str) -> bool:
    pair, _, effect = taint.rpartition(":")
    key, _, value = pair.partition("=")
    if toleration.get("effect") not in (None, "", effect):
        return False
    if toleration.get("operator") == "Exists":
        return toleration.get("key") in (None, "", key)
    return bool(toleration.get("key") == key and toleration.get("value", "") == value)


class Placement:
    def __init__(self, variables: Json, hosts: List[str]) -> None:
        self.settings = Settings(variables)
        self.labels = {host: self.settings.labels(host) for host in hosts}
        self.nodes = variables.get("picket_survey", {}).get("names", {})

    @cached_property
    def known_keys(self) -> Set[str]:
        return {key for labels in self.labels.values() for key in labels}

    def may_match(self, host: str, requirement: Json) -> bool:
        key, values = requirement["key"], list_at(requirement, "values")
        labels = {**self.labels[host], HOSTNAME: self.nodes.get(host)}
        is_unknown = labels[key] is None if key in labels else key not in self.known_keys
        if is_unknown:
            return True
        value = labels.get(key)
        outcomes = {"In": value in values, "NotIn": value not in values, "Exists": value is not None, "DoesNotExist": value is None}
        return outcomes.get(requirement["operator"], True)

    def may_run(self, pod: Json, host: str) -> bool:
        """pod is the spec of a valid pod template."""
        selector = [{"key": key, "operator": "In", "values": [value]} for key, value in mapping_at(pod, "nodeSelector").items()]
        affinity = mapping_at(pod, "affinity", "nodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution")
        alternatives = [selector + list_at(term, "matchExpressions") for term in list_at(affinity, "nodeSelectorTerms")] or [selector]
        is_selected = any(all(self.may_match(host, requirement) for requirement in requirements) for requirements in alternatives)

        taints = [taint for taint in self.settings.taints(host) if not taint.endswith(":PreferNoSchedule")]
        tolerations = list_at(pod, "tolerations")
        return is_selected and all(any(tolerates(toleration, taint) for toleration in tolerations) for taint in taints)
