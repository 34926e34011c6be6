"""Keeps the node's own ready pods in their Services while it returns from being lost.

The masters mark the pods of a lost node as not ready, and store its reports only once its agent has applied a
new snapshot. Taken literally, that snapshot would interrupt each Service whose pods all run on this node.
"""

import asyncio
from collections.abc import Awaitable, Callable, Container, Iterable
from typing import NamedTuple

from orchestra.objects.copying import copy_of
from orchestra.objects.network.endpoint_conditions import is_ready
from orchestra.objects.pods import readiness
from orchestra.objects.workloads.scale_to_zero import service_may_sleep
from orchestra.pb import core, discovery
from orchestra_agent.network.services.catalog import ServiceCatalog, SliceKey
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL, is_from_selector


class _Correction(NamedTuple):
    received: discovery.EndpointSlice
    # The positions of the endpoints that count as ready, although `received` says that they are not.
    positions: list[int]


class OwnEndpoints:
    """Corrects EndpointSlices on their way to `set_slice`.

    `pods_at` returns the node's pods that have an IP address, with their current statuses.
    """

    def __init__(
        self,
        node: str,
        services: ServiceCatalog,
        pods_at: Callable[[str], Iterable[core.Pod]],
        set_slice: Callable[[discovery.EndpointSlice], None],
    ) -> None:
        self._node = node
        self._services = services
        self._pods_at = pods_at
        self._set_slice = set_slice
        self._corrections: dict[SliceKey, _Correction] = {}
        self._pods_changed = asyncio.Event()

    def set_slice(self, received: discovery.EndpointSlice, *, is_in_snapshot: bool = False) -> None:
        """Passes a slice on. A correction begins with a snapshot, and lasts until the masters agree."""
        key = (received.metadata.namespace, received.metadata.name)
        was_corrected = self._corrections.pop(key, None) is not None
        positions = self._wrongly_unready(received) if is_in_snapshot or was_corrected else []
        if not positions:
            self._set_slice(received)
            return
        self._corrections[key] = _Correction(copy_of(received), positions)
        corrected = copy_of(received)
        for position in positions:
            conditions = corrected.endpoints[position].conditions
            conditions.ready = conditions.serving = True
        self._set_slice(corrected)

    def _wrongly_unready(self, received: discovery.EndpointSlice) -> list[int]:
        metadata = received.metadata
        service = self._services.service((metadata.namespace, metadata.labels.get(SERVICE_NAME_LABEL, "")))
        # Scale to zero, and other controllers, have their own reasons to list a ready pod as not ready.
        if service is None or service_may_sleep([received]) or not is_from_selector(received):
            return []
        return [
            position
            for position, each in enumerate(received.endpoints)
            if each.nodeName == self._node
            and not (is_ready(each) or each.conditions.terminating)
            and self._is_served(service, each.addresses[0])
        ]

    def _is_served(self, service: core.Service, address: str) -> bool:
        """Endpoints arrive without their pods' uids. So of pods that share an address, all must be ready."""
        selector = service.spec.selector.items()
        selected = [
            pod
            for pod in self._pods_at(address)
            if pod.metadata.namespace == service.metadata.namespace
            and all(pod.metadata.labels.get(name) == value for name, value in selector)
        ]
        return bool(selected) and all(map(readiness.is_ready, selected))

    def forget(self, key: SliceKey) -> None:
        self._corrections.pop(key, None)

    def keep_only(self, keys: Container[SliceKey]) -> None:
        self._corrections = {key: each for key, each in self._corrections.items() if key in keys}

    def pod_changed(self, uid: str) -> None:
        if self._corrections:
            self._pods_changed.set()

    async def run(self, sync_network: Callable[[], Awaitable[object]]) -> None:
        """Withdraws the corrections for pods that are no longer ready. Never returns.

        No new slice would arrive for them, as the masters have listed them as not ready all along.
        """
        while await self._pods_changed.wait():
            self._pods_changed.clear()
            outdated = [
                each.received
                for each in self._corrections.values()
                if self._wrongly_unready(each.received) != each.positions
            ]
            for received in outdated:
                self.set_slice(received)
            if outdated:
                await sync_network()
