"""`orchestra attach` connects to the standard streams of a running container."""

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.command import Command
from orchestra.cli.flags import QUIET, Flag
from orchestra.cli.pods.pod_arguments import container_named, pod_named
from orchestra.cli.pods.terminal import hold, size_of, stdin_descriptor
from orchestra.cli.session import Session
from orchestra.objects.pods.phases import FINISHED
from orchestra.pb import core


async def attach_to(
    session: Session, pod: core.Pod, container: str, *, stdin: bool, tty: bool, from_start: bool = False
) -> int | None:
    """Attaches until the container or the input ends. Returns the exit code, None if it is not known.

    A container with stdinOnce reads the end of the input, and stays attached until it ends.
    """
    fd = stdin_descriptor() if stdin else -1
    ephemeral = (each.ephemeralContainerCommon for each in pod.spec.ephemeralContainers)
    containers: list[core.Container | core.EphemeralContainerCommon]
    containers = [*pod.spec.containers, *pod.spec.initContainers, *ephemeral]
    spec = next((c for c in containers if c.name == container), None)
    has_tty = spec.tty if spec is not None else tty
    if tty and not has_tty:
        session.hint(f"Unable to use a TTY - container {container} did not allocate one")
    if stdin and is_terminal(fd):
        session.hint("If you don't see a command prompt, try pressing enter.")
    exchange = session.client.attach(
        pod.metadata.namespace,
        pod.metadata.name,
        container=container,
        stdin=stdin,
        size=size_of(fd),
        from_start=from_start,
        detach_at_end=spec is not None and not spec.stdinOnce,
    )
    return await hold(session, exchange, fd, tty=tty and has_tty)


async def _attach(session: Session) -> int:
    options = session.options
    if len(session.words) != 1:
        raise UsageError("one POD or TYPE/NAME is required for attach")
    pod, _ = await pod_named(session, session.words[0])
    if pod.status.phase in FINISHED:
        raise OrchestraError(
            f"cannot attach a container in a completed pod; current phase is {pod.status.phase}"
        )
    container = container_named(session, pod, options.container)
    await attach_to(session, pod, container, stdin=options.stdin, tty=options.tty)
    return 0


COMMANDS = (
    Command(
        "attach",
        "Attach to the main process of a container: print its output from now on, and send it input.",
        "(POD | TYPE/NAME) [-c CONTAINER] [-i] [-t]",
        (
            Flag("container", "The container's name.", "c"),
            QUIET,
            Flag("stdin", "Pass standard input on; the container must have stdin: true.", "i", shape="bool"),
            Flag(
                "tty", "Standard input is a terminal; the container must have tty: true.", "t", shape="bool"
            ),
        ),
        """
        # Print the output from now on
        orchestra attach web-5d4f8-x2x9p
        # Use a shell that is the container's main process
        orchestra attach -it shell
        """,
        _attach,
    ),
)
