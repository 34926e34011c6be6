"""Attaches to the standard streams of a container, for `attach`, `run`, `debug` and `compose run`."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Self

from orchestra.base.errors import BadRequest, OrchestraError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.pods.terminal import copy_streams, stdin_descriptor, terminal_size
from orchestra.cli.session import Session
from orchestra.objects.kinds import POD
from orchestra.objects.pods.phases import FINISHED
from orchestra.pb import core, meta


class Attachment:
    """A connection of the user's standard streams to a container. `async with` opens it.

    With `stdin`, it ends when this command's standard input ends. But if the container has `stdinOnce`, the
    end of the input closes its stdin, and the connection lasts until it exits. With `from_start`, the output
    that the container has already written is printed too.
    """

    def __init__(
        self, session: Session, pod: core.Pod, container: str, *, stdin: bool, tty: bool, from_start: bool
    ) -> None:
        self._session = session
        self._stdin_fd = stdin_descriptor() if stdin else -1
        ephemeral = (each.ephemeralContainerCommon for each in pod.spec.ephemeralContainers)
        containers: list[core.Container | core.EphemeralContainerCommon]
        containers = [*pod.spec.containers, *pod.spec.initContainers, *ephemeral]
        spec = next((c for c in containers if c.name == container), None)
        self._tty = tty and (spec is None or spec.tty)
        if tty and not self._tty:
            session.hint(f"Unable to use a TTY - container {container} did not allocate one")
        self._exchange = session.client.attach(
            pod.metadata.namespace,
            pod.metadata.name,
            container=container,
            stdin=stdin,
            size=terminal_size(self._stdin_fd),
            from_start=from_start,
            detach_at_end=spec is not None and not spec.stdinOnce,
        )

    async def __aenter__(self) -> Self:
        await self._exchange.__aenter__()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._exchange.close()

    async def run(self, beside: Callable[[], Awaitable[None]] | None = None) -> int | None:
        """Copies the streams. Returns the exit code, or None after a detach. Raises: OrchestraError."""
        attached = self._exchange.attached
        assert attached is not None
        code = await copy_streams(self._session, self._exchange, self._stdin_fd, tty=self._tty, beside=beside)
        if attached.lacks_start:
            raise OrchestraError(
                "the beginning of the output may be missing: the container's log was rotated before this "
                "command could attach"
            )
        return code


def hint_at_prompt(session: Session, *, stdin: bool) -> None:
    if stdin and is_terminal(stdin_descriptor()):
        session.hint("If you don't see a command prompt, try pressing enter.")


async def attach_when_running(
    session: Session, pod: core.Pod, container: str, *, stdin: bool, tty: bool, timeout_seconds: float
) -> int | None:
    """Waits until a new container has started, and attaches to it from its first byte of output.

    Returns its exit code, or None if the end of the input has detached this command.
    Raises: OrchestraError if it does not start within `timeout_seconds`.
    """
    metadata = pod.metadata
    seen_version = ""
    attach_error: BadRequest | None = None
    async with AsyncExitStack() as stack:
        while True:
            try:
                pod, failure_code = await _wait_until_started(
                    session, metadata, container, timeout_seconds, seen_version
                )
            except OrchestraError as wait_error:
                # If an earlier attempt to attach has failed, report that error instead.
                raise attach_error or wait_error from None
            if failure_code is not None:
                return failure_code
            seen_version = pod.metadata.resourceVersion
            attachment = Attachment(session, pod, container, stdin=stdin, tty=tty, from_start=True)
            try:
                await stack.enter_async_context(attachment)
            except BadRequest as error:
                if pod.status.phase in FINISHED:
                    raise
                # The container may be restarting. The pod's next status will show that.
                attach_error = error
            else:
                hint_at_prompt(session, stdin=stdin)
                return await attachment.run()


async def _wait_until_started(
    session: Session, metadata: meta.ObjectMeta, container: str, timeout_seconds: float, seen_version: str
) -> tuple[core.Pod, int | None]:
    """Waits until a container has started. Returns the pod, and an exit code if it never will.

    The pod's state with the resourceVersion `seen_version` is skipped, because the caller has handled it.
    """
    why_not_running = "it is not on a node yet"
    try:
        async with (
            asyncio.timeout(timeout_seconds),
            session.client.watch(POD, metadata.namespace, fields=f"metadata.name={metadata.name}") as watch,
        ):
            async for event in watch:
                if event.type == "DELETED":
                    raise OrchestraError(f'pod "{metadata.name}" was deleted')
                pod = event.obj
                # A BOOKMARK event has no object.
                if pod is None or pod.metadata.resourceVersion == seen_version:
                    continue
                is_pod_finished = pod.status.phase in FINISHED
                ephemeral_statuses = list(pod.status.ephemeralContainerStatuses)
                for status in (*pod.status.containerStatuses, *ephemeral_statuses):
                    if status.name != container:
                        continue
                    if status.state.HasField("running"):
                        return pod, None
                    start_error = start_error_of(status.state) or start_error_of(status.lastState)
                    # A terminated container may be restarted, unless it is ephemeral or its pod has finished.
                    is_final = is_pod_finished or status in ephemeral_statuses
                    if status.state.HasField("terminated") and is_final:
                        if not start_error:
                            return pod, None
                        session.warn(f"error: {start_error}")
                        return pod, status.state.terminated.exitCode
                    waiting = status.state.waiting
                    waiting_reason = " ".join(filter(None, (waiting.reason, waiting.message)))
                    why_not_running = start_error or waiting_reason or why_not_running
                if is_pod_finished:
                    # The pod has finished without ever running this container. Report that as exit code 1.
                    return pod, 1
    except TimeoutError:
        pass
    raise OrchestraError(f'container {container} of pod "{metadata.name}" does not run: {why_not_running}')


def start_error_of(state: core.ContainerState) -> str:
    """Returns why the container's process could not be started, or "" if that is not its state."""
    terminated = state.terminated
    return terminated.message if terminated.reason == "StartError" else ""
