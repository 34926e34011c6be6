"""The leader's index of all Compose containers, which the sockets of all pods share.

It exists only while a pod asks, and has no task of its own: a change marks its namespace, and the next reader
describes that namespace again.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.waiting import wait_until_set
from orchestra.base.log import get_logger
from orchestra.control.agents.hub import AgentHub
from orchestra.features.compose.api.docker_socket.descriptions import describe, workload_key
from orchestra.features.compose.api.docker_socket.node_reports import ImageKey, NodeImages, NodeUsage
from orchestra.features.compose.containers import list_containers
from orchestra.features.compose.conversion.docker_api.details import details_of
from orchestra.informers.informer import latest
from orchestra.objects.kinds import POD, SECRET, SERVICE, ApiObject
from orchestra.objects.network.published_ports import publishes_ports
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.pb import core
from orchestra.pb import docker_socket_v1_pb2 as pb

log = get_logger("docker-socket")

# Containers beyond this size of a namespace are left out, so that one tenant cannot fill the agents' memory.
_NAMESPACE_BYTES_MAX: Final = 4 << 20
# So that one tenant cannot delay the others, this limits the size of a namespace's pods. A pod counts once
# for each of its containers.
_WORK_BYTES_MAX: Final = 4 << 20
# A pod has one Service for each host address at which it publishes ports.
_SERVICES_MAX: Final = 8
# After describing namespaces, the index pauses this many times as long as that has taken.
_PAUSE_FACTOR: Final = 9
_IMAGE_RETRY_SECONDS: Final = 2.0


class IndexedContainer(NamedTuple):
    container: pb.Container
    pod: str
    node: str
    # The Secret from which some of its labels come, or "".
    secret: str


class IndexedNamespace(NamedTuple):
    """The containers of a namespace at one moment. It is replaced, and never changed."""

    # By ID.
    containers: Mapping[str, IndexedContainer]
    size_bytes: int
    # The containers' values of `secret`, without "".
    secrets: frozenset[str] = frozenset()


class ContainerIndex:
    def __init__(self, hub: AgentHub) -> None:
        self.hub = hub
        self.usage = NodeUsage(hub)
        self.namespaces: dict[str, IndexedNamespace] = {}
        # Set, and replaced, when a namespace has changed or needs to be described again.
        self.changed = asyncio.Event()
        self._images = NodeImages(hub)
        self._pods = hub.informers.of(POD)
        self._services = hub.informers.of(SERVICE)
        self._secrets = hub.informers.of(SECRET)
        # By namespace, the names of its Compose pods.
        self._pod_names: dict[str, set[str]] = {}
        self._outdated: set[str] = set()
        # The namespaces that lack the details of an image, and when to ask for those again.
        self._incomplete: set[str] = set()
        self._retry_at = 0.0
        self._paused_until = 0.0
        self._refreshing = asyncio.Lock()
        self._unsubscribe: list[Callable[[], None]] = []

    def close(self) -> None:
        while self._unsubscribe:
            self._unsubscribe.pop()()

    def find(self, container_id: str) -> IndexedContainer | None:
        found = (each.containers.get(container_id) for each in self.namespaces.values())
        return next(filter(None, found), None)

    async def refresh(self) -> None:
        """Applies the changes so far to `namespaces`."""
        loop = asyncio.get_running_loop()
        async with self._refreshing:
            if not self._unsubscribe:
                self._unsubscribe.append(await self._pods.subscribe_time_sliced(self._pod_changed))
                self._unsubscribe.append(self._services.subscribe(self._related_changed, replays=False))
                self._unsubscribe.append(self._secrets.subscribe(self._related_changed, replays=False))
            if self._incomplete and loop.time() >= self._retry_at:
                self._outdated |= self._incomplete
            if not self._outdated:
                return
            await asyncio.sleep(self._paused_until - loop.time())
            outdated, self._outdated = self._outdated, set()
            try:
                await self._update(outdated)
            except asyncio.CancelledError:
                # Only this reader has gone. Another one continues.
                self._outdated |= outdated
                raise
            finally:
                self._notify()

    async def _update(self, namespaces: set[str]) -> None:
        loop = asyncio.get_running_loop()
        began = loop.time()
        described = {namespace: await self._describe(namespace) for namespace in namespaces}
        self._paused_until = loop.time() + min(2.0, _PAUSE_FACTOR * (loop.time() - began))
        # A proxy reads a container's ports when it starts, so its image has to be known by then.
        await self._images.fetch({key for found in described.values() for key in _image_keys(found)})
        self._retry_at = loop.time() + _IMAGE_RETRY_SECONDS
        for namespace, found in described.items():
            self._store(namespace, found)

    async def _describe(self, namespace: str) -> list[IndexedContainer]:
        services: dict[tuple[str, str], list[core.Service]] = {}
        for service in filter(publishes_ports, self._services.list(namespace)):
            services.setdefault(workload_key(service.spec.selector), []).append(service)
        found = []
        for pods in await self._pods_by_project(namespace):
            for each in list_containers(pods):
                await yield_if_due()
                publishing = services.get(workload_key(each.pod.metadata.labels), [])
                secret = details_of(each.pod).secret
                try:
                    container = describe(
                        each, publishing[:_SERVICES_MAX], self._secrets.get(namespace, secret)
                    )
                except ValueError as error:
                    log.debug("a pod's annotation is no valid text", pod=each.pod.metadata.name, why=error)
                    continue
                if container is not None:
                    found.append(
                        IndexedContainer(container, each.pod.metadata.name, each.pod.spec.nodeName, secret)
                    )
        return found

    async def _pods_by_project(self, namespace: str) -> Iterable[list[core.Pod]]:
        projects: dict[str, list[core.Pod]] = {}
        work_bytes = 0
        for name in sorted(self._pod_names.get(namespace, ())):
            await yield_if_due()
            if (pod := self._pods.get(namespace, name)) is None:
                continue
            work_bytes += pod.ByteSize() * (len(pod.spec.initContainers) + len(pod.spec.containers))
            if work_bytes > _WORK_BYTES_MAX:
                log.warning("a namespace has too many pods to show them all", namespace=namespace)
                break
            projects.setdefault(pod.metadata.labels.get(PROJECT_LABEL, ""), []).append(pod)
        return projects.values()

    def _store(self, namespace: str, found: Iterable[IndexedContainer]) -> None:
        self._incomplete.discard(namespace)
        containers = {}
        size = 0
        for each in found:
            container = each.container
            if (image := self._images.get(ImageKey(each.node, container.image_id))) is not None:
                container.image.CopyFrom(image)
            elif container.image_id and container.state == "running":
                self._incomplete.add(namespace)
            if size + container.ByteSize() > _NAMESPACE_BYTES_MAX:
                log.warning("a namespace has too many containers to show them all", namespace=namespace)
                break
            size += container.ByteSize()
            containers[container.id] = each
        if containers:
            secrets = frozenset(each.secret for each in containers.values() if each.secret)
            self.namespaces[namespace] = IndexedNamespace(containers, size, secrets)
        else:
            self.namespaces.pop(namespace, None)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        metadata = latest(old, new).metadata
        names = self._pod_names.get(metadata.namespace, set())
        if new is not None and PROJECT_LABEL in metadata.labels:
            self._pod_names.setdefault(metadata.namespace, names).add(metadata.name)
        elif metadata.name in names:
            names.remove(metadata.name)
            if not names:
                del self._pod_names[metadata.namespace]
        else:
            return
        self._mark(metadata.namespace)

    def _related_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if (namespace := latest(old, new).metadata.namespace) in self._pod_names:
            self._mark(namespace)

    def _mark(self, namespace: str) -> None:
        if namespace not in self._outdated:
            self._outdated.add(namespace)
            self._notify()

    def _notify(self) -> None:
        self.changed.set()
        self.changed = asyncio.Event()

    async def wait_for_change(self, seen: asyncio.Event, seconds: float) -> None:
        """Waits for at most `seconds`. `seen` is what `changed` was at the caller's last read."""
        if not self._outdated:
            await wait_until_set(seen, seconds)


def _image_keys(containers: Iterable[IndexedContainer]) -> list[ImageKey]:
    return [ImageKey(each.node, each.container.image_id) for each in containers if each.container.image_id]
