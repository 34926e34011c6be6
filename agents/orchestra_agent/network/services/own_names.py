"""Lets a starting pod wait until its own Service's name resolves to it, as it does at once under Docker.

A headless Service with `publishNotReadyAddresses` lists a pod as soon as the pod has an address. But the
address first has to reach the master and come back in an EndpointSlice, and a container would start sooner.
Nodes get EndpointSlices in the order of their changes. So once the node has the pod's own endpoint, it also
has those of the workloads that started before, on which the pod may depend.

This is for the pods of Compose projects, and for pods with dependencies.
"""

import asyncio
import contextlib
from collections.abc import Collection

from orchestra.pb import core
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey


class OwnNames:
    """Watches the catalog for pods that wait."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        self._catalog = catalog
        # The event of each waiting pod, with the pod's namespace.
        self._waiting: dict[asyncio.Event, str] = {}
        catalog.subscribe(self._service_changed)

    def _service_changed(self, key: ServiceKey) -> None:
        for changed, namespace in self._waiting.items():
            if namespace == key[0]:
                changed.set()

    def are_known(self, pod: core.Pod, addresses: Collection[str]) -> bool:
        """Whether every headless Service that lists the pod before it is ready has one of its addresses."""
        meta = pod.metadata
        labels = dict(meta.labels).items()
        for service in self._catalog.services(meta.namespace):
            spec = service.spec
            lists_unready_pods = spec.clusterIP == "None" and spec.publishNotReadyAddresses
            if lists_unready_pods and spec.selector and dict(spec.selector).items() <= labels:
                slices = self._catalog.slices((meta.namespace, service.metadata.name))
                # The master sends the endpoints without their targetRef.
                listed = {host for slice_ in slices for each in slice_.endpoints for host in each.addresses}
                if listed.isdisjoint(addresses):
                    return False
        return True

    async def wait(self, pod: core.Pod, addresses: Collection[str], timeout_s: float) -> None:
        """Waits until `are_known` is true, or for the timeout. The pod's address must have been reported."""
        changed = asyncio.Event()
        self._waiting[changed] = pod.metadata.namespace
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    while not self.are_known(pod, addresses):
                        await changed.wait()
                        changed.clear()
        finally:
            del self._waiting[changed]
