"""Keeps Services available during a grace period after the cluster's store was restored from a backup.

A restored store lists pods that ended long ago, and lacks the pods that serve now. Applying it at once would
interrupt every Service. So the node keeps a Service's EndpointSlices from before the restore (the "old"
slices) until the master sends a ready endpoint for that Service. The pods behind the old slices keep running.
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
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey, SliceKey
from orchestra_agent.network.services.endpoints import SERVICE_NAME_LABEL
from orchestra_agent.volumes.persistent_volumes.catalog import VolumeCatalog

# The steps of a grace period, in seconds after the restore. Pods that have PersistentVolumeClaims start late,
# because Orchestra may have moved a volume to another node since the backup. In the meantime, the nodes can
# report to the master where the data is now.
_START_DEFERRED_PODS_S: Final = 10.0
_DROP_OLD_ENDPOINTS_S: Final = 40.0
_STOP_OLD_PODS_S: Final = 45.0


def _ready_endpoints(endpoint_slice: discovery.EndpointSlice) -> list[discovery.Endpoint]:
    return [each for each in endpoint_slice.endpoints if is_ready(each)]


def _slice_key(endpoint_slice: discovery.EndpointSlice) -> SliceKey:
    return endpoint_slice.metadata.namespace, endpoint_slice.metadata.name


class RestoreGracePeriod:
    """Filters the master's EndpointSlices on their way to the node's catalog, and tracks the affected pods.

    Outside a grace period it passes everything on unchanged.
    """

    def __init__(self, services: ServiceCatalog, volumes: VolumeCatalog) -> None:
        self._services = services
        self._volumes = volumes
        # The time of the restore, by the event loop's clock.
        self._restored_at = -math.inf
        self._has_begun = asyncio.Event()
        # The Services that still use their old slices, each with the new slices that the master has sent,
        # and that the catalog has not been given yet.
        self._withheld: dict[ServiceKey, dict[SliceKey, discovery.EndpointSlice]] = {}
        # The uids of the pods behind the old slices, or their IP addresses if a slice has no uids.
        self._serving: set[str] = set()
        # By uid: pods that keep running although the master does not list them.
        self.lingering: dict[str, core.Pod] = {}
        # By uid: pods that the master lists, but whose start is delayed.
        self.deferred: dict[str, core.Pod] = {}

    def _seconds_since_restore(self) -> float:
        return asyncio.get_running_loop().time() - self._restored_at

    def begin(self, age_seconds: float) -> None:
        """Starts the grace period for a restore that happened `age_seconds` ago.

        The master announces a restore before it lists pods and Services.
        """
        self._restored_at = asyncio.get_running_loop().time() - age_seconds
        self._has_begun.set()
        for key in self._services.service_keys():
            if ready := [
                each
                for endpoint_slice in self._services.slices(key)
                for each in _ready_endpoints(endpoint_slice)
            ]:
                for each in ready:
                    self._serving.update([each.targetRef.uid] if each.targetRef.uid else each.addresses)
                self._withheld[key] = {}

    def kept_slices(self) -> set[SliceKey]:
        """Returns the keys of the old slices, which the catalog keeps even if the master omits them."""
        return {
            _slice_key(endpoint_slice)
            for key in self._withheld
            for endpoint_slice in self._services.slices(key)
        }

    def set_slice(self, endpoint_slice: discovery.EndpointSlice) -> None:
        """Passes a slice to the catalog, or withholds it until its Service has a new ready endpoint."""
        service = (
            endpoint_slice.metadata.namespace,
            endpoint_slice.metadata.labels.get(SERVICE_NAME_LABEL, ""),
        )
        if service not in self._withheld:
            self._services.set_slice(endpoint_slice)
            return
        self._withheld[service][_slice_key(endpoint_slice)] = endpoint_slice
        if _ready_endpoints(endpoint_slice):
            self._release(service)

    def remove_slice(self, key: SliceKey) -> None:
        """Passes the removal of a slice to the catalog, unless it is an old slice that is still in use."""
        for slices in self._withheld.values():
            slices.pop(key, None)
        if key not in self.kept_slices():
            self._services.remove_slice(*key)

    def _release(self, service: ServiceKey) -> None:
        """Replaces a Service's old slices by the withheld new ones."""
        new = self._withheld.pop(service)
        old = set(map(_slice_key, self._services.slices(service)))
        for endpoint_slice in new.values():
            self._services.set_slice(endpoint_slice)
        for key in old - new.keys():
            self._services.remove_slice(*key)

    def keep_if_serving(self, pod: core.Pod, addresses: Iterable[str] = ()) -> bool:
        """Returns whether a pod that the master does not list may keep running, and if so records it.

        `addresses` are the pod's IP addresses.
        """
        uid = pod.metadata.uid
        spec = pod.spec
        # A pod with host ports must stop, because the pods that the master now lists may need these ports.
        has_host_ports = spec.hostNetwork or any(port.hostPort for port in long_running_ports(spec))
        must_be_unique = is_fenced(pod) or bool(claim_names(pod))
        used_volumes = self._volumes.used_by(uid)
        # `last_known` also names the volumes whose data was on this node's disk until recently.
        has_local_data = not used_volumes.isdisjoint(self._volumes.last_known)
        # A pod that must be unique has to stop, because the master may start a replacement on another node.
        # A pod with local data is exempt, because its replacement has to run where the data is.
        may_stay = not has_host_ports and (has_local_data or not must_be_unique)
        is_serving = not self._serving.isdisjoint((uid, *addresses))
        if may_stay and is_serving and self._seconds_since_restore() < _STOP_OLD_PODS_S:
            self.lingering[uid] = pod
            return True
        return False

    def defer_if_needed(self, pod: core.Pod) -> bool:
        """Returns whether the start of a newly listed pod has to wait, and if so records it."""
        if self._seconds_since_restore() < _START_DEFERRED_PODS_S and claim_names(pod):
            self.deferred[pod.metadata.uid] = pod
        return pod.metadata.uid in self.deferred

    def pop_conflicting_pods(self, pod: core.Pod) -> list[str]:
        """Returns the uids of the lingering pods that share a claim with a starting pod, and forgets them."""
        displaced = [
            uid
            for uid, other in self.lingering.items()
            if other.metadata.namespace == pod.metadata.namespace
            and set(claim_names(other)) & set(claim_names(pod))
        ]
        for uid in displaced:
            del self.lingering[uid]
        return displaced

    async def run(
        self,
        start_pod: Callable[[core.Pod], Awaitable[None]],
        sync_network: Callable[[], Awaitable[object]],
        stop_pod: Callable[[str], Awaitable[None]],
    ) -> None:
        """Ends each grace period in three steps. Never returns.

        It calls `start_pod` for the deferred pods, `sync_network` after dropping the old slices, and
        `stop_pod` with the uid of each lingering pod.
        """
        while True:
            await self._has_begun.wait()
            self._has_begun.clear()
            await asyncio.sleep(_START_DEFERRED_PODS_S - self._seconds_since_restore())
            while self.deferred:
                await start_pod(self.deferred.popitem()[1])
            await asyncio.sleep(_DROP_OLD_ENDPOINTS_S - self._seconds_since_restore())
            for service in list(self._withheld):
                self._release(service)
            await sync_network()
            await asyncio.sleep(_STOP_OLD_PODS_S - self._seconds_since_restore())
            self._serving.clear()
            while self.lingering:
                await stop_pod(self.lingering.popitem()[0])
