"""Implements `orchestra attach`, which connects to the streams of a running container, like kubectl's."""

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import QUIET, Flag
from orchestra.cli.pods.attaching import Attachment, hint_at_prompt
from orchestra.cli.pods.pod_arguments import container_named, pod_named
from orchestra.cli.session import Session
from orchestra.objects.pods.phases import FINISHED


async def _attach(session: Session) -> int:
    options = session.options
    if len(session.arguments) != 1:
        raise UsageError("one POD or TYPE/NAME is required for attach")
    pod, _named_object = await pod_named(session, session.arguments[0])
    if pod.status.phase in FINISHED:
        raise OrchestraError(
            f"cannot attach a container in a completed pod; current phase is {pod.status.phase}"
        )
    container = container_named(session, pod, options.container)
    hint_at_prompt(session, stdin=options.stdin)
    attachment = Attachment(session, pod, container, stdin=options.stdin, tty=options.tty, from_start=False)
    async with attachment:
        await attachment.run()
    return 0


COMMANDS = (
    Command(
        "attach",
        "Attach to the main process of a container: print its output from now on, and send it input.",
        "(POD | TYPE/NAME) [-c CONTAINER] [-i] [-t]",
        (
            Flag("container", "The container's name.", "c"),
            QUIET,
            Flag(
                "stdin",
                "Pass standard input to the container, which must have stdin: true.",
                "i",
                type="bool",
            ),
            Flag("tty", "Standard input is a terminal; the container must have tty: true.", "t", type="bool"),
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
