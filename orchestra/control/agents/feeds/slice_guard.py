"""Withholds from the agents the endpoints that `relays.py` refuses, so that no part of a node uses them.

It does nothing in a cluster without NetworkPolicies. Otherwise it checks each slice when that changes. The
*watched* slices are the hand-written ones, and any other with a withheld endpoint. A controller keeps the
rest up to date. When an object changes, a *pass* checks the watched slices that have one of its topics.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from itertools import chain
from typing import Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.aio.waiting import spawn, wait_until_set
from orchestra.apiserver.recorder import Recorder
from orchestra.base.log import get_logger
from orchestra.control.agents.feeds.policies import PolicyFeed
from orchestra.control.controllers.framework.contract import Key, key_of
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE
from orchestra.control.controllers.network.plans.endpoint_slices import is_managed, needs_managed_slices
from orchestra.informers import Informers, latest
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import (
    ENDPOINT_SLICE,
    NAMESPACE,
    NETWORK_POLICY,
    NODE,
    POD,
    SERVICE,
    SERVICE_CIDR,
    ApiObject,
)
from orchestra.objects.network.cluster_ips import KUBERNETES_SERVICE_KEY
from orchestra.objects.network.endpoint_weights import backend_namespace_of
from orchestra.objects.network.proxy_targets import SERVICE_NAME_LABEL
from orchestra.pb import core, discovery

log = get_logger("agents")

# Only administrators write to this namespace, so its slices may lead anywhere.
_ADMIN_NAMESPACE: Final = "kube-system"
# The pause between two passes.
_PAUSE_SECONDS: Final = 0.1
# How long a connecting agent waits for a pass. A tenant's slices can make one take long.
_WAIT_SECONDS: Final = 2.0


def _service_key(endpoint_slice: discovery.EndpointSlice) -> Key:
    return endpoint_slice.metadata.namespace, endpoint_slice.metadata.labels.get(SERVICE_NAME_LABEL, "")


def _is_maintained(service: core.Service | None) -> bool:
    """Whether the EndpointSlice controller reverts a user's changes to the slices that have its label."""
    if service is None or service.metadata.HasField("deletionTimestamp"):
        return False
    return needs_managed_slices(service)


def _use_of(service: core.Service | None) -> object:
    """Returns the parts of a Service that decide how its slices are checked."""
    return service and (_is_maintained(service), bool(service.spec.selector), service.spec.ports)


@dataclass(frozen=True, slots=True)
class _Verdict:
    # Why endpoints are withheld, by their indexes.
    refusals: Mapping[int, str] = field(default_factory=dict)
    topics: AbstractSet[str] = frozenset()
    steps: int = 0


_ALLOWED: Final = _Verdict()


class SliceGuard:
    """`resend` gets a slice whose withheld endpoints have changed, although the stored object has not."""

    def __init__(
        self,
        informers: Informers,
        policies: PolicyFeed,
        resend: Callable[[discovery.EndpointSlice], None],
        on_failure: Callable[[], None],
    ) -> None:
        self._on_failure = on_failure
        self._informers = informers
        self._slices = informers.of(ENDPOINT_SLICE)
        self._services = informers.of(SERVICE)
        self._policies = informers.of(NETWORK_POLICY)
        self._policy_feed = policies
        self._resend = resend
        # None until this master leads.
        self._recorder: Recorder | None = None
        # The slices whose current version has had an endpoint withheld.
        self.derived: set[Key] = set()
        self._watched: dict[Key, _Verdict] = {}
        # The watched slices by the topics of their last checks. The inner dictionaries are ordered sets.
        self._by_topic: dict[str, dict[Key, None]] = {}
        # The message of the last Event, for each slice that still has withheld endpoints.
        self._announced: dict[Key, str] = {}
        self._had_policies = False
        # The slices for the next pass, as an ordered set.
        self._due: dict[Key, None] = {}
        # Set when the next pass ends, and when the current one ends.
        self._next_pass = asyncio.Event()
        self._current_pass: asyncio.Event | None = None
        self._task: asyncio.Task[None] | None = None

    def subscribe(self) -> list[Callable[[], None]]:
        """Subscribes to the informers, and returns the functions that unsubscribe and stop the task."""
        informers = self._informers
        self._had_policies = bool(self._policies)
        return [
            self._services.subscribe(self._service_changed, replays=False),
            self._policies.subscribe(self._policy_changed, replays=False),
            informers.of(NODE).subscribe(self._node_changed, replays=False),
            informers.of(SERVICE_CIDR).subscribe(lambda *_: self._check_soon(self._watched), replays=False),
            *(
                informers.of(kind).subscribe(self._object_changed, replays=False)
                for kind in (POD, NAMESPACE, ENDPOINT_SLICE)
            ),
            self._stop,
        ]

    def start_leading(self, recorder: Recorder) -> None:
        self._recorder = recorder
        self._check_soon(key for key, verdict in self._watched.items() if verdict.refusals)

    def allowed_part(self, endpoint_slice: discovery.EndpointSlice) -> discovery.EndpointSlice:
        """Checks a slice that has changed. Returns it, or a copy without the endpoints to withhold."""
        key = key_of(endpoint_slice)
        self.derived.discard(key)
        refusals = self._check(endpoint_slice).refusals
        if not refusals:
            return endpoint_slice
        self.derived.add(key)
        # The policy feed may not know the newest pods yet.
        self._check_soon([key])
        return _without(endpoint_slice, refusals)

    def forget(self, endpoint_slice: discovery.EndpointSlice) -> None:
        key = key_of(endpoint_slice)
        self._unwatch(key)
        self.derived.discard(key)
        self._announced.pop(key, None)

    async def wait_until_checked(self) -> None:
        """Waits, for a limited time, until the watched slices have been checked against all changes."""
        if ended := self._next_pass if self._due else self._current_pass:
            await wait_until_set(ended, _WAIT_SECONDS)

    def _stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def _object_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if self._by_topic:
            from orchestra.control.agents.feeds.relays import topics_of

            for topic in chain.from_iterable(topics_of(each) for each in (old, new) if each is not None):
                self._check_soon(self._by_topic.get(topic, ()))

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if (
            old
            and new
            and (old.status.addresses, old.spec.podCIDRs) == (new.status.addresses, new.spec.podCIDRs)
        ):
            return
        self._object_changed(old, new)

    def _policy_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if self._had_policies != bool(self._policies):
            self._had_policies = not self._had_policies
            self._check_soon(self._watched)
        self._object_changed(old, new)

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        """Checks a Service's own slices at once, because its ports and selector decide how they are used."""
        self._object_changed(old, new)
        if _use_of(old) == _use_of(new):
            return
        meta = latest(old, new).metadata
        is_ordinary = _is_maintained(old) and _is_maintained(new)
        # The slices share the limit of one check. What exceeds it is withheld until the next pass.
        steps = 0
        for endpoint_slice in self._slices.by_index(BY_SERVICE, f"{meta.namespace}/{meta.name}"):
            key = key_of(endpoint_slice)
            if not is_ordinary or key in self._watched:
                verdict = self._check_again(endpoint_slice, steps)
                steps = max(steps, verdict.steps)
                if verdict.refusals:
                    self._check_soon([key])

    def _check(self, endpoint_slice: discovery.EndpointSlice, steps: int = 0) -> _Verdict:
        """Returns the verdict on a slice, and begins or ends to watch it."""
        key = key_of(endpoint_slice)
        service_key = _service_key(endpoint_slice)
        namespace = backend_namespace_of(endpoint_slice)
        if _ADMIN_NAMESPACE in (key[0], namespace) or service_key == KUBERNETES_SERVICE_KEY:
            self._unwatch(key)
            return _ALLOWED
        service = self._services.get(*service_key)
        verdict = _ALLOWED
        if self._policies:
            from orchestra.control.agents.feeds.relays import RelayCheck

            check = RelayCheck(self._informers, self._policy_feed.owner_of_address, namespace, steps)
            verdict = _Verdict(check.refusals(endpoint_slice, service), check.topics, check.steps)
        before = self._unwatch(key)
        if not verdict.refusals:
            self._announced.pop(key, None)
        if verdict.refusals or not (is_managed(endpoint_slice) and _is_maintained(service)):
            self._watched[key] = verdict
            for topic in verdict.topics:
                self._by_topic.setdefault(topic, {})[key] = None
            if not verdict.topics <= before.topics:
                # A new topic may have had a change that the policy feed has not applied yet.
                self._check_soon([key])
        return verdict

    def _unwatch(self, key: Key) -> _Verdict:
        """Returns the slice's last verdict."""
        verdict = self._watched.pop(key, _ALLOWED)
        for topic in verdict.topics:
            del self._by_topic[topic][key]
            if not self._by_topic[topic]:
                del self._by_topic[topic]
        return verdict

    def _check_again(self, endpoint_slice: discovery.EndpointSlice, steps: int = 0) -> _Verdict:
        key = key_of(endpoint_slice)
        before = self._watched.get(key, _ALLOWED)
        verdict = self._check(endpoint_slice, steps)
        if verdict.refusals.keys() != before.refusals.keys():
            self.derived.add(key)
            self._resend(_without(endpoint_slice, verdict.refusals))
        return verdict

    def _check_soon(self, keys: Iterable[Key]) -> None:
        self._due.update(dict.fromkeys(keys))
        if self._due and self._task is None:
            self._task = spawn(self._run_passes(), "slice guard", on_failure=self._on_failure)

    async def _run_passes(self) -> None:
        while self._due:
            keys, self._due = self._due, {}
            self._current_pass, self._next_pass = self._next_pass, asyncio.Event()
            await self._policy_feed.wait_until_applied()
            for key in keys:
                await yield_if_due()
                try:
                    if endpoint_slice := self._slices.get(*key):
                        self._announce(endpoint_slice, self._check_again(endpoint_slice).refusals)
                except Exception as error:  # noqa: BLE001 - the other slices still have to be checked
                    log.error("cannot check an EndpointSlice", error, slice="/".join(key))
            self._current_pass.set()
            self._current_pass = None
            await asyncio.sleep(_PAUSE_SECONDS)
        self._task = None

    def _announce(self, endpoint_slice: discovery.EndpointSlice, refusals: Mapping[int, str]) -> None:
        """Records an Event about the withheld endpoints of a hand-written slice, unless it has had that."""
        if not refusals or self._recorder is None:
            return
        key = key_of(endpoint_slice)
        service = self._services.get(*_service_key(endpoint_slice))
        if is_managed(endpoint_slice) and _is_maintained(service):
            return
        why = next(iter(refusals.values()))
        more = f", and {len(refusals) - 1} more endpoints are withheld" if len(refusals) > 1 else ""
        message = f'The nodes do not use an endpoint of the EndpointSlice "{key[1]}": {why}{more}'
        if self._announced.get(key) != message:
            self._announced[key] = message
            self._recorder.record(service or endpoint_slice, "Warning", "EndpointWithheld", message)


def _without(endpoint_slice: discovery.EndpointSlice, indexes: Iterable[int]) -> discovery.EndpointSlice:
    allowed = copy_of(endpoint_slice)
    for index in sorted(indexes, reverse=True):
        del allowed.endpoints[index]
    return allowed
