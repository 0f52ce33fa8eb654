"""picketd.picket.per_group."""

DOCUMENTATION = r"""
name: per_group
short_description: List the values that each group of hosts has for some variables
description:
  - Divides hosts into groups by the first variable, and returns a row for each group, with its value of each variable.
  - Fails if a host lacks one of the variables, or if two hosts of a group have different values.
author: The picket authors
options:
  _input:
    description: The C(hostvars) of the hosts.
    type: list
    elements: dict
    required: true
  _names:
    description: The names of the variables, as positional arguments. The first variable has the name of a host's group.
    type: list
    elements: str
    required: true
"""

EXAMPLES = r"""
# [["db", "debug"], ["other", "info"]]
levels: "{{ groups.picket | map('extract', hostvars) | picketd.picket.per_group('tier', 'log_level') }}"
"""

RETURN = r"""
_value: {description: The rows in the order of the groups' names., type: list, elements: list}
"""

from typing import Any, Callable, Dict, Iterable, List, Mapping

from ansible.errors import AnsibleFilterError


def row_of(host: Mapping[str, Any], names: List[str]) -> List[Any]:
    for name in names:
        if name not in host:
            raise AnsibleFilterError(f"{host['inventory_hostname']} has no variable {name}. Give it a default in group_vars/all.yml")
    return [host[name] for name in names]


def per_group(hosts: Iterable[Mapping[str, Any]], key: str, *others: str) -> List[List[Any]]:
    """No message has the value of another variable than the first, because it may be a password."""
    names = [key, *others]
    rows: Dict[str, List[Any]] = {}
    first_hosts: Dict[str, str] = {}
    for host in hosts:
        row = row_of(host, names)
        group = str(row[0])
        first_row = rows.setdefault(group, row)
        first_host = first_hosts.setdefault(group, host["inventory_hostname"])
        differing = [name for index, name in enumerate(names) if row[index] != first_row[index]]
        if differing:
            raise AnsibleFilterError(
                f"{differing[0]} differs between {first_host} and {host['inventory_hostname']}, although both have {key}: {group}. "
                f"Give one of them another {key}"
            )
    return [rows[group] for group in sorted(rows)]


class FilterModule:
    def filters(self) -> Dict[str, Callable[..., Any]]:
        return {"per_group": per_group}
