"""Checks the servers of APIServices, and writes the condition Available when it changes."""

from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import ApiError
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.aggregation.apis import KEEPS, AggregatedApis
from orchestra.control.controllers.aggregation.plans import (
    FAILED,
    MISSING_ENDPOINTS,
    PASSED,
    Verdict,
    set_verdict,
    verdict_without_asking,
)
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    requeue_at,
)
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of
from orchestra.control.controllers.network.sleeping_workloads import Sleepers
from orchestra.objects.aggregation import is_available
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import API_SERVICE, ENDPOINT_SLICE, SERVICE
from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS, are_connections_held, waking_replicas
from orchestra.pb import apiregistration, core, discovery
from orchestra.store.informer import Informer, latest
from orchestra.store.objects.extension_client import routine_calls

# A server that hangs holds a worker for the time of one check.
WORKERS: Final = 8
_CHECK_NS: Final = 10 * NS_PER_SECOND
# After the first failure. It doubles with each further one.
_AGAIN_NS: Final = NS_PER_SECOND // 2
# A server that has slept stays available for this long while its pods start.
_WAKE_NS: Final = HOLD_SECONDS * NS_PER_SECOND
_BY_BACKEND: Final = "backend"
_KEPT_CHARS_MAX: Final = 1024


def _backend(api: apiregistration.APIService) -> list[str]:
    return [f"{api.spec.service.namespace}/{api.spec.service.name}"] if api.spec.HasField("service") else []


class AvailabilityReconciler:
    """Its keys are the names of APIServices."""

    def __init__(self, context: ControllerContext, apis: AggregatedApis, sleepers: Sleepers) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.objects.rng)
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._clock = context.clock
        self._apis = apis
        self._sleepers = sleepers
        # Since when the pods of a server have been woken and not ready.
        self._waking_ns: dict[str, int] = {}
        # How many checks in a row have failed.
        self._failures: dict[str, int] = {}
        self._named = context.informers.of(API_SERVICE)
        self._services = context.informers.of(SERVICE)
        self._slices = context.informers.of(ENDPOINT_SLICE)
        self.informers: tuple[Informer, ...] = (self._named, self._slices, *sleepers.informers)
        self._named.add_index(_BY_BACKEND, _backend)
        self._slices.add_index(BY_SERVICE, service_of)
        self._named.subscribe(self._api_changed)
        self._services.subscribe(self._service_changed)
        self._slices.subscribe(self._slice_changed)

    def all_keys(self) -> list[str]:
        """Every APIService."""
        return [each.metadata.name for each in self._named.list()]

    def _api_changed(
        self, old: apiregistration.APIService | None, new: apiregistration.APIService | None
    ) -> None:
        self.queue.add(latest(old, new).metadata.name)

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        self._queue_users(*service_of(latest(old, new)))

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        metadata = latest(old, new).metadata
        self._queue_users(f"{metadata.namespace}/{metadata.name}")

    def _queue_users(self, *backends: str) -> None:
        for backend in backends:
            for api in self._named.by_index(_BY_BACKEND, backend):
                self.queue.add(api.metadata.name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Checks one APIService."""
        await self._writes.wait_until_cached(key, self._named)
        waking_ns = self._waking_ns.pop(key, None)
        if (api := self._named.get("", key)) is None:
            self._failures.pop(key, None)
            return DONE
        reference = api.spec.service
        service = self._services.get(reference.namespace, reference.name)
        slices = self._slices.by_index(BY_SERVICE, f"{reference.namespace}/{reference.name}")
        verdict = verdict_without_asking(api, service, slices)
        if verdict is not None and verdict.reason == MISSING_ENDPOINTS and are_connections_held(slices):
            behind = self._sleepers.behind((reference.namespace, reference.name))
            if any(each.is_dozing or waking_replicas(each.workload) for each in behind):
                if is_available(api):
                    return ReconcileResult(_CHECK_NS)
                # The check wakes the server.
                verdict = None
            elif is_available(api):
                now_ns = self._clock.monotonic_ns()
                since_ns = self._waking_ns[key] = now_ns if waking_ns is None else waking_ns
                if now_ns < since_ns + _WAKE_NS:
                    return requeue_at(since_ns + _WAKE_NS, now_ns)
        if verdict is not None:
            self._failures.pop(key, None)
            await self._write(api, verdict)
            return DONE
        try:
            with routine_calls(is_available(api)):
                kinds = await self._apis.discover(api)
        except ApiError as error:
            failures = self._failures[key] = self._failures.get(key, 0) + 1
            # One failure may come from a pod that is just being replaced.
            if failures > 1 or not is_available(api):
                await self._write(api, Verdict(False, FAILED, f"failing or missing response: {error}"))
            return ReconcileResult(min(_AGAIN_NS << min(failures - 1, 8), _CHECK_NS))
        self._failures.pop(key, None)
        kept = ",".join(sorted(each.plural for each in kinds if each.namespaced))[:_KEPT_CHARS_MAX]
        if api.metadata.annotations.get(KEEPS, "") != kept:
            api = copy_of(api)
            api.metadata.annotations[KEEPS] = kept
            if not kept:
                del api.metadata.annotations[KEEPS]
            api = await self._writes.update(key, api)
        await self._write(api, PASSED)
        return ReconcileResult(_CHECK_NS)

    async def _write(self, api: apiregistration.APIService, verdict: Verdict) -> None:
        if set_verdict(changed := copy_of(api), verdict, self._clock.wall_ns()):
            await self._writes.update(api.metadata.name, changed, "status")
