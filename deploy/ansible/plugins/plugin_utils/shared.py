"""Values that the hosts of a run share. Ansible runs the task of each host in a process of its own."""

import fcntl
import json
import secrets
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, Callable, Iterator

from ansible import constants

from ..module_utils.directory import digest


@contextmanager
def locked_file(key: object) -> Iterator[IO[str]]:
    """Opens the file of a key, for one process at a time. Ansible removes the private directory at its exit."""
    path = Path(constants.DEFAULT_LOCAL_TMP, "picket-" + digest(json.dumps(key).encode()))
    with path.open("a+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.seek(0)
        yield file


def first_value(key: object, compute: Callable[[], Any]) -> Any:
    """Returns the value that the first process of this run has computed for the key. The other processes wait for it."""
    with locked_file(key) as file:
        text = file.read()
        if not text:
            text = json.dumps(compute())
            file.write(text)
    return json.loads(text)


def is_first(key: object) -> bool:
    """Returns true for only one call with the key in this run."""
    mine = secrets.token_hex(16)
    return bool(first_value(key, lambda: mine) == mine)


def salt() -> str:
    return str(first_value("salt", lambda: secrets.token_hex(16)))
