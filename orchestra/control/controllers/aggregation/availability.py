"""Updates the Available condition of APIServices, like kube-aggregator's availability controller.

A check first looks at the APIService's Service and endpoints, and then requests the aggregated server's
discovery document. The resulting *verdict* is the status, reason and message of the condition.

A server's workload may use scale to zero. Such a server stays available without ready endpoints: the nodes
hold connections to it, for up to HOLD_SECONDS, until a pod is ready.
"""

from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver.extension_client import routine_calls
from orchestra.base.errors import ApiError
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.aggregation.apis import NAMESPACED_RESOURCES_ANNOTATION, AggregatedApis
from orchestra.control.controllers.aggregation.plans import (
    FAILED_DISCOVERY_CHECK,
    MISSING_ENDPOINTS,
    PASSED,
    AvailabilityVerdict,
    set_verdict,
    verdict_from_cluster_state,
)
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    requeue_at,
)
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of
from orchestra.control.controllers.network.sleeping_workloads import ScaleToZeroIndex
from orchestra.informers import Informer, latest
from orchestra.objects.aggregation import is_available
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import API_SERVICE, ENDPOINT_SLICE, SERVICE
from orchestra.objects.workloads.scale_to_zero import HOLD_SECONDS, are_connections_held, waking_replicas
from orchestra.pb import apiregistration, core, discovery

# The number of concurrent checks. A server that hangs occupies one worker until its check times out.
WORKERS: Final = 8
_CHECK_INTERVAL_NS: Final = 10 * NS_PER_SECOND
# The delay after the first failed check. It doubles with each further failure, up to the check interval.
_FIRST_RETRY_NS: Final = NS_PER_SECOND // 2
# A server that has been woken stays available for this long while its pods start.
_WAKE_GRACE_NS: Final = HOLD_SECONDS * NS_PER_SECOND
# The index of APIServices by `NAMESPACE/NAME` of their Service.
_BY_BACKING_SERVICE: Final = "backend"
# The list in NAMESPACED_RESOURCES_ANNOTATION is cut to this length. That does no harm, because the code that
# reads the annotation only checks whether it exists.
_ANNOTATION_CHARS_MAX: Final = 1024


def _backing_service(api: apiregistration.APIService) -> list[str]:
    return [f"{api.spec.service.namespace}/{api.spec.service.name}"] if api.spec.HasField("service") else []


class AvailabilityReconciler:
    """Checks each APIService periodically and after relevant changes. The keys are APIService names."""

    def __init__(
        self, context: ControllerContext, apis: AggregatedApis, scale_to_zero_index: ScaleToZeroIndex
    ) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._clock = context.clock
        self._apis = apis
        self._scale_to_zero_index = scale_to_zero_index
        # By APIService name: the monotonic time since which its woken server has had no ready pod.
        self._waking_since_ns: dict[str, int] = {}
        # By APIService name: the number of consecutive failed checks.
        self._failures: dict[str, int] = {}
        self._api_services = context.informers.of(API_SERVICE)
        self._services = context.informers.of(SERVICE)
        self._slices = context.informers.of(ENDPOINT_SLICE)
        self.informers: tuple[Informer, ...] = (
            self._api_services,
            self._slices,
            *scale_to_zero_index.informers,
        )
        self._api_services.add_index(_BY_BACKING_SERVICE, _backing_service)
        self._slices.add_index(BY_SERVICE, service_of)
        self._api_services.subscribe(self._api_changed)
        self._services.subscribe(self._service_changed)
        self._slices.subscribe(self._slice_changed)

    def all_keys(self) -> list[str]:
        return [each.metadata.name for each in self._api_services.list()]

    def _api_changed(
        self, old: apiregistration.APIService | None, new: apiregistration.APIService | None
    ) -> None:
        self.queue.add(latest(old, new).metadata.name)

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        self._queue_api_services_of(*service_of(latest(old, new)))

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        metadata = latest(old, new).metadata
        self._queue_api_services_of(f"{metadata.namespace}/{metadata.name}")

    def _queue_api_services_of(self, *services: str) -> None:
        for backend in services:
            for api in self._api_services.by_index(_BY_BACKING_SERVICE, backend):
                self.queue.add(api.metadata.name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Checks one APIService, and writes its condition. The result has the delay until the next check.

        It also lists the server's namespaced resources in an annotation of the APIService. The namespace
        controller deletes a namespace's objects only on servers with that annotation, so a server without
        namespaced resources cannot block the deletion of a namespace by being down.
        """
        await self._writes.wait_until_cached(key, self._api_services)
        waking_since_ns = self._waking_since_ns.pop(key, None)
        if (api := self._api_services.get("", key)) is None:
            self._failures.pop(key, None)
            return DONE
        reference = api.spec.service
        service = self._services.get(reference.namespace, reference.name)
        slices = self._slices.by_index(BY_SERVICE, f"{reference.namespace}/{reference.name}")
        # This is None if the Service and its endpoints have no problem. The discovery request then decides.
        verdict = verdict_from_cluster_state(api, service, slices)
        if verdict is not None and verdict.reason == MISSING_ENDPOINTS and are_connections_held(slices):
            workloads = self._scale_to_zero_index.selected_by((reference.namespace, reference.name))
            # A workload goes to sleep in two steps. First its pods are taken out of the endpoints
            # (`are_endpoints_withdrawn`), and then it is scaled to zero. `waking_replicas` is nonzero only
            # after the second step.
            if any(each.are_endpoints_withdrawn or waking_replicas(each.workload) for each in workloads):
                if is_available(api):
                    return ReconcileResult(requeue_after_ns=_CHECK_INTERVAL_NS)
                # Go on to the discovery request, which wakes the server.
                verdict = None
            elif is_available(api):
                # The server has been woken, and its pods are starting.
                now_ns = self._clock.monotonic_ns()
                since_ns = self._waking_since_ns[key] = now_ns if waking_since_ns is None else waking_since_ns
                if now_ns < since_ns + _WAKE_GRACE_NS:
                    return requeue_at(since_ns + _WAKE_GRACE_NS, now_ns)
        if verdict is not None:
            self._failures.pop(key, None)
            await self._write_condition(api, verdict)
            return DONE
        try:
            # A request with `is_routine` does not count as use of the server, so that these periodic checks
            # do not keep it from sleeping. The check of an unavailable server does count, and wakes it.
            with routine_calls(is_routine=is_available(api)):
                kinds = await self._apis.discover(api)
        except ApiError as error:
            failures = self._failures[key] = self._failures.get(key, 0) + 1
            # One failure may come from a pod that is just being replaced.
            if failures > 1 or not is_available(api):
                message = f"failing or missing response: {error}"
                await self._write_condition(
                    api,
                    AvailabilityVerdict(is_available=False, reason=FAILED_DISCOVERY_CHECK, message=message),
                )
            retry_ns = min(_FIRST_RETRY_NS << min(failures - 1, 8), _CHECK_INTERVAL_NS)
            return ReconcileResult(requeue_after_ns=retry_ns)
        self._failures.pop(key, None)
        resources = ",".join(sorted(each.plural for each in kinds if each.namespaced))[:_ANNOTATION_CHARS_MAX]
        if api.metadata.annotations.get(NAMESPACED_RESOURCES_ANNOTATION, "") != resources:
            api = copy_of(api)
            api.metadata.annotations[NAMESPACED_RESOURCES_ANNOTATION] = resources
            if not resources:
                del api.metadata.annotations[NAMESPACED_RESOURCES_ANNOTATION]
            api = await self._writes.update(key, api)
        await self._write_condition(api, PASSED)
        return ReconcileResult(requeue_after_ns=_CHECK_INTERVAL_NS)

    async def _write_condition(self, api: apiregistration.APIService, verdict: AvailabilityVerdict) -> None:
        updated = copy_of(api)
        has_changed = set_verdict(updated, verdict, self._clock.wall_ns())
        if has_changed:
            await self._writes.update(api.metadata.name, updated, subresource="status")
