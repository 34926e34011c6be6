"""Writes what follows from the plans: statuses, each Gateway's Service, and the class `orchestra`."""

import hashlib
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists, Forbidden, InternalError, Invalid
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import DONE, ReconcileResult
from orchestra.control.controllers.framework.writes import unless_gone
from orchestra.control.edge.context import Edge
from orchestra.control.edge.front_services import is_front_service
from orchestra.control.edge.gateways.plans import statuses
from orchestra.control.edge.gateways.plans.gateways import GatewayPlan
from orchestra.control.edge.gateways.plans.inputs import GATEWAY, GATEWAY_CLASS, Given, Json, Ref
from orchestra.control.edge.gateways.plans.planner import Planner
from orchestra.control.edge.gateways.plans.programmed import Observed, next_change, reach_of
from orchestra.objects.codec.content import content_of, encoded_content
from orchestra.objects.kinds import SERVICE, Kind, kind_of
from orchestra.objects.names import dns_1035_label, label_value
from orchestra.objects.network.gateways import CLASS, CONTROLLER, GROUP
from orchestra.objects.times import format_seconds
from orchestra.pb import core, custom, meta
from orchestra.store.informer import Informer

OWN_CLASS: Final = Ref(GATEWAY_CLASS, "", CLASS)
# While routes come in a flood, a Gateway's attachedRoutes is written this often.
_COOLDOWN_NS: Final = NS_PER_SECOND // 10
# No event says that a quota or a webhook would now let a Service pass.
_RETRY_NS: Final = 10 * NS_PER_SECOND


def own_class(kind: Kind[custom.CustomObject]) -> custom.CustomObject:
    """The GatewayClass that every cluster with the definitions has."""
    made = kind.new()
    made.apiVersion = f"{GROUP}/v1"
    made.metadata.name = CLASS
    made.content = encoded_content({"spec": {"controllerName": CONTROLLER}})
    return made


def service_name(gateway: str) -> str:
    """The name of a Gateway's Service. A Gateway's name may be too long for one, or have dots."""
    if not dns_1035_label(name := f"{gateway}-orchestra"):
        return name
    readable = re.sub("^[^a-z]+", "", gateway.replace(".", "-"))[:40] or "gateway"
    return f"{readable}-orchestra-{hashlib.sha256(gateway.encode()).hexdigest()[:8]}"


def _service_metadata(gateway: Given) -> meta.ObjectMeta:
    given = gateway.spec.get("infrastructure", {})
    name = gateway.ref.name
    named = {} if label_value(name) else {f"{GROUP}/gateway-name": name}
    owner = meta.OwnerReference(
        apiVersion=f"{GROUP}/v1", kind=GATEWAY, name=name, uid=gateway.metadata.uid, controller=True
    )
    return meta.ObjectMeta(
        namespace=gateway.ref.namespace,
        name=service_name(name),
        labels={**given.get("labels", {}), **named},
        annotations=given.get("annotations", {}),
        ownerReferences=[owner],
    )


class StatusReconciler:
    """Its keys are classes, Gateways and routes. `caches` has the informer of each kind that is defined."""

    def __init__(
        self,
        edge: Edge,
        planner: Planner,
        caches: Mapping[str, Informer[custom.CustomObject]],
        queue: WorkQueue[Ref],
    ) -> None:
        self.queue = queue
        self.informers = edge.front_services.informers
        self._edge = edge
        self._planner = planner
        self._caches = caches
        self._objects = edge.context.objects

    def all_keys(self) -> list[Ref]:
        """Returns none, because the planner has queued all keys."""
        return []

    async def reconcile(self, key: Ref) -> ReconcileResult:
        """Writes what differs from an object's plan. A plan that is outdated queues its key again."""
        cache = self._caches.get(key.kind)
        if cache is None or self._planner.is_due(key):
            return DONE
        obj = cache.get(key.namespace, key.name)
        now = format_seconds(self._objects.clock.wall_ns() // NS_PER_SECOND)
        if key.kind == GATEWAY:
            return await self._keep_gateway(key, obj, now)
        if obj is None:
            if key == OWN_CLASS and not self._objects.defined.is_deleted(cache.kind):
                with suppress(AlreadyExists):
                    await self._objects.create(own_class(cache.kind))
        elif key.kind == GATEWAY_CLASS:
            await self._keep_class(key, obj, now)
        else:
            plan = self._planner.routes.get(key)
            source = str(key)
            refusal = self._edge.proxies.refusal_reason(source)
            losses = self._edge.table.conflicts_of(source)
            await self._write(obj, lambda before: statuses.route_status(before, plan, refusal, losses, now))
        return DONE

    async def _keep_class(self, key: Ref, obj: custom.CustomObject, now: str) -> None:
        if (plan := self._planner.classes.get(key)) is None:
            return
        status = partial(statuses.class_status, plan=plan, now=now)
        try:
            await self._write(obj, status)
        except Invalid:
            # In the experimental channel of release 1.1, features are plain strings.
            await self._write(obj, lambda before: {"conditions": status(before)["conditions"]})

    async def _keep_gateway(self, key: Ref, obj: custom.CustomObject | None, now: str) -> ReconcileResult:
        plan = self._planner.gateways.get(key)
        if plan is None and obj is not None and self._is_orphaned(key, obj):
            # The definition's default says that the Gateway waits for a controller.
            await self._write(obj, lambda before: {})
        if plan is None or not plan.fronts:
            await self._edge.services.remove(key.namespace, service_name(key.name))
        if obj is None or plan is None or obj.metadata.HasField("deletionTimestamp"):
            return DONE
        service = await self._keep_service(plan) if plan.fronts else ""
        proxies = self._edge.proxies
        fronts = (*plan.fronts.values(), *plan.shared.values())
        serving = {front.name: proxies.front_status(front.name) for front in fronts}
        now_ns = self._objects.clock.wall_ns()
        is_known = all(each.is_known for each in serving.values())
        # After a change of leader, a Gateway keeps its status until the nodes have reported.
        if is_known or not statuses.is_programmed(_status(obj), obj.metadata.generation):
            reach = reach_of(
                plan, Observed(serving, service, proxies.refusal_reason, now_ns // NS_PER_SECOND)
            )
            attached = partial(self._planner.attached, key)
            await self._write(obj, lambda before: statuses.gateway_status(before, plan, reach, attached, now))
        delays_ns = [_RETRY_NS] if isinstance(service, str) and service else []
        # No event says that a certificate has expired.
        if (change := next_change(plan, now_ns // NS_PER_SECOND)) is not None:
            delays_ns.append(change * NS_PER_SECOND - now_ns)
        return ReconcileResult(min(delays_ns, default=None), _COOLDOWN_NS)

    def _is_orphaned(self, key: Ref, obj: custom.CustomObject) -> bool:
        """Whether a Gateway that was ours has no class now, so that no controller corrects its status."""
        service = self._edge.context.informers.of(SERVICE).get(key.namespace, service_name(key.name))
        if service is None or not is_front_service(service):
            return False
        classes = self._caches.get(GATEWAY_CLASS)
        return classes is None or classes.get("", Given.of(key, obj).spec["gatewayClassName"]) is None

    async def _keep_service(self, plan: GatewayPlan) -> core.Service | str:
        """Returns a Gateway's Service, or why it was refused."""
        metadata = _service_metadata(plan.given)
        wished = plan.wished[0] if plan.wished else ""
        try:
            return await self._edge.services.apply(metadata, [*plan.fronts.values()], wished)
        except (AlreadyExists, Forbidden, InternalError, Invalid) as error:
            return error.message

    async def _write(self, obj: custom.CustomObject, status: Callable[[Json], Json]) -> None:
        """Replaces a status by what `status` makes of it, unless that is the same."""

        def change(live: custom.CustomObject) -> bool:
            content = content_of(live)
            before = content.get("status", {})
            content["status"] = status(before)
            live.content = encoded_content(content)
            return bool(content["status"] != before)

        if status(cached := _status(obj)) != cached:
            its = obj.metadata
            await unless_gone(
                self._objects.mutate(
                    kind_of(obj), its.namespace, its.name, change, subresource="status", uid=its.uid
                )
            )


def _status(obj: custom.CustomObject) -> Json:
    found: Json = content_of(obj).get("status", {})
    return found
