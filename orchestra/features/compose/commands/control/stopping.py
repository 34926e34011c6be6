"""Implements `orchestra compose stop`, which leaves each container in its pod, with its files and its log."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.local.progress import ProgressPrinter
from orchestra.cli.session import Session
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.features.compose import requests
from orchestra.features.compose.commands import workloads
from orchestra.features.compose.commands.control import watching
from orchestra.features.compose.commands.control.watching import NODE_SECONDS, Snapshot, send
from orchestra.features.compose.commands.projects import (
    DeployedProject,
    Workload,
    find_project,
    is_stopped,
    progress_of,
    services_of,
)
from orchestra.features.compose.containers import ServiceContainer
from orchestra.features.compose.conversion.plans import plan_down
from orchestra.objects.kinds import SERVICE
from orchestra.objects.network.published_ports import is_suspended, ports_condition
from orchestra.objects.pods.phases import STATE_PREFIX, STOPPED, STOPPED_REASON
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.pb import core

# How long the nodes may take to close published ports.
_PORTS_SECONDS: Final = 3.0
# How long a new container may take to reach a node.
_CREATION_SECONDS: Final = 20.0


def grace_seconds_of(session: Session) -> int | None:
    """Returns the value of --timeout, or None if it is not given."""
    if "timeout" not in session.given_flags:
        return None
    if session.options.timeout < 0:
        raise UsageError("--timeout may not be negative")
    return int(session.options.timeout)


async def run_stop(session: Session) -> int:
    grace_seconds = grace_seconds_of(session)
    deployed, _ = await find_project(session, session.arguments)
    await stop_services(deployed, session.arguments, progress_of(session), grace_seconds)
    return 0


async def stop_services(
    deployed: DeployedProject,
    services: Collection[str],
    progress: ProgressPrinter,
    grace_seconds: int | None,
    *,
    outcome: str = "Stopped",
) -> None:
    """Stops these services or all, each before its dependencies. Raises: OrchestraError."""
    snapshot = await watching.read_snapshot(deployed)
    selected = {each.metadata.uid: each for each in snapshot.workloads(services)}
    names = {uid: requests.container_names(each, services) for uid, each in selected.items()}
    active = [each for each in selected.values() if not workloads.is_finished(each)]
    await workloads.check_keeps_data(deployed, active)
    await send(
        deployed, (p for each in active for p in requests.hold_patches(each, names[each.metadata.uid]))
    )
    pods = snapshot.pods
    for stage in plan_down(deployed.name, deployed.namespace, active).stages:
        stopping = [obj for obj in stage if isinstance(obj, Workload)]
        of_stage = [
            name for each in stopping for name in services_of(each) if not services or name in services
        ]
        progress.show(f"Stopping {', '.join(of_stage)}")
        try:
            pods = await stop_containers(deployed, pods, of_stage, grace_seconds)
        finally:
            progress.clear()
        for name in of_stage:
            progress.say(f"Service {name}  {outcome}")
    patches = [
        patch
        for uid, each in selected.items()
        for patch in requests.suspension_patches(each, names[uid], snapshot.objects)
    ]
    if patches:
        await send(deployed, patches)
        await _wait_until_ports_close(deployed)


def _is_settled(container: ServiceContainer) -> bool:
    """Whether a container that has the request to stop does not run."""
    if container.state == "removing":
        return False
    is_held = container.status.state.waiting.reason == STOPPED_REASON
    return is_held or container.state == "exited" or not container.pod.spec.nodeName


async def stop_containers(
    deployed: DeployedProject, pods: list[core.Pod], services: Collection[str], grace_seconds: int | None
) -> list[core.Pod]:
    """Stops the containers of these services, also in pods that appear meanwhile. Returns the new pods.

    Raises: OrchestraError.
    """
    # As at a pod's deletion, its app containers may need its sidecars while they stop.
    for is_sidecar_step in (False, True):

        def select(pods: Iterable[core.Pod], *, is_sidecar: bool = is_sidecar_step) -> list[ServiceContainer]:
            found = watching.service_containers(pods, services)
            return [each for each in found if (each.spec in each.pod.spec.initContainers) == is_sidecar]

        pods = await _stop_selected(deployed, pods, select, grace_seconds)
    return pods


async def _stop_selected(
    deployed: DeployedProject,
    pods: list[core.Pod],
    select: Callable[[Iterable[core.Pod]], list[ServiceContainer]],
    grace_seconds: int | None,
) -> list[core.Pod]:
    # Each pod is patched once, so that a later command about it wins.
    patched: set[str] = set()

    def unpatched(pods: Iterable[core.Pod]) -> list[ServiceContainer]:
        return [each for each in select(pods) if each.pod.metadata.uid not in patched]

    while new := unpatched(pods):
        patched.update(each.pod.metadata.uid for each in new)
        await send(deployed, requests.container_patches(new, {STATE_PREFIX: STOPPED}, grace_seconds))
        pods = await watching.pods_when(
            deployed,
            lambda pods: bool(unpatched(pods)) or all(map(_is_settled, select(pods))),
            watching.longest_grace(new, grace_seconds) + NODE_SECONDS,
        )
    for each in select(pods):
        if not _is_settled(each):
            raise watching.unanswered(each, "has not stopped")
    return pods


async def _wait_until_ports_close(deployed: DeployedProject) -> None:
    def are_closed(services: Mapping[str, core.Service]) -> bool:
        return all(ports_condition(each) is None for each in services.values() if is_suspended(each))

    with contextlib.suppress(TimeoutError):
        await watch_objects_until(
            deployed.client, SERVICE, deployed.namespace, are_closed, _PORTS_SECONDS, labels=deployed.selector
        )


async def wait_until_created(deployed: DeployedProject, services: Collection[str]) -> None:
    """Waits until the stopped containers of these services are on their nodes. Raises: OrchestraError."""
    deadline = asyncio.get_running_loop().time() + _CREATION_SECONDS + NODE_SECONDS
    while True:
        snapshot = await watching.read_snapshot(deployed)
        held = [each for each in snapshot.workloads(services) if requests.stopped_containers(each)]
        held = [each for each in held if not is_stopped(each) and not workloads.is_finished(each)]
        obstacle = next(filter(None, (_why_not_created(each, snapshot) for each in held)), "")
        if not obstacle:
            return
        left_seconds = deadline - asyncio.get_running_loop().time()
        is_removing = any(each.state == "removing" for each in snapshot.containers(services))
        if left_seconds < (0 if is_removing else NODE_SECONDS):
            raise OrchestraError(f"{obstacle}. The project stays deployed: see `{deployed.command} ps -a`")
        versions = {pod.metadata.resourceVersion for pod in snapshot.pods}
        await watching.pods_when(
            deployed,
            lambda pods, before=versions: {pod.metadata.resourceVersion for pod in pods} != before,  # type: ignore[misc]
            seconds=1,
        )


def _why_not_created(workload: Workload, snapshot: Snapshot) -> str:
    """Returns why a workload's stopped containers are not all on their nodes, or ""."""
    services = services_of(workload)
    containers = [each for each in snapshot.containers(services) if workloads.is_current(each.pod, workload)]
    if len(containers) < workloads.wanted_pods(workload) * len(services) or workloads.is_unobserved(workload):
        return f"the service {services[0]} has no pod yet"
    for each in containers:
        if not each.status.name:
            why = unscheduled_message(each.pod) or "its node has not answered"
            return f"{each.title} is on no node yet: {why}"
    return ""
