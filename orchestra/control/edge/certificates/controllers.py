"""Follows the Ingresses and Gateways, and runs the controllers of their certificates."""

import asyncio
import json
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Final, cast

from orchestra.aio.supervisor import Supervisor
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.edge.certificates import acme_client, acme_orders, desired_certificates
from orchestra.control.edge.certificates.issuer import Keeper
from orchestra.control.edge.certificates.requesters import Asker, Askers, Ref
from orchestra.control.edge.certificates.status import StandingsReconciler
from orchestra.control.edge.context import Edge
from orchestra.objects.kinds import INGRESS, INGRESS_CLASS, ApiObject, Kind
from orchestra.objects.network import gateways, ingress_classes
from orchestra.pb import custom
from orchestra.store.informer import Informer

_WORKERS: Final = 4
_GATEWAY = "Gateway"
_GATEWAY_CLASS = "GatewayClass"


def _spec(obj: ApiObject | None) -> dict[str, object]:
    spec = None if obj is None else json.loads(cast("custom.CustomObject", obj).content or b"{}").get("spec")
    return spec if isinstance(spec, dict) else {}


async def run(edge: Edge, caught_up: Callable[[], None]) -> None:
    """Works until it is cancelled. It starts again when the Gateway API's definitions come or go."""
    # No route waits for this part.
    caught_up()
    kinds = edge.context.objects.kinds
    redefined = asyncio.Event()

    def kind_changed(kind: Kind) -> None:
        if kind.group == gateways.GROUP and kind.kind in (_GATEWAY, _GATEWAY_CLASS):
            redefined.set()

    unfollow = kinds.follow(kind_changed)
    try:
        while True:
            redefined.clear()
            async with Supervisor("certificates", rng=edge.context.objects.rng) as tasks:
                tasks.start("keeping", partial(_keep, edge))
                await redefined.wait()
    finally:
        unfollow()


async def _keep(edge: Edge) -> None:
    context = edge.context
    askers = Askers(edge.table)
    async with Supervisor("certificates", rng=context.objects.rng) as tasks:
        keeper = Keeper(edge, askers, tasks, acme_client.connect, acme_orders.resolve)
        standings = StandingsReconciler(context, askers, keeper.standings)
        askers.secret_changed = keeper.changed
        askers.retried = keeper.retry
        askers.object_changed = standings.queue.add
        keeper.standing_changed = standings.standing_changed
        with ExitStack() as stack:
            stack.callback(keeper.queue.close)
            stack.callback(standings.queue.close)
            await _Follower(edge, askers).follow(tasks, stack)
            stack.callback(edge.secrets.informer.subscribe(keeper.secret_changed))
            # Routes name hosts too.
            await edge.wait_initial_sync()
            await keeper.start()
            tasks.start("keeper", Controller("tls-certificate", keeper, _WORKERS).run)
            tasks.start("standings", Controller("tls-certificate", standings, _WORKERS).run)
            await tasks.wait_for_failure()


class _Follower:
    """Reads the changed objects into the index, one in each step."""

    def __init__(self, edge: Edge, askers: Askers) -> None:
        self._context = edge.context
        self._askers = askers
        objects = edge.context.objects
        informers = edge.context.informers
        found = (objects.kinds.in_group(gateways.GROUP, name) for name in (_GATEWAY, _GATEWAY_CLASS))
        # The shared informers have only the metadata of custom objects.
        self._own = {kind.kind: Informer(objects, kind) for kind in found if kind is not None}
        self._ingress_classes = informers.of(INGRESS_CLASS)
        self._caches: dict[str, Informer] = {
            INGRESS.kind: informers.of(INGRESS),
            INGRESS_CLASS.kind: self._ingress_classes,
            **self._own,
        }
        self._changed: dict[Ref, None] = {}
        self._has_changes = asyncio.Event()

    async def follow(self, tasks: Supervisor, stack: ExitStack) -> None:
        """Returns once the index has all present objects."""
        for name, cache in self._own.items():
            tasks.start(f"informer/{name}", cache.run)
        for name, cache in self._caches.items():
            await cache.synced.wait()
            stack.callback(cache.subscribe(partial(self._object_changed, name)))
        await self._read_changed()
        tasks.start("follower", self._run)

    def _object_changed(self, kind: str, old: ApiObject, new: ApiObject | None) -> None:
        members = kind.removesuffix("Class")
        if kind == members:
            changed = [old if new is None else new]
        else:
            changed = self._caches[members].list() if members in self._caches else []
        self._changed |= {Ref(members, it.metadata.namespace, it.metadata.name): None for it in changed}
        self._has_changes.set()

    async def _run(self) -> None:
        while True:
            await self._has_changes.wait()
            await self._read_changed()

    async def _read_changed(self) -> None:
        while self._changed:
            del self._changed[ref := next(iter(self._changed))]
            obj = self._caches[ref.kind].get(*ref[1:])
            now = self._context.clock.wall_ns() // NS_PER_SECOND
            self._askers.put(ref, None if obj is None else Asker(obj, self._wishes(ref, obj)), now)
            await asyncio.sleep(0)
        self._has_changes.clear()

    def _wishes(self, ref: Ref, obj: ApiObject) -> desired_certificates.Wishes:
        if isinstance(obj, INGRESS.message):
            served = ingress_classes.served_names(self._ingress_classes.list())
            return desired_certificates.of_ingress(obj, ingress_classes.class_of(obj) in served)
        spec = _spec(obj)
        classes = self._caches.get(_GATEWAY_CLASS)
        its_class = None if classes is None else classes.get("", str(spec.get("gatewayClassName")))
        is_ours = _spec(its_class).get("controllerName") == gateways.CONTROLLER
        return desired_certificates.of_gateway(spec, ref.namespace, obj.metadata.annotations, is_ours)
