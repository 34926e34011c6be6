"""Implements `orchestra compose exec`."""

import os
from typing import Final

from orchestra.base.errors import BadRequest, OrchestraError, UsageError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.errors import format_error
from orchestra.cli.pods.terminal import run_exchange, stdin_descriptor, terminal_size
from orchestra.cli.session import Session
from orchestra.features.compose.commands.projects import find_project

# The exit code of Docker, and of shells, for a command that cannot be started.
_CANNOT_RUN: Final = 126


async def run_exec(session: Session) -> int:
    options = session.options
    if not session.arguments or not session.trailing_arguments:
        raise UsageError("name a service and a command, as in: orchestra compose exec web sh")
    service = session.arguments[0]
    deployed, _ = await find_project(session, [service])
    containers = [each for each in await deployed.containers([service]) if not each.is_one_off]
    candidates = [each for each in containers if options.index in (0, each.number)]
    container = next((each for each in candidates if each.state == "running"), None)
    if container is None:
        which = f" number {options.index}" if options.index else ""
        state = f": it is {candidates[0].state}" if candidates else ""
        raise OrchestraError(f'the container{which} of the service "{service}" is not running{state}')
    variables = variables_of(session)
    stdin_fd = stdin_descriptor() if options.interactive and not options.detach else -1
    tty = wants_terminal(session, stdin_fd)
    exchange = session.client.exec(
        deployed.namespace,
        container.pod.metadata.name,
        session.trailing_arguments,
        container=container.spec.name,
        stdin=stdin_fd >= 0,
        tty=tty,
        size=terminal_size(stdin_fd),
        user=options.user,
        working_dir=options.workdir,
        env=variables,
        # When its client leaves, Docker leaves even a shell running, which nobody can reach any more.
        keep_running=not tty,
        detach=options.detach,
    )
    try:
        if options.detach:
            async with exchange:
                return 0
        code = await run_exchange(session, exchange, stdin_fd, tty=tty)
    except BadRequest as error:
        session.warn_all(format_error(OrchestraError(error.message)))
        return 1 if options.detach else _CANNOT_RUN
    if code is None:
        raise OrchestraError(f"the connection to {container.title} has ended before the command")
    return code


def variables_of(session: Session) -> dict[str, str]:
    """Returns the variables of --env. A name alone takes its value from this process, if it has one."""
    variables = {}
    for text in session.options.env:
        name, has_value, value = text.partition("=")
        if not name:
            raise UsageError(f'invalid argument "{text}" for "--env": write it as NAME=VALUE')
        if has_value or name in os.environ:
            variables[name] = value if has_value else os.environ[name]
    return variables


def wants_terminal(session: Session, stdin_fd: int) -> bool:
    """Whether the command gets a terminal. A terminal would alter redirected output, so that gets none."""
    options = session.options
    return bool(
        options.tty
        and not (options.no_tty or options.no_TTY)
        and is_terminal(stdin_fd)
        and session.out.isatty()
    )
