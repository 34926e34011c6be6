"""Attaches to a container that was just created, for run and debug."""

import asyncio

from orchestra.base.errors import BadRequest, OrchestraError
from orchestra.cli.session import Session
from orchestra.cli.sink import Sink
from orchestra.cli.verbs.attach import attach_to
from orchestra.objects.kinds import POD
from orchestra.objects.pods.phases import FINISHED
from orchestra.pb import core, meta


async def attach_when_running(
    session: Session, pod: core.Pod, container: str, *, stdin: bool, tty: bool, seconds: float
) -> int | None:
    """Waits until the container runs, and attaches until it ends. Returns its exit code.

    If it has ended before, its log is printed. seconds: how long to wait until it runs.
    Raises: OrchestraError if it does not run in time.
    """
    metadata = pod.metadata
    code = None
    seen = ""
    refused: BadRequest | None = None
    while code is None:
        try:
            pod, code = await _begun(session, metadata, container, seconds, seen)
        except OrchestraError as late:
            raise refused or late from None
        seen = pod.metadata.resourceVersion
        if code is None:
            try:
                return await attach_to(session, pod, container, stdin=stdin, tty=tty, from_start=True)
            except BadRequest as error:
                # The container may have ended meanwhile: its next status tells.
                refused = error
    sink = Sink(session.out)
    async for data in session.client.logs(metadata.namespace, metadata.name, container):
        sink.write(data)
    return code


async def _begun(
    session: Session, metadata: meta.ObjectMeta, container: str, seconds: float, seen: str
) -> tuple[core.Pod, int | None]:
    """Waits until the container has started. Returns the pod, and the exit code if the container has ended.

    seen: a resourceVersion to skip.
    """
    reason = "it is not on a node yet"
    try:
        async with (
            asyncio.timeout(seconds),
            session.client.watch(POD, metadata.namespace, fields=f"metadata.name={metadata.name}") as watch,
        ):
            async for event in watch:
                if event.type == "DELETED":
                    raise OrchestraError(f'pod "{metadata.name}" was deleted')
                pod = event.obj
                if pod is None or pod.metadata.resourceVersion == seen:
                    continue
                over = pod.status.phase in FINISHED
                once = list(pod.status.ephemeralContainerStatuses)
                for status in (*pod.status.containerStatuses, *once):
                    if status.name != container:
                        continue
                    if status.state.HasField("running"):
                        return pod, None
                    # A container that could not be started has no output with the reason.
                    unstarted = _start_error(status.state) or _start_error(status.lastState)
                    if status.state.HasField("terminated") and (over or status in once):
                        if unstarted:
                            session.warn(f"error: {unstarted}")
                        return pod, status.state.terminated.exitCode
                    waiting = status.state.waiting
                    reason = unstarted or " ".join(filter(None, (waiting.reason, waiting.message))) or reason
                if over:
                    return pod, 1
    except TimeoutError:
        pass
    raise OrchestraError(f'container {container} of pod "{metadata.name}" does not run: {reason}')


def _start_error(state: core.ContainerState) -> str:
    ended = state.terminated
    return ended.message if ended.reason == "StartError" else ""
