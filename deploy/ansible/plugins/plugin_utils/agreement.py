"""Checks that all doors get the same objects. The fleet has one version of each object, whichever door has written it last."""

import json
from typing import Dict, List, Optional

import yaml

from ..module_utils.directory import digest
from ..module_utils.picket import Json, PicketError, object_name
from . import shared

HOW_TO = 'See "Give each group its values" in the manual\'s page on Ansible'
PER_HOST = "For values that differ between hosts, use the annotation picket.io/from-node, or overrides"
REMEDY = f"All hosts would get the version of one door. {PER_HOST}. {HOW_TO}. No manifest was copied"


def fleet_hosts(variables: Json) -> List[str]:
    """Without the role, an inventory need not have the group."""
    return list(variables["groups"].get("picket") or variables["ansible_play_hosts_all"])


def objects_of(content: bytes) -> Dict[str, Json]:
    """Returns the objects of a manifest file by their names. All scalars are strings."""
    try:
        documents = list(yaml.load_all(content, Loader=getattr(yaml, "CBaseLoader", yaml.BaseLoader)))
    except yaml.YAMLError:  # such as a stream of JSON objects
        return {"the file": {"digest": digest(content)}}
    objects = {}
    for document in documents:
        for item in document.get("items", [document]) if isinstance(document, dict) else []:
            metadata = item.get("metadata") if isinstance(item, dict) else None
            if not isinstance(metadata, dict):
                continue
            name = object_name({"kind": item.get("kind", ""), "name": metadata.get("name"), "namespace": metadata.get("namespace", "default")})
            objects[name] = item
    return objects


def object_digests(content: bytes) -> Dict[str, str]:
    """Returns a digest for each object, which ignores comments and layout."""
    return {name: digest(json.dumps(item, sort_keys=True).encode()) for name, item in objects_of(content).items()}


def differing_object(ours: Dict[str, str], theirs: Dict[str, str]) -> Optional[str]:
    return next((name for name in sorted(ours) if theirs.get(name, ours[name]) != ours[name]), None)


def compare_with_first_door(scope: object, host: str, contents: Dict[str, bytes]) -> None:
    """Raises an error if the first door of the scope has another version of an object."""

    def describe() -> Json:
        return {"host": host, "files": {name: object_digests(content) for name, content in contents.items()}}

    all_files = digest(json.dumps({name: digest(content) for name, content in contents.items()}, sort_keys=True).encode())
    first = shared.first_value([scope, "objects"], lambda: {**describe(), "digest": all_files})
    if first["digest"] == all_files:
        return
    theirs = {name: value for objects in first["files"].values() for name, value in objects.items()}
    for file, ours in describe()["files"].items():
        name = differing_object(ours, theirs)
        if name:
            raise PicketError(f"In {file}, {name} differs between the doors {first['host']} and {host}. {REMEDY}")
