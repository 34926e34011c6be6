"""`orchestra exec` runs a command in a container."""

from orchestra.base.errors import UsageError
from orchestra.base.systems import is_terminal
from orchestra.cli.command import Command
from orchestra.cli.flags import QUIET, Flag
from orchestra.cli.pods.pod_arguments import container_named, pod_named
from orchestra.cli.pods.terminal import hold, size_of, stdin_descriptor
from orchestra.cli.session import Session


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
    fd = stdin_descriptor() if options.stdin else -1
    tty = options.tty and (is_terminal(fd) or not options.stdin)
    if options.tty and not tty:
        session.hint("Unable to use a TTY - input is not a terminal or the right kind of file")
    exchange = session.client.exec(
        pod.metadata.namespace,
        pod.metadata.name,
        session.trailing,
        container=container,
        stdin=options.stdin,
        tty=tty,
        size=size_of(fd),
    )
    code = await hold(session, exchange, fd, tty=tty) or 0
    if code:
        session.warn(f"command terminated with exit code {code}")
    return code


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
    ),
)
