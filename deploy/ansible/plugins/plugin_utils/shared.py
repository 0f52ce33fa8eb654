"""Values that the hosts of a run share. Ansible runs the task of each host in a process of its own."""

import json
import os
import secrets
import tempfile
from pathlib import Path
from typing import Any, Callable

from ansible import constants

from ..module_utils.directory import digest


def first_value(key: object, compute: Callable[[], Any]) -> Any:
    """Returns the first value that any process of this run has computed for the key. Ansible removes the private directory at its exit."""
    path = Path(constants.DEFAULT_LOCAL_TMP, "picket-" + digest(json.dumps(key).encode()))
    if not path.exists():
        descriptor, staged = tempfile.mkstemp(dir=path.parent)
        with os.fdopen(descriptor, "w") as file:
            json.dump(compute(), file)
        try:
            os.link(staged, path)
        except FileExistsError:
            pass  # another process was faster
        finally:
            os.unlink(staged)
    return json.loads(path.read_text())


def is_first(key: object) -> bool:
    """Returns true for only one call with the key in this run."""
    mine = secrets.token_hex(16)
    return bool(first_value(key, lambda: mine) == mine)


def salt() -> str:
    return str(first_value("salt", lambda: secrets.token_hex(16)))
