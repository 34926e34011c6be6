"""Attaches to the standard streams of a container, for `attach`, `run`, `debug` and `compose run`."""

import asyncio

from orchestra.base.errors import BadRequest, OrchestraError
from orchestra.base.system.portability import is_terminal
from orchestra.cli.pods.terminal import run_exchange, stdin_descriptor, terminal_size
from orchestra.cli.session import Session
from orchestra.cli.standard_output import ByteWriter
from orchestra.objects.kinds import POD
from orchestra.objects.pods.phases import FINISHED
from orchestra.pb import core, meta


async def attach_to(
    session: Session, pod: core.Pod, container: str, *, stdin: bool, tty: bool, from_start: bool = False
) -> int | None:
    """Attaches to a container. Returns its exit code, or None if that is unknown.

    It returns when the container exits or, with `stdin`, when this command's standard input ends. But if the
    container has `stdinOnce`, the end of the input closes its stdin, and this function waits until it exits.
    With `from_start`, the output that the container has already written is printed too.
    """
    stdin_fd = stdin_descriptor() if stdin else -1
    ephemeral = (each.ephemeralContainerCommon for each in pod.spec.ephemeralContainers)
    containers: list[core.Container | core.EphemeralContainerCommon]
    containers = [*pod.spec.containers, *pod.spec.initContainers, *ephemeral]
    spec = next((c for c in containers if c.name == container), None)
    has_tty = spec.tty if spec is not None else tty
    if tty and not has_tty:
        session.hint(f"Unable to use a TTY - container {container} did not allocate one")
    if stdin and is_terminal(stdin_fd):
        session.hint("If you don't see a command prompt, try pressing enter.")
    exchange = session.client.attach(
        pod.metadata.namespace,
        pod.metadata.name,
        container=container,
        stdin=stdin,
        size=terminal_size(stdin_fd),
        from_start=from_start,
        detach_at_end=spec is not None and not spec.stdinOnce,
    )
    return await run_exchange(session, exchange, stdin_fd, tty=tty and has_tty)


async def attach_when_running(
    session: Session, pod: core.Pod, container: str, *, stdin: bool, tty: bool, timeout_seconds: float
) -> int | None:
    """Waits until a new container runs, and attaches to it. Returns its exit code, or None if it is unknown.

    If the container has already exited, its log is printed instead.
    Raises: OrchestraError if it does not start within `timeout_seconds`.
    """
    metadata = pod.metadata
    exit_code = None
    seen_version = ""
    attach_error: BadRequest | None = None
    while exit_code is None:
        try:
            pod, exit_code = await _wait_until_started(
                session, metadata, container, timeout_seconds, seen_version
            )
        except OrchestraError as wait_error:
            # If an earlier attempt to attach has failed, report that error instead.
            raise attach_error or wait_error from None
        seen_version = pod.metadata.resourceVersion
        if exit_code is None:
            try:
                return await attach_to(session, pod, container, stdin=stdin, tty=tty, from_start=True)
            except BadRequest as error:
                # The container may have exited in the meantime. The pod's next status will show that.
                attach_error = error
    stdout = ByteWriter(session.out)
    async for data in session.client.logs(metadata.namespace, metadata.name, container):
        stdout.write(data)
    return exit_code


async def _wait_until_started(
    session: Session, metadata: meta.ObjectMeta, container: str, timeout_seconds: float, seen_version: str
) -> tuple[core.Pod, int | None]:
    """Waits until a container has started. Returns the pod, and the container's exit code or None if it runs.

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
                    start_error = _start_error(status.state) or _start_error(status.lastState)
                    # A terminated container may be restarted, unless it is ephemeral or its pod has finished.
                    is_final = is_pod_finished or status in ephemeral_statuses
                    if status.state.HasField("terminated") and is_final:
                        if start_error:
                            # The container's log is empty, and so would not show the reason.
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


def _start_error(state: core.ContainerState) -> str:
    """Returns why the container's process could not be started, or "" if that is not its state."""
    terminated = state.terminated
    return terminated.message if terminated.reason == "StartError" else ""
