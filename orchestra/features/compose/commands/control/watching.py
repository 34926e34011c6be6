"""Reads a project's objects at once, sends patches, and waits until the nodes have acted on them."""

import asyncio
import contextlib
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.base.errors import NotFound, OrchestraError
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.features.compose.commands.projects import (
    WORKLOAD_KINDS,
    DeployedProject,
    Workload,
    services_of,
)
from orchestra.features.compose.containers import ServiceContainer, list_containers
from orchestra.features.compose.requests import Patch
from orchestra.objects.kinds import POD, SERVICE, ApiObject, kind_of
from orchestra.pb import core

# How long a node may take to act, beyond the containers' grace period.
NODE_SECONDS: Final = 60


class Snapshot(NamedTuple):
    """A project's workloads, pods and Services."""

    objects: Sequence[ApiObject]

    @property
    def pods(self) -> list[core.Pod]:
        return [obj for obj in self.objects if isinstance(obj, core.Pod)]

    def workloads(self, services: Collection[str] = ()) -> list[Workload]:
        """Returns the workloads that run these services, or all."""
        found = (obj for obj in self.objects if isinstance(obj, Workload))
        return [each for each in found if not services or not set(services).isdisjoint(services_of(each))]

    def containers(self, services: Collection[str] = ()) -> list[ServiceContainer]:
        return service_containers(self.pods, services)


def service_containers(pods: Iterable[core.Pod], services: Collection[str]) -> list[ServiceContainer]:
    """Returns the containers of these services, or of all, without those of `compose run`."""
    found = (each for each in list_containers(pods) if not each.is_one_off)
    return [each for each in found if not services or each.service in services]


async def read_snapshot(deployed: DeployedProject) -> Snapshot:
    lists = await asyncio.gather(
        *(
            deployed.client.list(kind, deployed.namespace, labels=deployed.selector)
            for kind in (*WORKLOAD_KINDS, POD, SERVICE)
        )
    )
    return Snapshot([obj for each in lists for obj in each])


async def send(deployed: DeployedProject, patches: Iterable[Patch]) -> None:
    """Sends patches concurrently. An object that is gone needs none. Raises: ApiError."""

    async def send_one(patch: Patch) -> None:
        metadata = patch.obj.metadata
        with contextlib.suppress(NotFound):
            await deployed.client.patch(
                kind_of(patch.obj), metadata.namespace, metadata.name, patch.body, "merge"
            )

    await asyncio.gather(*map(send_one, patches))


async def pods_when(
    deployed: DeployedProject, holds: Callable[[list[core.Pod]], bool], seconds: float | None
) -> list[core.Pod]:
    """Returns the project's pods once a condition holds for them, or as they are after `seconds`."""
    pods: list[core.Pod] = []

    def observe(current: Mapping[str, core.Pod]) -> bool:
        pods[:] = current.values()
        return holds(pods)

    with contextlib.suppress(TimeoutError):
        await watch_objects_until(
            deployed.client, POD, deployed.namespace, observe, seconds, labels=deployed.selector
        )
        return pods
    return await deployed.pods()


async def wait_for_each(
    deployed: DeployedProject,
    containers: Iterable[ServiceContainer],
    is_done: Callable[[ServiceContainer], bool],
    *,
    seconds: float,
    failure: str,
) -> list[ServiceContainer]:
    """Waits until each container is done or its pod is gone, and returns the remaining containers.

    Raises: OrchestraError after `seconds`, with `failure` as its predicate, such as "has not paused".
    """
    keys = set(map(key_of, containers))

    def current(pods: Iterable[core.Pod]) -> list[ServiceContainer]:
        return [each for each in list_containers(pods) if key_of(each) in keys]

    if not keys:
        return []
    found = current(await pods_when(deployed, lambda pods: all(map(is_done, current(pods))), seconds))
    for each in found:
        if not is_done(each):
            raise unanswered(each, failure)
    return found


def key_of(container: ServiceContainer) -> tuple[str, str]:
    return container.pod.metadata.uid, container.spec.name


def unanswered(container: ServiceContainer, failure: str) -> OrchestraError:
    return OrchestraError(
        f"{container.title} {failure}. Its node {container.pod.spec.nodeName} may be unreachable: "
        "see `orchestra get nodes`"
    )


def longest_grace(containers: Iterable[ServiceContainer], timeout: int | None) -> int:
    """Returns the seconds for which a stop may wait for these containers to exit."""
    if timeout is not None:
        return timeout
    return max((each.pod.spec.terminationGracePeriodSeconds for each in containers), default=0)
