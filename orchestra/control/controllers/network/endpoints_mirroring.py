"""The Endpoints controller: keeps a Service's Endpoints object and its EndpointSlices in step.

For a Service with a selector, it fills the Endpoints from the slices. For any other Service, it mirrors the
Endpoints into slices. It has a queue of its own, so that agents never wait for it.
"""

from orchestra.aio.time_slicing import run_time_sliced
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.token_bucket import TokenBucketLimiter
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    cooldown_ns_for,
    key_of,
)
from orchestra.control.controllers.framework.status_throttle import StatusThrottle
from orchestra.control.controllers.framework.writes import OwnWrites, unless_gone
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of, write_slices
from orchestra.control.controllers.network.plans import endpoints_mirroring
from orchestra.control.controllers.network.plans.endpoint_slices import (
    MANAGED_BY_LABEL,
    SERVICE_NAME_LABEL,
    is_managed,
    keeps_slices,
)
from orchestra.objects.kinds import ENDPOINT_SLICE, ENDPOINTS, SERVICE
from orchestra.pb import core, discovery
from orchestra.store.informer import latest

# Each change rewrites all addresses of an Endpoints object, so its cooldown is this many times that of the
# slices.
_COOLDOWN_FACTOR = 20
_COOLDOWN_NS_MIN = 50_000_000
# The Endpoints of all Services are written at half the pace of slices, and so many seconds' worth at once.
_BURST_SECONDS = 10


def _is_mirror(found: discovery.EndpointSlice) -> bool:
    return found.metadata.labels.get(MANAGED_BY_LABEL) == endpoints_mirroring.MIRRORED_BY


class MirroringReconciler:
    """Fills or mirrors the Endpoints of each Service. Its keys are those of Services."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._recorder = context.recorder("endpoint-slice-mirroring-controller")
        self._now_ns = context.clock.monotonic_ns
        self._pace = TokenBucketLimiter(max(1, context.settings.slice_writes_per_second // 2), _BURST_SECONDS)
        # The Services that have waited for their turn.
        self._waited: set[Key] = set()
        self._lane = StatusThrottle(context.clock, context.bursts.is_active, self.queue.add)
        self._services = context.informers.of(SERVICE)
        self._endpoints = context.informers.of(ENDPOINTS)
        self._slices = context.informers.of(ENDPOINT_SLICE)
        self._slices.add_index(BY_SERVICE, service_of)
        self._slices.subscribe(self._slice_changed)
        for informer in (self._services, self._endpoints):
            informer.subscribe(lambda old, new: self.queue.add(key_of(latest(old, new))))
        self.informers = (self._services, self._endpoints, self._slices)

    def all_keys(self) -> list[Key]:
        """Returns every Service and Endpoints. The garbage collector deletes mirrors that have neither."""
        return [*map(key_of, self._services.list()), *map(key_of, self._endpoints.list())]

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        for found in (old, new):
            if found is not None and (is_managed(found) or _is_mirror(found)):
                self.queue.add((found.metadata.namespace, found.metadata.labels.get(SERVICE_NAME_LABEL, "")))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Derives one Service's Endpoints from its slices, or its slices from its Endpoints."""
        await self._writes.wait_until_cached(key, self._endpoints, self._slices)
        has_waited = key in self._waited
        self._waited.discard(key)
        service = self._services.get(*key)
        found = self._endpoints.get(*key)
        slices = self._slices.by_index(BY_SERVICE, "/".join(key))
        await self._mirror(key, service, found, list(filter(_is_mirror, slices)))
        if service is None:
            self._lane.forget(key)
            if (
                found is not None
                and found.metadata.labels.get(endpoints_mirroring.FILLED_BY_LABEL)
                == endpoints_mirroring.FILLED_BY
            ):
                await unless_gone(self._writes.delete(key, found))
            return DONE
        managed = list(filter(is_managed, slices))
        if not managed or not keeps_slices(service) or service.metadata.HasField("deletionTimestamp"):
            return DONE
        if not has_waited and not self._lane.may_write(key):
            return DONE
        if not has_waited and self._pace.spend(self._now_ns(), 0):
            self._waited.add(key)
            wait_ns = self._pace.spend(self._now_ns())
            return ReconcileResult(wait_ns, wait_ns)
        wanted = await run_time_sliced(endpoints_mirroring.filling(service, managed, found))
        cooldown_ns = _COOLDOWN_FACTOR * cooldown_ns_for(sum(len(each.endpoints) for each in managed))
        if wanted == found:
            return ReconcileResult(cooldown_ns=cooldown_ns)
        self._pace.spend(self._now_ns(), int(not has_waited))
        await (self._writes.create if found is None else self._writes.update)(key, wanted)
        return ReconcileResult(cooldown_ns=max(cooldown_ns, _COOLDOWN_NS_MIN))

    async def _mirror(
        self,
        key: Key,
        service: core.Service | None,
        found: core.Endpoints | None,
        slices: list[discovery.EndpointSlice],
    ) -> None:
        wanted = []
        if found is not None and endpoints_mirroring.is_mirrored(service, found):
            wanted = endpoints_mirroring.mirrors(found)
            if endpoints_mirroring.is_too_large(found):
                subsets = endpoints_mirroring.SUBSETS_MIRRORED_MAX
                limits = f"{subsets} subsets of {endpoints_mirroring.ADDRESSES_MAX} addresses"
                message = f"Only {limits} get connections: write EndpointSlices for more"
                self._recorder.record(found, "Warning", "TooManyAddressesToMirror", message)
        await write_slices(self._writes, key, endpoints_mirroring.plan(wanted, slices))
