"""Runs the picket command on a host, and returns results in the form that plugin_utils.reporting prints."""

import json
import os
import shutil
import subprocess
from typing import Any, Callable, Dict, List, Optional, Sequence

Json = Dict[str, Any]

# Where systemd finds picketd. sudo's secure_path lacks /usr/local/bin on RHEL.
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
COMMAND_SECONDS = 180
# A module that waits returns after this time even without news, so that a lost connection is noticed.
ROUND_SECONDS = 30
# picketd sets these labels on every host.
STANDARD_LABELS = ("kubernetes.io/hostname", "kubernetes.io/os", "kubernetes.io/arch", "beta.kubernetes.io/os", "beta.kubernetes.io/arch")


class PicketError(Exception):
    """Fails the task. The lines are printed as plain text before the message."""

    def __init__(self, message: str, lines: Sequence[str] = ()) -> None:
        super().__init__(message)
        self.lines = list(lines)


def find_program(name: str) -> Optional[str]:
    return shutil.which(name, path=SYSTEM_PATH + os.pathsep + os.environ.get("PATH", ""))


def picket_path() -> str:
    path = find_program("picket")
    if path is None:
        raise PicketError("picket is not installed on this host")
    return path


class Command:
    """A command that has run."""

    def __init__(self, argv: Sequence[str], stdin: bytes = b"") -> None:
        self.name = " ".join([os.path.basename(argv[0]), *argv[1:2]])
        try:
            done = subprocess.run(argv, input=stdin, stdout=subprocess.PIPE, stderr=subprocess.PIPE, timeout=COMMAND_SECONDS, check=False)
        except subprocess.TimeoutExpired:
            raise PicketError(f"{self.name} did not end within {COMMAND_SECONDS} seconds") from None
        self.ok = done.returncode == 0
        self.stdout = done.stdout.decode(errors="replace")
        self.stderr = done.stderr.decode(errors="replace")

    def json(self) -> Json:
        """Returns the output whatever the exit code, because a report of problems comes with code 1."""
        try:
            result: Json = json.loads(self.stdout)
        except ValueError:
            lines = self.stderr.strip().splitlines() or ["it printed no JSON"]
            message = next((line for line in lines if line.lower().startswith("error")), lines[-1])
            raise PicketError(f"{self.name} failed: {message}", lines if len(lines) > 1 else []) from None
        return result


def picket(*args: str, stdin: bytes = b"") -> Command:
    return Command([picket_path(), *args], stdin)


def object_name(ref: Json) -> str:
    """Returns a name such as daemonset/default/web."""
    return "/".join(filter(None, [ref["kind"].lower(), ref.get("namespace"), ref["name"]]))


def shortlist(names: Sequence[str], limit: int = 5) -> str:
    more = f" and {len(names) - limit} more" if len(names) > limit else ""
    return ", ".join(names[:limit]) + more


def with_command(message: str, item: Json) -> List[str]:
    """Returns a message, and below it the command that picket suggests for the item."""
    return [message, "    " + item["command"]] if item.get("command") else [message]


def run_module(module: Any, work: Callable[[Json, bool], Json]) -> None:
    """Exits with the result of work, which gets the options and whether Ansible is in check mode."""
    try:
        result = work(module.params, module.check_mode)
    except PicketError as error:
        module.fail_json(msg=str(error), lines=error.lines)
    except OSError as error:
        module.fail_json(msg=str(error))
    else:
        module.exit_json(**result)
