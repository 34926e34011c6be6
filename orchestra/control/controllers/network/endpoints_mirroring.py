"""Keeps the Endpoints object and the EndpointSlices of each Service in sync.

This combines two controllers of Kubernetes. For a Service with a selector, it *fills* the Endpoints from the
slices. For a Service without one, it *mirrors* the Endpoints into slices.

The slices of a Service with a selector are called *managed*. They are written by a separate controller, the
EndpointSlice controller, so that slow writes of Endpoints do not delay them: nodes route by slices only.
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
    lists_components,
    needs_managed_slices,
)
from orchestra.informers import latest
from orchestra.objects.kinds import ENDPOINT_SLICE, ENDPOINTS, SERVICE
from orchestra.pb import core, discovery

# This controller's cooldown is this many times that of the EndpointSlice controller, because each write of an
# Endpoints object contains all of its addresses.
_COOLDOWN_FACTOR = 20
_COOLDOWN_AFTER_WRITE_NS_MIN = 50_000_000
# After an idle period, the rate limiter allows this many seconds' worth of writes at once.
_BUCKET_CAPACITY_SECONDS = 10


def _is_mirror(endpoint_slice: discovery.EndpointSlice) -> bool:
    return endpoint_slice.metadata.labels.get(MANAGED_BY_LABEL) == endpoints_mirroring.MIRRORED_BY


def _fills_endpoints(endpoint_slice: discovery.EndpointSlice) -> bool:
    return is_managed(endpoint_slice) or lists_components(endpoint_slice)


class MirroringReconciler:
    """Fills or mirrors the Endpoints of each Service. The keys identify Services."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._recorder = context.recorder("endpoint-slice-mirroring-controller")
        self._now_ns = context.clock.monotonic_ns
        # Endpoints are written at no more than half the rate that is configured for EndpointSlices.
        self._rate_limiter = TokenBucketLimiter(
            max(1, context.settings.slice_writes_per_second // 2), _BUCKET_CAPACITY_SECONDS
        )
        # The Services that found the token bucket empty. Each has taken a token in advance, and is requeued
        # for the time when that token becomes available. It then writes without taking another.
        self._prepaid: set[Key] = set()
        # A second, stricter rate limit. It applies only during a burst of pod changes, as when hundreds of
        # nodes are lost.
        self._burst_throttle = StatusThrottle(context.clock, context.bursts.is_active, self.queue.add)
        self._services = context.informers.of(SERVICE)
        self._endpoints = context.informers.of(ENDPOINTS)
        self._slices = context.informers.of(ENDPOINT_SLICE)
        self._slices.add_index(BY_SERVICE, service_of)
        self._slices.subscribe(self._slice_changed)
        for informer in (self._services, self._endpoints):
            informer.subscribe(lambda old, new: self.queue.add(key_of(latest(old, new))))
        self.informers = (self._services, self._endpoints, self._slices)

    def all_keys(self) -> list[Key]:
        """Returns the keys of all Services and Endpoints.

        Mirrored slices that have outlived both are deleted by the garbage collector.
        """
        return [*map(key_of, self._services.list()), *map(key_of, self._endpoints.list())]

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        for endpoint_slice in (old, new):
            if endpoint_slice is not None and (
                _fills_endpoints(endpoint_slice) or _is_mirror(endpoint_slice)
            ):
                self.queue.add(
                    (
                        endpoint_slice.metadata.namespace,
                        endpoint_slice.metadata.labels.get(SERVICE_NAME_LABEL, ""),
                    )
                )

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Derives one Service's Endpoints from its slices, or its slices from its Endpoints."""
        await self._writes.wait_until_cached(key, self._endpoints, self._slices)
        is_prepaid = key in self._prepaid
        self._prepaid.discard(key)
        service = self._services.get(*key)
        endpoints = self._endpoints.get(*key)
        slices = self._slices.by_index(BY_SERVICE, "/".join(key))
        await self._mirror(key, service, endpoints, list(filter(_is_mirror, slices)))
        if service is None:
            self._burst_throttle.forget(key)
            # The Endpoints are deleted with their Service only if this controller has filled them, as their
            # managed-by label shows.
            if (
                endpoints is not None
                and endpoints.metadata.labels.get(endpoints_mirroring.FILLED_BY_LABEL)
                == endpoints_mirroring.FILLED_BY
            ):
                await unless_gone(self._writes.delete(key, endpoints))
            return DONE
        managed = list(filter(_fills_endpoints, slices))
        if not managed or not needs_managed_slices(service) or service.metadata.HasField("deletionTimestamp"):
            return DONE
        if not is_prepaid:
            if not self._burst_throttle.may_write(key):
                # The throttle queues the key again.
                return DONE
            # With `tokens=0`, this only checks whether the bucket's balance is negative.
            is_over_limit = self._rate_limiter.spend(self._now_ns(), tokens=0) > 0
            if is_over_limit:
                self._prepaid.add(key)
                wait_ns = self._rate_limiter.spend(self._now_ns())
                return ReconcileResult(requeue_after_ns=wait_ns, cooldown_ns=wait_ns)
        wanted = await run_time_sliced(endpoints_mirroring.build_endpoints(service, managed, endpoints))
        cooldown_ns = _COOLDOWN_FACTOR * cooldown_ns_for(sum(len(each.endpoints) for each in managed))
        if wanted == endpoints:
            return ReconcileResult(cooldown_ns=cooldown_ns)
        self._rate_limiter.spend(self._now_ns(), tokens=0 if is_prepaid else 1)
        write = self._writes.create if endpoints is None else self._writes.update
        await write(key, wanted)
        return ReconcileResult(cooldown_ns=max(cooldown_ns, _COOLDOWN_AFTER_WRITE_NS_MIN))

    async def _mirror(
        self,
        key: Key,
        service: core.Service | None,
        endpoints: core.Endpoints | None,
        slices: list[discovery.EndpointSlice],
    ) -> None:
        """Turns the existing mirrored `slices` into those that the Endpoints need, which may be none."""
        wanted = []
        if endpoints is not None and endpoints_mirroring.is_mirrored(service, endpoints):
            wanted = endpoints_mirroring.build_mirrored_slices(endpoints)
            if endpoints_mirroring.is_too_large(endpoints):
                subsets = endpoints_mirroring.SUBSETS_MIRRORED_MAX
                limits = f"{subsets} subsets of {endpoints_mirroring.ADDRESSES_MAX} addresses"
                message = f"Only {limits} get connections: write EndpointSlices for more"
                self._recorder.record(endpoints, "Warning", "TooManyAddressesToMirror", message)
        await write_slices(self._writes, key, endpoints_mirroring.plan(wanted, slices))
