"""Implements `orchestra fleet run`, which gives each host's command the whole standard input, as ssh does."""

import asyncio
import os
import shlex
import stat
from contextlib import closing

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.pods.terminal import read_input, stdin_descriptor
from orchestra.cli.session import Session
from orchestra.cli.verbs.fleet_setup import connect_to_fleet, load_existing_fleet
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.fleet.ssh.shared_input import SharedInput

# Output appears only at the end, so a user at a terminal would not see that a command waits for input.
_HINT_SECONDS = 10.0
_HINT = "Still running. What you type goes to every host, and Ctrl-D ends the input."


def _standard_input(fd: int) -> SharedInput:
    if stat.S_ISREG(os.fstat(fd).st_mode):
        return SharedInput(os.fdopen(fd, "rb", closefd=False))
    return SharedInput(read_input(fd))


async def run(session: Session) -> int:
    """Runs a command on hosts, and prints each host's output as one block."""
    words = session.trailing_arguments
    if not words:
        raise UsageError("name the command after --, as in: orchestra fleet run -- uptime")
    script = words[0] if len(words) == 1 else shlex.join(words)
    as_root = session.options.sudo
    fd = stdin_descriptor()

    async def work(remote: RemoteHost) -> None:
        result = await remote.shell.run(
            script, stdin=source, root=as_root, seconds=remote.timeout_seconds, check=False
        )
        remote.show_note(result.out)
        remote.show_note(result.err)
        if result.code:
            raise OrchestraError(f"exit code {result.code}")

    async with connect_to_fleet(session, load_existing_fleet(session), changes=False) as fleet:
        remotes = fleet.select_hosts(session.arguments)
        if is_terminal(fd):
            # A password that is typed for one host must not become the input of another.
            await fleet.run_on_each(remotes, lambda each: each.shell.run("true", root=as_root))
            asyncio.get_running_loop().call_later(_HINT_SECONDS, session.warn, _HINT)
        with closing(_standard_input(fd)) as source:
            await fleet.run_on_each(remotes, work)
    return 1 if any(each.failure for each in remotes) else 0
