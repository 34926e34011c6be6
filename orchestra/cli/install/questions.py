"""Asks the user on the terminal, while a command shows the progress of machines."""

import sys

from orchestra.aio.waiting import in_daemon_thread
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.session import Session
from orchestra.hosts.fleet.progress import FleetProgress


async def ask(session: Session, progress: FleetProgress, question: str, *, default: bool) -> bool:
    with progress.paused():
        session.write(f"{question} {'[Y/n]' if default else '[y/N]'} ")
        line = await in_daemon_thread(sys.stdin.readline)
    answer = line.strip().lower()
    # An empty `line` is the end of the input, and not the Enter key.
    return answer in ("y", "yes") if answer or not line else default


async def confirm(session: Session, progress: FleetProgress, consequence: str) -> None:
    """Returns if the user has given --yes, or agrees on the terminal. Raises: OrchestraError."""
    if session.options.yes:
        return
    if not is_terminal(descriptor=0):
        session.warn(consequence)
        raise UsageError("add --yes to go on")
    if not await ask(session, progress, f"{consequence}\nGo on?", default=False):
        raise OrchestraError("nothing is changed")
