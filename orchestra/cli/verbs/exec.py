"""Implements `orchestra exec`, which runs a command in a container, like `kubectl exec`.

Without --stdin and --tty, it talks to the server on a blocking socket (`session.blocking_reader`), because
importing asyncio would slow down the start. `_exec` then never suspends, so it needs no event loop. With
either flag, and on Windows, the command uses an event loop.
"""

from orchestra.base.errors import UsageError
from orchestra.base.system.portability import IS_WINDOWS, is_terminal
from orchestra.cli.command import Command
from orchestra.cli.flags import QUIET, Flag
from orchestra.cli.pods.pod_arguments import container_named, pod_named
from orchestra.cli.session import Session
from orchestra.cli.standard_output import ByteWriter
from orchestra.pb import core


async def _exec(session: Session) -> int:
    options = session.options
    if len(session.arguments) > 1:
        raise UsageError("exec [POD] [COMMAND] is not supported: use exec [POD] -- [COMMAND]")
    if not session.arguments:
        raise UsageError("pod, type/name must be specified")
    if not session.trailing_arguments:
        raise UsageError("you must specify at least one command for the container")
    pod, _named_object = await pod_named(session, session.arguments[0])
    container = container_named(session, pod, options.container)
    if session.blocking_reader is not None:
        exit_code = session.blocking_reader.run_command(
            pod,
            container,
            session.trailing_arguments,
            ByteWriter(session.out).write,
            ByteWriter(session.err).write,
        )
    else:
        exit_code = await _exec_on_event_loop(session, pod, container, session.trailing_arguments)
    if exit_code:
        session.warn(f"command terminated with exit code {exit_code}")
    return exit_code


async def _exec_on_event_loop(session: Session, pod: core.Pod, container: str, command: list[str]) -> int:
    """Runs the command with the user's standard streams connected to it, and returns its exit code."""
    from orchestra.cli.pods.terminal import run_exchange, stdin_descriptor, terminal_size

    options = session.options
    stdin_fd = stdin_descriptor() if options.stdin else -1
    tty = options.tty and (is_terminal(stdin_fd) or not options.stdin)
    if options.tty and not tty:
        session.hint("Unable to use a TTY - input is not a terminal or the right kind of file")
    exchange = session.client.exec(
        pod.metadata.namespace,
        pod.metadata.name,
        command,
        container=container,
        stdin=options.stdin,
        tty=tty,
        size=terminal_size(stdin_fd),
        keep_running=not tty,
    )
    exit_code = await run_exchange(session, exchange, stdin_fd, tty=tty)
    return exit_code or 0


def _can_run_without_event_loop(session: Session) -> bool:
    # On Windows, Ctrl-C does not interrupt the wait for a socket.
    return not (session.options.stdin or session.options.tty or IS_WINDOWS)


COMMANDS = (
    Command(
        "exec",
        "Run a command in a container, and exit with its exit code.",
        "(POD | TYPE/NAME) [-c CONTAINER] [-i] [-t] -- COMMAND [ARG...]",
        (
            Flag("container", "The container's name.", "c"),
            QUIET,
            Flag("stdin", "Pass standard input to the command.", "i", type="bool"),
            Flag("tty", "Give the command a terminal.", "t", type="bool"),
        ),
        """
        # List files of a pod
        orchestra exec web-5d4f8-x2x9p -- ls /
        # A shell in one of a deployment's pods
        orchestra exec -it deploy/web -- bash
        # Copy a file into a pod
        orchestra exec -i web-5d4f8-x2x9p -- sh -c 'cat > notes' < notes
        """,
        _exec,
        takes_command=True,
        suits_blocking_client=_can_run_without_event_loop,
    ),
)
