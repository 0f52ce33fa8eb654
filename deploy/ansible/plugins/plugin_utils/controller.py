"""Runs commands on the controller."""

import os
from typing import Sequence

from ..module_utils.picket import Command, PicketError


def run_on_controller(argv: Sequence[str], stdin: bytes = b"") -> Command:
    """Runs picket as the user of ansible-playbook. A delegated task would get the inventory's settings for sudo and the connection."""
    try:
        return Command([os.path.expanduser(argv[0]), *argv[1:]], stdin)
    except OSError as error:
        raise PicketError(f"Cannot run {argv[0]} on the controller: {error.strerror}. Install picket, or set picket_command") from None
