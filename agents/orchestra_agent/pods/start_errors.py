"""Builds the message that tells a user why a command could not be started in a container."""

import errno
import json
import os
from collections.abc import Sequence

from orchestra_agent.runtime.contract import RuntimeFailure

# The errno module has this constant only on Linux.
_ELIBACC = 79
# The text that follows the program's name, for each error of execve(2).
_REASONS = {
    errno.EPERM: " is not permitted",
    errno.ENOEXEC: ": not a program this machine can run (wrong architecture, or no #! line)",
    errno.EACCES: " is not executable",
    # execve(2) fails with ENOENT for a missing interpreter too. Orchestra's runtime turns that into ELIBACC.
    _ELIBACC: (
        " exists, but its interpreter does not: check its #! line (Windows line ends?) and its architecture"
    ),
}


def explain_start_error(error: RuntimeFailure, command: Sequence[str], *, in_image: bool = False) -> str:
    """Returns the message for a failed start.

    `command` is the program with its arguments. `in_image` is true if it is looked up in the container's
    image, and not among the node's programs.
    """
    if error.stage == "working directory" and error.errno == errno.ENOENT:
        # The runtime creates a missing working directory in the container's writable layer. This error means
        # that there is no such layer: the node cannot isolate containers, and runs ordinary processes.
        return f"{error.stage}: {error} (create it on the node, or use a volume)"
    if error.stage != "exec":
        return f"{error.stage}: {error}" if error.stage else str(error)
    program = next(iter(command), "")
    if error.errno == errno.ENOENT:
        where = "no such file" if "/" in program else "executable file not found in $PATH"
        return f'exec: "{program}": {where}{_hint(program, in_image)}'
    return f'exec: "{program}"' + _REASONS.get(error.errno, f": {error}")


def _hint(program: str, in_image: bool) -> str:
    """Returns a hint at the likely reason why a program was not found, or ""."""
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
