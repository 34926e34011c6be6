"""`orchestra exec` runs a command in a container."""

from orchestra.base.errors import UsageError
from orchestra.base.system.portability import IS_WINDOWS, is_terminal
from orchestra.cli.command import Command
from orchestra.cli.flags import QUIET, Flag
from orchestra.cli.pods.pod_arguments import container_named, pod_named
from orchestra.cli.session import Session
from orchestra.cli.sink import Sink
from orchestra.pb import core


async def _exec(session: Session) -> int:
    options = session.options
    if len(session.words) > 1:
        raise UsageError("exec [POD] [COMMAND] is not supported: use exec [POD] -- [COMMAND]")
    if not session.words:
        raise UsageError("pod, type/name must be specified")
    if not session.trailing:
        raise UsageError("you must specify at least one command for the container")
    pod, _ = await pod_named(session, session.words[0])
    container = container_named(session, pod, options.container)
    if session.reader is not None:
        writers = Sink(session.out).write, Sink(session.err).write
        code = session.reader.run_command(pod, container, session.trailing, *writers)
    else:
        code = await _converse(session, pod, container, session.trailing)
    if code:
        session.warn(f"command terminated with exit code {code}")
    return code


async def _converse(session: Session, pod: core.Pod, container: str, command: list[str]) -> int:
    from orchestra.cli.pods.terminal import hold, size_of, stdin_descriptor

    options = session.options
    fd = stdin_descriptor() if options.stdin else -1
    tty = options.tty and (is_terminal(fd) or not options.stdin)
    if options.tty and not tty:
        session.hint("Unable to use a TTY - input is not a terminal or the right kind of file")
    exchange = session.client.exec(
        pod.metadata.namespace,
        pod.metadata.name,
        command,
        container=container,
        stdin=options.stdin,
        tty=tty,
        size=size_of(fd),
    )
    return await hold(session, exchange, fd, tty=tty) or 0


def _needs_no_loop(session: Session) -> bool:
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
            Flag("stdin", "Pass standard input on.", "i", shape="bool"),
            Flag("tty", "Give the command a terminal.", "t", shape="bool"),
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
        is_short_read=_needs_no_loop,
    ),
)
