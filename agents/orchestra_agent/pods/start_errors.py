"""Explains to users why a command could not be started in a container."""

import json
import os
from collections.abc import Sequence

from orchestra_agent.runtime.contract import RuntimeFailure

_ENOENT = 2
_REASONS = {
    1: " is not permitted",
    8: ": not a program this machine can run (wrong architecture, or no #! line)",
    13: " is not executable",
    79: " exists, but its interpreter does not: check its #! line (Windows line ends?) and its architecture",
}


def explain_start_error(error: RuntimeFailure, command: Sequence[str], *, in_image: bool = False) -> str:
    """The message for a failed start. command: with its arguments."""
    if error.stage == "working directory" and error.errno == _ENOENT:
        # Only without namespaces: with them the directory is made in the container's own layer.
        return f"{error.stage}: {error} (create it on the node, or use a volume)"
    if error.stage != "exec":
        return f"{error.stage}: {error}" if error.stage else str(error)
    program = next(iter(command), "")
    if error.errno == _ENOENT:
        where = "no such file" if "/" in program else "executable file not found in $PATH"
        return f'exec: "{program}": {where}{_hint(program, in_image)}'
    return f'exec: "{program}"' + _REASONS.get(error.errno, f": {error}")


def _hint(program: str, in_image: bool) -> str:
    """A hint for common mistakes."""
    words = program.split()
    if len(words) > 1:
        return f" (no shell splits it: write {json.dumps(words)})"
    if program.startswith("~"):
        return " (no shell expands ~: write the full path)"
    if in_image:
        return " in the image"
    if "/" in program and os.path.exists(program):
        return " in the container, though the node has one (each container has its own /tmp and /run)"
    return ""
