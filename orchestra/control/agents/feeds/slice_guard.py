"""Withholds from the agents the endpoints that `relays.py` refuses, so that no part of a node uses them.

It does nothing in a cluster without NetworkPolicies. Otherwise it checks each slice when that changes. The
*watched* slices are checked again whenever a pod, a Service or a policy changes. They are the hand-written
ones, and any other with a withheld endpoint. A controller keeps the rest up to date.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.base.log import get_logger
from orchestra.control.agents.feeds.policies import PolicyFeed
from orchestra.control.controllers.framework.contract import Key, key_of
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE
from orchestra.control.controllers.network.plans.endpoint_slices import is_managed, needs_managed_slices
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ENDPOINT_SLICE, NETWORK_POLICY, SERVICE
from orchestra.objects.network.cluster_ips import KUBERNETES_SERVICE_KEY
from orchestra.objects.network.endpoint_weights import backend_namespace_of
from orchestra.objects.network.proxy_targets import SERVICE_NAME_LABEL
from orchestra.pb import core, discovery
from orchestra.store.events import Recorder
from orchestra.store.informer import Informers, latest

log = get_logger("agents")

# Only administrators write to this namespace, so its slices may lead anywhere.
_ADMIN_NAMESPACE: Final = "kube-system"
# The pause between two checks of all watched slices.
_PAUSE_SECONDS: Final = 0.1


def _service_key(endpoint_slice: discovery.EndpointSlice) -> Key:
    return endpoint_slice.metadata.namespace, endpoint_slice.metadata.labels.get(SERVICE_NAME_LABEL, "")


def _is_maintained(service: core.Service | None) -> bool:
    """Whether the EndpointSlice controller reverts a user's changes to the slices that have its label."""
    if service is None or service.metadata.HasField("deletionTimestamp"):
        return False
    return needs_managed_slices(service)


class SliceGuard:
    """`resend` gets a slice whose withheld endpoints have changed, although the stored object has not."""

    def __init__(
        self, informers: Informers, policies: PolicyFeed, resend: Callable[[discovery.EndpointSlice], None]
    ) -> None:
        self._informers = informers
        self._slices = informers.of(ENDPOINT_SLICE)
        self._services = informers.of(SERVICE)
        self._policies = informers.of(NETWORK_POLICY)
        self._policy_feed = policies
        self._resend = resend
        # Set while this master leads.
        self.recorder: Recorder | None = None
        # For each watched slice, why its endpoints are withheld, by their indexes.
        self._watched: dict[Key, dict[int, str]] = {}
        # The next and the current check of all watched slices. Each event is set when its check ends.
        self._due: asyncio.Event | None = None
        self._running: asyncio.Event | None = None
        self._task: asyncio.Task[None] | None = None

    def allowed_part(self, endpoint_slice: discovery.EndpointSlice) -> discovery.EndpointSlice:
        """Checks a slice. Returns the slice itself, or a copy without the endpoints to withhold."""
        key = key_of(endpoint_slice)
        before = self._watched.pop(key, {})
        service_key = _service_key(endpoint_slice)
        if key[0] == _ADMIN_NAMESPACE or service_key == KUBERNETES_SERVICE_KEY:
            return endpoint_slice
        service = self._services.get(*service_key)
        refusals: dict[int, str] = {}
        if self._policies:
            refusals = self._refusals(endpoint_slice, service)
        is_hand_written = not (is_managed(endpoint_slice) and _is_maintained(service))
        if refusals or is_hand_written:
            self._watched[key] = refusals
        if not refusals:
            return endpoint_slice
        if is_hand_written and refusals != before and self.recorder is not None:
            why = next(iter(refusals.values()))
            more = f", and {len(refusals) - 1} more endpoints are withheld" if len(refusals) > 1 else ""
            message = f'The nodes do not use an endpoint of the EndpointSlice "{key[1]}": {why}{more}'
            self.recorder.record(service or endpoint_slice, "Warning", "EndpointWithheld", message)
        allowed = copy_of(endpoint_slice)
        for index in sorted(refusals, reverse=True):
            del allowed.endpoints[index]
        return allowed

    def _refusals(
        self, endpoint_slice: discovery.EndpointSlice, service: core.Service | None
    ) -> dict[int, str]:
        from orchestra.control.agents.feeds.relays import RelayCheck

        namespace = backend_namespace_of(endpoint_slice)
        if namespace == _ADMIN_NAMESPACE:
            return {}
        check = RelayCheck(self._informers, self._policy_feed.owner_of_address, namespace)
        return check.refusals(endpoint_slice, service)

    def forget(self, endpoint_slice: discovery.EndpointSlice) -> None:
        self._watched.pop(key_of(endpoint_slice), None)

    def service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        """Checks a Service's own slices at once, because its ports and selector decide how they are used."""
        meta = latest(old, new).metadata
        is_ordinary = _is_maintained(old) and _is_maintained(new)
        for endpoint_slice in self._slices.by_index(BY_SERVICE, f"{meta.namespace}/{meta.name}"):
            if not is_ordinary or key_of(endpoint_slice) in self._watched:
                self._check_again(endpoint_slice)
        self.check_soon()

    def check_soon(self) -> None:
        """Schedules a check of the watched slices, after a change of something that they may lead to."""
        if not self._watched or not (self._policies or any(self._watched.values())):
            return
        if self._due is None:
            self._due = asyncio.Event()
        if self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._check_watched(), name="slice guard")

    async def wait_until_checked(self) -> None:
        """Returns once the watched slices have been checked against all changes so far."""
        if check := self._due or self._running:
            await check.wait()

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
        for check in filter(None, (self._due, self._running)):
            check.set()

    async def _check_watched(self) -> None:
        while self._due is not None:
            self._running, self._due = self._due, None
            for key in list(self._watched):
                await yield_if_due()
                try:
                    if endpoint_slice := self._slices.get(*key):
                        self._check_again(endpoint_slice)
                except Exception as error:  # noqa: BLE001 - agents that connect wait for this task
                    log.error("cannot check an EndpointSlice", error, slice="/".join(key))
            self._running.set()
            self._running = None
            await asyncio.sleep(_PAUSE_SECONDS)
        self._task = None

    def _check_again(self, endpoint_slice: discovery.EndpointSlice) -> None:
        key = key_of(endpoint_slice)
        before = self._watched.get(key, {})
        allowed = self.allowed_part(endpoint_slice)
        if self._watched.get(key, {}).keys() != before.keys():
            self._resend(allowed)
