"""Runs the controllers that issue TLS certificates for Ingresses and Gateways.

`_RequesterWatcher` fills a `RequesterIndex`, which records the certificates that each Ingress and Gateway
requests. `CertificateIssuer` reconciles the Secrets that hold these certificates, and
`CertificateStatusReconciler` reports the status of each certificate on the objects that request it.
"""

import asyncio
import json
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from functools import partial
from typing import Final, cast

from orchestra.aio.supervisor import Supervisor
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.runner import Controller
from orchestra.features.ingress.control.certificates import acme_client, acme_orders, desired_certificates
from orchestra.features.ingress.control.certificates.dns01.solver import DnsSolver
from orchestra.features.ingress.control.certificates.dns01.zone_index import ZoneIndex
from orchestra.features.ingress.control.certificates.dns01.zone_tester import ZoneTester
from orchestra.features.ingress.control.certificates.issuer import CertificateIssuer
from orchestra.features.ingress.control.certificates.requesters import Requester, RequesterIndex, RequesterRef
from orchestra.features.ingress.control.certificates.status import CertificateStatusReconciler
from orchestra.features.ingress.control.context import Edge
from orchestra.informers import Informer, latest
from orchestra.objects.kinds import INGRESS, INGRESS_CLASS, ApiObject, Kind
from orchestra.objects.network import gateways, ingress_classes
from orchestra.pb import custom

_WORKERS: Final = 4
_GATEWAY = "Gateway"
_GATEWAY_CLASS = "GatewayClass"
_LISTENER_SET = "ListenerSet"
_CUSTOM_KINDS: Final = (_GATEWAY, _GATEWAY_CLASS, _LISTENER_SET)
# For each kind, the kinds whose objects refer to it for their class, directly or through their parent.
_DEPENDENT_KINDS: Final = {
    INGRESS_CLASS.kind: (INGRESS.kind,),
    _GATEWAY_CLASS: (_GATEWAY, _LISTENER_SET),
    _GATEWAY: (_LISTENER_SET,),
}


def _spec(obj: ApiObject | None) -> dict[str, object]:
    """Returns the spec of a custom object, or {} if the object is None or malformed."""
    spec = None if obj is None else json.loads(cast("custom.CustomObject", obj).content or b"{}").get("spec")
    return spec if isinstance(spec, dict) else {}


async def run(edge: Edge, caught_up: Callable[[], None]) -> None:
    """Runs until cancelled, and restarts when the Gateway API's CustomResourceDefinitions change.

    caught_up: to be called once the route table has the routes that this module adds for existing objects.
    Until then, the table is not declared complete.
    """
    # This module adds only temporary routes, for ACME challenges, so there is nothing to wait for.
    caught_up()
    kinds = edge.context.objects.kinds
    redefined = asyncio.Event()

    def kind_changed(kind: Kind) -> None:
        if kind.group == gateways.GROUP and kind.kind in _CUSTOM_KINDS:
            redefined.set()

    unfollow = kinds.follow(kind_changed)
    try:
        while True:
            redefined.clear()
            async with Supervisor("certificates", rng=edge.context.rng) as tasks:
                tasks.start("controllers", partial(_run_controllers, edge))
                await redefined.wait()
    finally:
        unfollow()


async def _run_controllers(edge: Edge) -> None:
    context = edge.context
    requesters = RequesterIndex(edge.table)
    zones = ZoneIndex()
    dns = DnsSolver(context.objects, zones, acme_client.connect)
    zone_tester = ZoneTester(context.objects, dns)
    async with Supervisor("certificates", rng=context.rng) as tasks:
        issuer = CertificateIssuer(edge, requesters, dns, tasks, acme_client.connect, acme_orders.resolve)
        status = CertificateStatusReconciler(context, requesters, issuer.statuses)
        # When a request changes, the index queues its Secret in `issuer`, and its object in `status`.
        requesters.secret_changed = issuer.enqueue
        # A user ends the back-off after a failed issuance by changing an annotation of the requesting object.
        requesters.retry_requested = issuer.retry
        requesters.object_changed = status.queue.add
        issuer.status_changed = status.status_changed
        with ExitStack() as stack:
            stack.callback(issuer.queue.close)
            stack.callback(status.queue.close)
            await _RequesterWatcher(edge, requesters).follow(tasks, stack)
            await edge.secrets.informer.synced.wait()
            stack.callback(edge.secrets.informer.subscribe(issuer.secret_changed))
            stack.callback(edge.secrets.informer.subscribe(zones.secret_changed))
            stack.callback(edge.secrets.informer.subscribe(zone_tester.secret_changed))
            # This is set after the index has got the existing zones, which must not end any back-off.
            zones.domains_changed = issuer.domains_changed
            # A host name belongs to the first namespace that uses it, and no other namespace gets a
            # certificate for it. A use in an HTTPRoute or a GRPCRoute counts too, and `requesters` finds
            # those in the route table. So the issuer must not start until that table is complete.
            await edge.wait_initial_sync()
            await dns.journal.load()
            await issuer.start()
            tasks.start("dns-leftovers", dns.remove_leftovers)
            tasks.start("dns-tests", zone_tester.run)
            tasks.start("issuer", Controller("tls-certificate", issuer, _WORKERS))
            tasks.start("status", Controller("tls-certificate", status, _WORKERS))
            # A task that is restarted after a crash is no failure, so this waits until it is cancelled.
            await tasks.wait_for_failure()


class _RequesterWatcher:
    """Puts changed Ingresses and Gateways into the index, and yields to the event loop after each."""

    def __init__(self, edge: Edge, requesters: RequesterIndex) -> None:
        self._context = edge.context
        self._requesters = requesters
        objects = edge.context.objects
        informers = edge.context.informers
        found = (objects.kinds.in_group(gateways.GROUP, name) for name in _CUSTOM_KINDS)
        # The shared informers have only the metadata of custom objects, so these kinds get private ones.
        self._custom_informers = {kind.kind: Informer(objects, kind) for kind in found if kind is not None}
        self._ingress_classes = informers.of(INGRESS_CLASS)
        self._caches: dict[str, Informer] = {
            INGRESS.kind: informers.of(INGRESS),
            INGRESS_CLASS.kind: self._ingress_classes,
            **self._custom_informers,
        }
        # The objects to read again, as an ordered set.
        self._changed: dict[RequesterRef, None] = {}
        self._has_changes = asyncio.Event()

    async def follow(self, tasks: Supervisor, stack: ExitStack) -> None:
        """Starts watching, and returns once the index has all existing objects."""
        for name, cache in self._custom_informers.items():
            tasks.start(f"informer/{name}", cache.run)
        for name, cache in self._caches.items():
            await cache.synced.wait()
            stack.callback(cache.subscribe(partial(self._object_changed, name)))
        await self._read_changed()
        tasks.start("follower", self._run)

    def _object_changed(self, kind: str, old: ApiObject | None, new: ApiObject | None) -> None:
        """Queues the changed object, and all objects whose class it may determine."""
        if not kind.endswith("Class"):
            self._queue(kind, [latest(old, new)])
        is_status_change = (
            old is not None and new is not None and old.metadata.generation == new.metadata.generation
        )
        if kind != _GATEWAY or not is_status_change:
            for dependent_kind in _DEPENDENT_KINDS.get(kind, ()):
                if dependent_kind in self._caches:
                    self._queue(dependent_kind, self._caches[dependent_kind].list())
        self._has_changes.set()

    def _queue(self, kind: str, objects: Iterable[ApiObject]) -> None:
        self._changed |= {RequesterRef(kind, it.metadata.namespace, it.metadata.name): None for it in objects}

    async def _run(self) -> None:
        while True:
            await self._has_changes.wait()
            await self._read_changed()

    async def _read_changed(self) -> None:
        while self._changed:
            ref = next(iter(self._changed))
            del self._changed[ref]
            obj = self._caches[ref.kind].get(ref.namespace, ref.name)
            # For a host name that was added to an existing object, the index records `now` as its first use.
            now = self._context.clock.wall_ns() // NS_PER_SECOND
            self._requesters.put(
                ref, None if obj is None else Requester(obj, self._desired_certificates(ref, obj)), now
            )
            await asyncio.sleep(0)
        self._has_changes.clear()

    def _desired_certificates(
        self, ref: RequesterRef, obj: ApiObject
    ) -> desired_certificates.DesiredCertificates:
        if isinstance(obj, INGRESS.message):
            served = ingress_classes.served_names(self._ingress_classes.list())
            return desired_certificates.of_ingress(obj, ingress_classes.class_of(obj) in served)
        spec = _spec(obj)
        gateway_spec = spec
        parent = spec.get("parentRef")
        if ref.kind == _LISTENER_SET and isinstance(parent, dict):
            gateway_spec = self._spec_of(
                _GATEWAY, str(parent.get("namespace") or ref.namespace), str(parent.get("name"))
            )
        class_spec = self._spec_of(_GATEWAY_CLASS, "", str(gateway_spec.get("gatewayClassName")))
        is_ours = class_spec.get("controllerName") == gateways.CONTROLLER
        # The listeners of a ListenerSet have the same fields as those of a Gateway.
        return desired_certificates.of_gateway(spec, ref.namespace, obj.metadata.annotations, is_ours)

    def _spec_of(self, kind: str, namespace: str, name: str) -> dict[str, object]:
        cache = self._caches.get(kind)
        return _spec(None if cache is None else cache.get(namespace, name))
