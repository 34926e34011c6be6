"""Creates the pod of `compose run`, waits for its start, attaches to it, and removes it.

As with Docker, the container outlives the command if the connection breaks or the output's reader exits. For
--rm, the cluster then removes it.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, Self

from orchestra.aio.signals import on_signals
from orchestra.aio.waiting import first_of
from orchestra.base.errors import (
    AlreadyExists,
    Expired,
    NotFound,
    OrchestraError,
    PreconditionFailed,
    Reported,
    Unavailable,
)
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.pods.attaching import Attachment, start_error_of
from orchestra.cli.pods.signals import forward_signals
from orchestra.cli.session import Session
from orchestra.features.compose.commands.deploying import Update
from orchestra.features.compose.commands.projects import DeployedProject
from orchestra.features.compose.commands.startup import (
    STARTING,
    Expectations,
    StartupTracker,
    Status,
    observe_one_off,
)
from orchestra.features.compose.commands.waiting import failure_lines, wait_for_services
from orchestra.features.compose.containers import list_containers
from orchestra.features.compose.one_off.objects import GATE, OneOff
from orchestra.objects.kinds import POD, SERVICE
from orchestra.objects.network import published_ports
from orchestra.objects.pods.phases import AUTO_REMOVE, AWAIT_ATTACH, FINISHED
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.client import Client

# How often a wait is evaluated again although nothing has changed.
_RECHECK_SECONDS: Final = 0.5
# A state is shown only after this time, so that a quick start prints nothing.
_SHOWN_AFTER_SECONDS: Final = 1.5
# How long a published port may be reported as taken, since its last user may just be leaving.
_PORT_SECONDS: Final = 3.0
_PUBLISH_SECONDS: Final = 60.0
# How long the command waits for the pod's status to show the exit, and for the pod's removal.
_END_SECONDS: Final = 10.0


async def run_one_off(
    session: Session, update: Update, one_off: OneOff, dependencies: Sequence[str], progress: ProgressPrinter
) -> int:
    """Returns the container's exit code, or 0 once it has started if it awaits no attach."""
    deployed = update.deployed
    pod = await _create_pod(deployed, one_off.pod)
    command = asyncio.current_task()
    assert command is not None
    async with _WatchedPod(deployed.client, pod) as watched:
        try:
            with on_signals(("SIGTERM",), command.cancel):
                await _create_owned(deployed, one_off, pod)
                await _wait_until_started(update, watched, dependencies, progress)
        except (OrchestraError, asyncio.CancelledError):
            await watched.delete()
            raise
        finally:
            progress.clear()
        if AWAIT_ATTACH not in pod.metadata.annotations:
            session.print_line(pod.metadata.name)
            return 0
        try:
            code = await _attach(session, watched.pod, command)
        except asyncio.CancelledError:
            await watched.delete()
            raise
        await _finish(watched)
        return code


async def _create_pod(deployed: DeployedProject, pod: core.Pod) -> core.Pod:
    try:
        return await deployed.client.create(pod)
    except AlreadyExists:
        name = pod.metadata.name
        raise OrchestraError(
            f"a container named {name} exists already: choose another --name, or remove it with "
            f"`orchestra delete pod {name} -n {deployed.namespace}`"
        ) from None


async def _create_owned(deployed: DeployedProject, one_off: OneOff, pod: core.Pod) -> None:
    """Creates the pod's own objects, waits for its ports, and lets it start. Raises: OrchestraError."""
    if not one_off.owned:
        return
    client = deployed.client
    for obj in one_off.owned:
        obj.metadata.ownerReferences.add(
            apiVersion="v1", kind="Pod", name=pod.metadata.name, uid=pod.metadata.uid
        )
    for obj in await asyncio.gather(*map(client.create, one_off.owned)):
        if isinstance(obj, core.Service) and published_ports.publishes_ports(obj):
            await _wait_until_published(deployed, obj)
    patch = {"spec": {"schedulingGates": [{"name": GATE, "$patch": "delete"}]}}
    await client.patch(POD, deployed.namespace, pod.metadata.name, patch)


async def _wait_until_published(deployed: DeployedProject, service: core.Service) -> None:
    problem = "no node has reported on them"
    loop = asyncio.get_running_loop()
    fields = f"metadata.name={service.metadata.name}"
    with contextlib.suppress(TimeoutError):
        async with (
            asyncio.timeout(_PUBLISH_SECONDS) as limit,
            deployed.client.watch(SERVICE, deployed.namespace, fields=fields) as watch,
        ):
            async for event in watch:
                condition = event.obj and published_ports.ports_condition(event.obj)
                if not condition:
                    continue
                if condition.status == "True":
                    return
                problem = condition.message
                limit.reschedule(loop.time() + _PORT_SECONDS)
    raise OrchestraError(f"the ports cannot be published: {problem}")


def _why_not_started(pod: core.Pod) -> Status | None:
    return observe_one_off(list_containers([pod])[0])


class _WatchedPod:
    """The newest state of a pod, which a watch keeps current inside `async with`."""

    def __init__(self, client: "Client", pod: core.Pod) -> None:
        self._client = client
        self.pod = pod
        self.is_gone = False
        self._changed = asyncio.Event()

    async def __aenter__(self) -> Self:
        self._task = asyncio.ensure_future(self._watch())
        self._task.add_done_callback(lambda _: self._changed.set())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _watch(self) -> None:
        metadata = self.pod.metadata
        fields = f"metadata.name={metadata.name}"
        async with self._client.watch(
            POD, metadata.namespace, fields=fields, revision=int(metadata.resourceVersion)
        ) as watch:
            async for event in watch:
                if event.type == "DELETED":
                    self.is_gone = True
                    return
                self.pod = event.obj or self.pod
                self._changed.set()

    async def wait_for_change(self) -> None:
        """Waits for a newer state, or for the deletion. Raises: ApiError if the watch has failed."""
        if not self._task.done():
            await self._changed.wait()
            self._changed.clear()
        if self._task.done():
            self._task.result()

    async def wait_until(self, holds: Callable[[core.Pod], bool]) -> None:
        """Waits until a condition holds, or the pod is gone."""
        while not self.is_gone and not holds(self.pod):
            await self.wait_for_change()

    async def delete(self) -> None:
        metadata = self.pod.metadata
        with contextlib.suppress(NotFound, PreconditionFailed):
            await self._client.delete(POD, metadata.namespace, metadata.name, uid=metadata.uid)


async def _wait_until_started(
    update: Update, watched: _WatchedPod, dependencies: Sequence[str], progress: ProgressPrinter
) -> None:
    """Waits until the pod's container runs or has run. Raises: OrchestraError."""
    deployed = update.deployed
    name = watched.pod.metadata.name
    if dependencies:
        # The cluster starts the pod when its dependencies are ready. This only reports on them.
        expectations = Expectations(running_before=update.running_before)
        await first_of(
            wait_for_services(deployed, dependencies, expectations, progress),
            watched.wait_until(lambda pod: _why_not_started(pod) is None),
        )
    tracker = StartupTracker()
    began = time.monotonic()
    while (status := _why_not_started(watched.pod)) is not None:
        if watched.is_gone:
            raise OrchestraError(f"{name} was removed before it had started")
        verdict = tracker.evaluate([status], time.monotonic())
        if verdict.failed:
            raise Reported(await failure_lines(deployed, verdict.failed))
        if status.text != STARTING and time.monotonic() - began > _SHOWN_AFTER_SECONDS:
            progress.show(f"{status.subject}  {status.text}")
        await first_of(watched.wait_for_change(), asyncio.sleep(_RECHECK_SECONDS))
    container = list_containers([watched.pod])[0]
    if why := start_error_of(container.status.state):
        raise OrchestraError(why)
    if not container.is_running and container.last_exit is None:
        pod_status = watched.pod.status
        why = pod_status.message or pod_status.reason or "a step before it has failed"
        raise OrchestraError(f"{name} has not started: {why}")


async def _attach(session: Session, pod: core.Pod, command: asyncio.Task[int]) -> int:
    name = pod.metadata.name
    spec = pod.spec.containers[0]
    attachment = Attachment(session, pod, spec.name, stdin=spec.stdin, tty=spec.tty, from_start=True)
    forwarding = partial(forward_signals, session, pod, spec.name, command)
    try:
        async with attachment:
            code = await attachment.run(forwarding)
    except BrokenPipeError:
        raise OrchestraError(
            f"the reader of the output has exited, and {name} continues without it"
        ) from None
    except Unavailable as error:
        raise OrchestraError(f"the output of {name} is incomplete: {error.message}") from error
    if code is None:
        raise OrchestraError(f"the connection to {name} has ended before the command")
    return code


async def _finish(watched: _WatchedPod) -> None:
    """Waits until the next command would see the container as exited, or for --rm not at all."""
    # The output is complete, so a failure here must not replace the container's exit code.
    with contextlib.suppress(TimeoutError, Unavailable, Expired):
        async with asyncio.timeout(_END_SECONDS):
            await watched.wait_until(lambda pod: pod.status.phase in FINISHED)
            if AUTO_REMOVE in watched.pod.metadata.annotations:
                await watched.delete()
                await watched.wait_until(lambda _: False)
