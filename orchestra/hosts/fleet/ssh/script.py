"""The protocol by which `shell.py` runs a script on a host over SSH.

It has to work with any login shell, with login banners, and with sudo's password prompt:

1. The login shell gets a fixed command, which starts sh, through sudo if necessary.
2. If sudo needs a password, it prints the marker PROMPT. A password is sent only in answer to that.
3. The sh of step 1 prints the marker READY to standard output and standard error, and reads one line.
4. The line contains the script and its arguments. The rest of standard input belongs to the script.
5. After the script, sh prints the marker _DONE to both streams, with the exit code on standard output.

So only the text between READY and _DONE is the script's own output.
"""

import math
import re
import secrets
import shlex
from collections.abc import Sequence

from orchestra.base.errors import OrchestraError

# All markers begin with this random text, so that no other output can be mistaken for one.
_MARKER_PREFIX = f"fleet-{secrets.token_hex(8)}"
READY = f"{_MARKER_PREFIX}-ready\n".encode()
PROMPT = f"{_MARKER_PREFIX}-password".encode()
_DONE = f"{_MARKER_PREFIX}-done"
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# The sh program of step 3. $0 is _MARKER_PREFIX. $1 is the value of sshd's variable SSH_CONNECTION, which is
# passed as an argument because sudo removes it from the environment.
_READER = (
    'export SSH_CONNECTION="$1"; echo $0-ready; echo $0-ready >&2; '
    'IFS= read -r line && eval "$(printf %b "$line")"'
)


def login_command(*, root: bool, has_password: bool = False) -> str:
    """Returns the command for the login shell, which starts the sh that waits for a script.

    With `root`, that sh is started through sudo unless the login user is root. The command works the same in
    sh, csh and fish, because it has no nested quote, backslash, "!" or line break.
    """
    # The login shell runs `/bin/sh -c` with three arguments: `start`, _MARKER_PREFIX and _READER. So within
    # `start`, which includes `reader`, $0 is _MARKER_PREFIX and $1 is _READER.
    reader = 'sh -c "$1" $0 "$SSH_CONNECTION"'
    sudo_options = "-S -p $0-password" if has_password else "-n"
    sudo = f'[ "$(id -u)" = 0 ] || exec sudo -H {sudo_options} {reader}; ' if root else ""
    start = f'export LC_ALL=C PATH="$PATH:{_PATH}"; {sudo}exec {reader}'
    return f"exec /bin/sh -c '{start}' {_MARKER_PREFIX} '{_READER}'"


def script_line(script: str, args: Sequence[str], seconds: float) -> bytes:
    """Returns the line that makes the waiting sh run a script.

    `seconds` is the caller's time limit. A host that has the program `timeout` enforces it too, because sshd
    does not kill a command when its client disconnects.
    """
    command = shlex.join(["sh", "-c", script, "sh", *args])
    if "\0" in command:
        raise OrchestraError("a command cannot have a NUL character in it")
    # The extra second lets the client's own timer expire first. 0 means no limit.
    limit = math.ceil(seconds) + 1 if math.isfinite(seconds) else 0
    text = f'export LC_ALL=C PATH="{_PATH}:$PATH"; umask 022; limit=; '
    if limit:
        text += f'command -v timeout >/dev/null && limit="timeout {limit}"; '
    text += f'$limit {command}; echo "{_DONE} $?."; echo {_DONE} >&2'
    raw = text.encode(errors="surrogateescape")
    # Octal escapes make the text one line of printable ASCII. On the host, `printf %b` reverses them.
    return re.sub(rb"[^ -~]|\\", lambda match: b"\\0%03o" % match[0][0], raw) + b"\n"


def exit_code(out: str) -> int | None:
    """Returns a script's exit code from its standard output, or None if the output lacks the final marker.

    ssh's own exit code is ambiguous: 255 may mean a lost connection, or be the script's exit code.
    """
    match = re.search(rf"{_DONE} (\d+)\.", out)
    return int(match[1]) if match else None


def script_output(text: str) -> str:
    """Returns what the script itself wrote, given the text of a stream after READY."""
    return text.partition(_DONE)[0]
