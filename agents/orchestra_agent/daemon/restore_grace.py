"""Keeps Services answering while a store that was restored from a backup catches up with the nodes.

Such a store lists pods that ended long ago, and not those that serve now. So for a while the node keeps the
endpoints that it has until a Service has a ready one again, and the pods behind them run on.
"""

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

from orchestra.objects.network.endpoint_conditions import is_ready
from orchestra.objects.pods.fencing import is_fenced
from orchestra.objects.pods.network import long_running_ports
from orchestra.objects.volumes import claim_names
from orchestra.pb import core, discovery
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog

# These times count from the restore. Until the first, pods of the backup do not start with their claims,
# because another node may have newer data. The old endpoints go at the second, and their pods at the third.
_VOLUMES_S: Final = 10.0
_ROUTES_S: Final = 40.0
_PODS_S: Final = 45.0


def _ready(found: discovery.EndpointSlice) -> list[discovery.Endpoint]:
    return [each for each in found.endpoints if is_ready(each)]


def _key(found: discovery.EndpointSlice) -> ServiceKey:
    return found.metadata.namespace, found.metadata.name


class Bridge:
    """Stands between the master's EndpointSlices and the catalog, and knows which pods wait or run on."""

    def __init__(self, services: ServiceCatalog, volumes: VolumeCatalog) -> None:
        self._services = services
        self._volumes = volumes
        # The loop's time at the restore.
        self._began = -math.inf
        self._has_begun = asyncio.Event()
        # The Services that keep their old slices, each with the new ones.
        self._withheld: dict[ServiceKey, dict[ServiceKey, discovery.EndpointSlice]] = {}
        # The uids of the pods behind the old slices, or their addresses where the master has left uids out.
        self._serving: set[str] = set()
        # Lingering pods run on although the master does not list them. Deferred pods are listed, and wait.
        self.lingering: dict[str, core.Pod] = {}
        self.deferred: dict[str, core.Pod] = {}

    def _age(self) -> float:
        return asyncio.get_running_loop().time() - self._began

    def begin(self, age_seconds: float) -> None:
        """Takes the order that precedes the initial list of a restored store."""
        self._began = asyncio.get_running_loop().time() - age_seconds
        self._has_begun.set()
        for key in self._services.service_keys():
            if ready := [each for found in self._services.slices(key) for each in _ready(found)]:
                for each in ready:
                    self._serving.update([each.targetRef.uid] if each.targetRef.uid else each.addresses)
                self._withheld[key] = {}

    def kept_slices(self) -> set[ServiceKey]:
        """The old slices, which stay although the master may not list them."""
        return {_key(found) for key in self._withheld for found in self._services.slices(key)}

    def set_slice(self, found: discovery.EndpointSlice) -> None:
        """Passes a slice on, unless its Service still has no ready endpoint but the old ones."""
        service = found.metadata.namespace, found.metadata.labels.get(SERVICE_NAME_LABEL, "")
        if service not in self._withheld:
            self._services.set_slice(found)
            return
        self._withheld[service][_key(found)] = found
        if _ready(found):
            self._release(service)

    def remove_slice(self, key: ServiceKey) -> None:
        """Passes the removal of a slice on, unless it is an old one."""
        for slices in self._withheld.values():
            slices.pop(key, None)
        if key not in self.kept_slices():
            self._services.remove_slice(*key)

    def _release(self, service: ServiceKey) -> None:
        new = self._withheld.pop(service)
        old = set(map(_key, self._services.slices(service)))
        for found in new.values():
            self._services.set_slice(found)
        for key in old - new.keys():
            self._services.remove_slice(*key)

    def lingers(self, pod: core.Pod, addresses: Iterable[str] = ()) -> bool:
        """Decides whether a pod that the master does not list, and that has these addresses, runs on."""
        uid = pod.metadata.uid
        spec = pod.spec
        has_ports = spec.hostNetwork or any(port.hostPort for port in long_running_ports(spec))
        # A pod that must not run twice is safe only with data on this node: its twin can start nowhere else.
        is_tied = bool(self._volumes.used_by(uid) & self._volumes.held.keys())
        may_stay = not has_ports and (is_tied or not (is_fenced(pod) or claim_names(pod)))
        is_serving = not self._serving.isdisjoint((uid, *addresses))
        if may_stay and is_serving and self._age() < _PODS_S:
            self.lingering[uid] = pod
            return True
        return False

    def defers(self, pod: core.Pod) -> bool:
        """Decides whether a new pod of the initial list waits."""
        if self._age() < _VOLUMES_S and claim_names(pod):
            self.deferred[pod.metadata.uid] = pod
        return pod.metadata.uid in self.deferred

    def displaced_by(self, pod: core.Pod) -> list[str]:
        """Returns the uids of the lingering pods that have a claim of a starting one, and forgets them."""
        found = [
            uid
            for uid, other in self.lingering.items()
            if other.metadata.namespace == pod.metadata.namespace
            and set(claim_names(other)) & set(claim_names(pod))
        ]
        for uid in found:
            del self.lingering[uid]
        return found

    async def run(
        self,
        start: Callable[[core.Pod], Awaitable[None]],
        route: Callable[[], Awaitable[object]],
        stop: Callable[[str], Awaitable[None]],
    ) -> None:
        """Ends each bridge step by step: starts deferred pods, applies routes, and stops lingering pods."""
        while True:
            await self._has_begun.wait()
            self._has_begun.clear()
            await asyncio.sleep(_VOLUMES_S - self._age())
            while self.deferred:
                await start(self.deferred.popitem()[1])
            await asyncio.sleep(_ROUTES_S - self._age())
            for service in list(self._withheld):
                self._release(service)
            await route()
            await asyncio.sleep(_PODS_S - self._age())
            self._serving.clear()
            while self.lingering:
                await stop(self.lingering.popitem()[0])
