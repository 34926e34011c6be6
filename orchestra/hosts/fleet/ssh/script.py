"""Builds the commands that run a script on a host, and parses the host's answer.

The login shell gets a fixed command, which starts sh, through sudo if need be. That sh writes READY to both
streams, reads one line with the script and its arguments, runs it, and writes DONE to both. So whatever a
login prints lies outside the marks, and a password is sent only in answer to PROMPT, before READY.
"""

import math
import re
import secrets
import shlex
from collections.abc import Sequence

from orchestra.base.errors import OrchestraError

_MARK = f"fleet-{secrets.token_hex(8)}"
READY = f"{_MARK}-ready\n".encode()
PROMPT = f"{_MARK}-password".encode()
_DONE = f"{_MARK}-done"
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# sudo drops SSH_CONNECTION, so it travels as an argument.
_READER = (
    'export SSH_CONNECTION="$1"; echo $0-ready; echo $0-ready >&2; '
    'IFS= read -r line && eval "$(printf %b "$line")"'
)


def login_command(*, root: bool, has_password: bool = False) -> str:
    """Returns the command for the login shell, which starts the sh that waits for a script.

    It means the same to sh, csh and fish, because it has no nested quote, backslash, "!" or line break.
    """
    reader = 'sh -c "$1" $0 "$SSH_CONNECTION"'
    asking = "-S -p $0-password" if has_password else "-n"
    sudo = f'[ "$(id -u)" = 0 ] || exec sudo -H {asking} {reader}; ' if root else ""
    start = f'export LC_ALL=C PATH="$PATH:{_PATH}"; {sudo}exec {reader}'
    return f"exec /bin/sh -c '{start}' {_MARK} '{_READER}'"


def script_line(script: str, args: Sequence[str], seconds: float) -> bytes:
    """Returns the line that makes the waiting sh run a script.

    The host enforces the time limit itself, because sshd does not end a command when its client goes away.
    """
    command = shlex.join(["sh", "-c", script, "sh", *args])
    if "\0" in command:
        raise OrchestraError("a command cannot have a NUL character in it")
    limit = math.ceil(seconds) + 1 if math.isfinite(seconds) else 0
    text = f'export LC_ALL=C PATH="{_PATH}:$PATH"; umask 022; limit=; '
    if limit:
        text += f'command -v timeout >/dev/null && limit="timeout {limit}"; '
    text += f'$limit {command}; echo "{_DONE} $?."; echo {_DONE} >&2'
    raw = text.encode(errors="surrogateescape")
    return re.sub(rb"[^ -~]|\\", lambda found: b"\\0%03o" % found[0][0], raw) + b"\n"


def exit_code(out: str) -> int | None:
    """Returns a script's exit code from its output, or None if the script was not seen to end.

    ssh's own exit code cannot tell these apart, because a script may exit with 255 too.
    """
    found = re.search(rf"{_DONE} (\d+)\.", out)
    return int(found[1]) if found else None


def own_output(text: str) -> str:
    """Returns what the script itself wrote, given the text of a stream after READY."""
    return text.partition(_DONE)[0]
