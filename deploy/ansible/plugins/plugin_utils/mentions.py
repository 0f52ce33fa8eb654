"""Finds the variables that Jinja text may use, without rendering it."""

import re
from collections.abc import Mapping
from typing import Iterable, Iterator, Set

from ..module_utils.picket import Json

JINJA = re.compile(r"\{\{.*?\}\}|\{%.*?%\}", re.DOTALL)
WORD = re.compile(r"[A-Za-z_]\w*")
# These variables can be large, and Ansible does not render them.
NOT_RENDERED = {"vars", "hostvars", "groups", "ansible_facts"}
# With these words, a template reads text or variables that cannot be known beforehand.
INDIRECTIONS = {"include", "import", "extends", "template", "vars"}
CONNECTION_VARIABLES = {"ansible_host", "ansible_port", "ansible_user", "ansible_managed"}


def texts_in(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, Mapping):
        yield from texts_in([*value.keys(), *value.values()])
    elif isinstance(value, list):
        for item in value:
            yield from texts_in(item)


def mentioned(texts: Iterable[str], variables: Json) -> Set[str]:
    """Returns the words in the Jinja of the texts, and in the Jinja of the variables that these words name."""
    words: Set[str] = set()
    pending = list(texts)
    while pending:
        new = set(WORD.findall(" ".join(JINJA.findall(pending.pop())))) - words
        words |= new
        for word in new - NOT_RENDERED:
            pending += texts_in(variables.get(word))
    return words


def may_use_facts(words: Set[str], variables: Json) -> bool:
    """A variable that begins with ansible_ is a fact if it is undefined, or if it comes from the cache of facts."""
    cached = {"ansible_" + name for name in variables.get("ansible_facts", {})}
    candidates = {word for word in words if word.startswith("ansible_")} - CONNECTION_VARIABLES
    has_fact = any(word not in variables or word in cached for word in candidates)
    return has_fact or not words.isdisjoint({"ansible_facts", "ansible_local", *INDIRECTIONS})
