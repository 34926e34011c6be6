"""Makes all writes of the Gateway API controller, from the `Planner`'s plans and the proxies' reports.

It writes the statuses of GatewayClasses, Gateways, ListenerSets, BackendTLSPolicies and routes, maintains a
Service for each Gateway, and creates the GatewayClass `orchestra`.
"""

import asyncio
import hashlib
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import (
    AlreadyExists,
    ApiError,
    DeadlineExceeded,
    Forbidden,
    InternalError,
    Invalid,
    Unavailable,
)
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import DONE, ReconcileResult
from orchestra.control.controllers.framework.writes import unless_gone
from orchestra.features.ingress.control.context import Edge
from orchestra.features.ingress.control.front_services import UdpPorts, is_front_service
from orchestra.features.ingress.control.gateways.plans import statuses
from orchestra.features.ingress.control.gateways.plans.gateways import GatewayPlan
from orchestra.features.ingress.control.gateways.plans.inputs import (
    GATEWAY,
    GATEWAY_CLASS,
    LISTENER_SET,
    TLS_POLICY,
    Json,
    ParsedResource,
    ResourceRef,
)
from orchestra.features.ingress.control.gateways.plans.listener_sets import parent_of
from orchestra.features.ingress.control.gateways.plans.planner import Planner
from orchestra.features.ingress.control.gateways.plans.programmed import (
    ObservedGateway,
    listener_set_programmed,
    next_certificate_change,
    programmed_status,
)
from orchestra.informers import Informer
from orchestra.objects.codec.content import content_of, encoded_content
from orchestra.objects.exposure.verdicts import EXPOSURE, PRIVATE
from orchestra.objects.kinds import SERVICE, Kind, kind_of
from orchestra.objects.names import dns_1035_label, label_value
from orchestra.objects.network.gateways import CLASS, CONTROLLER, GROUP
from orchestra.objects.times import format_seconds
from orchestra.pb import core, custom, meta

DEFAULT_CLASS_REF: Final = ResourceRef(GATEWAY_CLASS, "", CLASS)
# Ends the name of a Gateway's second Service, which publishes its UDP ports on the nodes' addresses.
UDP_SUFFIX: Final = "-udp"
# The minimum time between two reconciles of a Gateway. Each new route changes its status (attachedRoutes), so
# many new routes would otherwise cause as many writes.
_COOLDOWN_NS: Final = NS_PER_SECOND // 10
# When to retry a refused write of a Service. No watch event shows that a quota or a webhook would now admit
# it.
_RETRY_NS: Final = 10 * NS_PER_SECOND
# The errors with which the write of a Service may be refused.
_REFUSALS: Final = (AlreadyExists, Forbidden, InternalError, Invalid)


def default_gateway_class(kind: Kind[custom.CustomObject]) -> custom.CustomObject:
    """Returns the GatewayClass `orchestra`, which every cluster with the Gateway API's definitions gets."""
    gateway_class = kind.new()
    gateway_class.apiVersion = f"{GROUP}/v1"
    gateway_class.metadata.name = CLASS
    gateway_class.content = encoded_content({"spec": {"controllerName": CONTROLLER}})
    return gateway_class


def service_name(gateway: str, suffix: str = "") -> str:
    """Returns the name of a Gateway's Service. The Gateway's own name may be too long, or have dots."""
    name = f"{gateway}-orchestra{suffix}"
    # A Service's name may begin with a digit, but the Services of existing Gateways must keep their names.
    name_errors = dns_1035_label(name)
    if not name_errors:
        return name
    readable = re.sub("^[^a-z]+", "", gateway.replace(".", "-"))[:40] or "gateway"
    return f"{readable}-orchestra-{hashlib.sha256(gateway.encode()).hexdigest()[:8]}{suffix}"


def _service_metadata(gateway: ParsedResource, suffix: str = "") -> meta.ObjectMeta:
    infrastructure = gateway.spec.get("infrastructure", {})
    name = gateway.ref.name
    # The standard label is left out if the Gateway's name is not a valid label value.
    value_errors = label_value(name)
    name_label = {} if value_errors else {f"{GROUP}/gateway-name": name}
    owner = meta.OwnerReference(
        apiVersion=f"{GROUP}/v1", kind=GATEWAY, name=name, uid=gateway.metadata.uid, controller=True
    )
    exposure = {EXPOSURE: gateway.exposure_choice} if gateway.exposure_choice else {}
    return meta.ObjectMeta(
        namespace=gateway.ref.namespace,
        name=service_name(name, suffix),
        labels={**infrastructure.get("labels", {}), **name_label},
        annotations={**infrastructure.get("annotations", {}), **exposure},
        ownerReferences=[owner],
    )


class GatewayStatusReconciler:
    """Reconciles the Gateway API's objects that have a status.

    `caches` has an informer for each of these kinds whose CustomResourceDefinition is installed.
    """

    def __init__(
        self,
        edge: Edge,
        planner: Planner,
        caches: Mapping[str, Informer[custom.CustomObject]],
        queue: WorkQueue[ResourceRef],
    ) -> None:
        self.queue = queue
        self.informers = edge.front_services.informers
        self._edge = edge
        self._planner = planner
        self._caches = caches
        self._objects = edge.context.objects

    def all_keys(self) -> list[ResourceRef]:
        """Returns the keys to reconcile at the start: none, because the planner has queued all of them."""
        return []

    async def reconcile(self, key: ResourceRef) -> ReconcileResult:
        """Writes what differs from an object's plan.

        An object whose plan still has to be recomputed is skipped. The planner queues it again afterwards.
        """
        cache = self._caches.get(key.kind)
        if cache is None or self._planner.is_outdated(key):
            return DONE
        obj = cache.get(key.namespace, key.name)
        now = format_seconds(self._objects.clock.wall_ns() // NS_PER_SECOND)
        if key.kind == GATEWAY:
            return await self._reconcile_gateway(key, obj, now)
        if obj is None:
            # Create the default class, unless the CRD of GatewayClass is being deleted.
            if key == DEFAULT_CLASS_REF and not self._objects.crd_cache.is_deleted(cache.kind):
                with suppress(AlreadyExists):
                    await self._objects.create(default_gateway_class(cache.kind))
        elif key.kind == GATEWAY_CLASS:
            await self._reconcile_class(key, obj, now)
        elif key.kind == LISTENER_SET:
            await self._reconcile_listener_set(key, obj)
        elif key.kind == TLS_POLICY:
            await self._reconcile_tls_policy(key, obj, now)
            return ReconcileResult(cooldown_ns=_COOLDOWN_NS)
        else:
            plan = self._planner.routes.get(key)
            source = str(key)
            refusal = self._edge.proxies.refusal_reason(source)
            conflicts = self._edge.table.conflicts_of(source) + self._planner.udp_routes.conflicts_of(key)
            await self._write_status(
                obj, lambda before: statuses.route_status(before, plan, refusal, conflicts, now)
            )
        return DONE

    async def _reconcile_class(self, key: ResourceRef, obj: custom.CustomObject, now: str) -> None:
        if (plan := self._planner.classes.get(key)) is None:
            return
        status = partial(statuses.class_status, plan=plan, now=now)
        try:
            await self._write_status(obj, status)
        except Invalid:
            # In the experimental channel of Gateway API 1.1, supportedFeatures is a list of plain strings, so
            # the schema rejects ours. Write the status without that field.
            await self._write_status(obj, lambda before: {"conditions": status(before)["conditions"]})

    async def _reconcile_tls_policy(self, key: ResourceRef, obj: custom.CustomObject, now: str) -> None:
        if (plan := self._planner.tls_policies.get(key)) is not None:
            accepted = self._planner.policy_accepted(plan)
            gateways = self._planner.policy_ancestors(key)
            await self._write_status(
                obj, lambda before: statuses.tls_policy_status(before, plan, accepted, gateways, now)
            )

    async def _reconcile_listener_set(self, key: ResourceRef, obj: custom.CustomObject) -> None:
        """Queues a ListenerSet's Gateway, which writes its status. Without a Gateway, clears the status."""
        resource = self._planner.listener_sets.get(key)
        gateway = None if resource is None else parent_of(resource)
        if gateway is None:
            return
        if gateway in self._planner.gateways:
            self.queue.add(gateway)
            return
        is_gone = (
            GATEWAY not in self._caches or self._caches[GATEWAY].get(gateway.namespace, gateway.name) is None
        )
        if is_gone and "listeners" in _status(obj):
            # The API server then fills in the default conditions, which say "Waiting for controller".
            await self._write_status(obj, lambda before: {})

    async def _write_listener_sets(
        self, plan: GatewayPlan, observed: ObservedGateway, has_address: bool, now: str
    ) -> None:
        """Writes the statuses of a Gateway's ListenerSets. One refused write does not stop the others."""
        overlaps = statuses.TlsOverlaps(plan)
        refusal: ApiError | None = None
        for ref, listener_set in plan.listener_sets.items():
            await asyncio.sleep(0)
            obj = self._caches[LISTENER_SET].get(ref.namespace, ref.name)
            if obj is None or obj.metadata.uid != listener_set.resource.metadata.uid:
                continue
            status = partial(
                statuses.listener_set_status,
                plan=listener_set,
                overlaps=overlaps,
                programmed=listener_set_programmed(plan, listener_set, observed, has_address=has_address),
                attached=partial(self._planner.attached_routes, ref),
                now=now,
            )
            try:
                await self._write_status(obj, status)
            except (Unavailable, DeadlineExceeded):
                raise
            except ApiError as error:
                # For example, the object is so large that its status does not fit.
                refusal = error
        if refusal is not None:
            raise refusal

    async def _reconcile_gateway(
        self, key: ResourceRef, obj: custom.CustomObject | None, now: str
    ) -> ReconcileResult:
        plan = self._planner.gateways.get(key)
        if plan is None and obj is not None and self._is_orphaned(key, obj):
            # Clear the status. The API server then fills in the default from the Gateway's schema: conditions
            # with the message "Waiting for controller".
            await self._write_status(obj, lambda before: {})
        if plan is None or not (plan.fronts or plan.udp_ports):
            await self._edge.front_services.remove(key.namespace, service_name(key.name))
        if plan is None or not plan.udp_node_ports:
            await self._edge.front_services.remove(key.namespace, service_name(key.name, UDP_SUFFIX))
        if obj is None or plan is None or obj.metadata.HasField("deletionTimestamp"):
            return DONE
        # `service` is the Gateway's Service, or the message with which its write was refused, or "" if the
        # Gateway needs none.
        service = await self._reconcile_service(plan) if plan.fronts or plan.udp_ports else ""
        udp_service = await self._reconcile_udp_service(plan) if plan.udp_node_ports else ""
        proxies = self._edge.proxies
        fronts = (*plan.fronts.values(), *plan.node_fronts.values())
        front_statuses = {front.name: proxies.front_status(front.name) for front in fronts}
        if plan.resource.exposure_choice == PRIVATE:
            front_statuses = {name: each.for_private_clients() for name, each in front_statuses.items()}
        now_ns = self._objects.clock.wall_ns()
        # Reports may still be missing, as after a change of leader. A Gateway that is already Programmed
        # keeps its status meanwhile.
        have_nodes_reported = all(each.is_known for each in front_statuses.values())
        if have_nodes_reported or not statuses.is_programmed(_status(obj), obj.metadata.generation):
            observed = ObservedGateway(
                front_statuses, service, proxies.refusal_reason, now_ns // NS_PER_SECOND, udp_service
            )
            programmed = programmed_status(plan, observed)
            attached = partial(self._planner.attached_routes, key)
            await self._write_status(
                obj, lambda before: statuses.gateway_status(before, plan, programmed, attached, now)
            )
            await self._write_listener_sets(plan, observed, bool(programmed.addresses), now)
        is_refused = any(isinstance(each, str) and each for each in (service, udp_service))
        delays_ns = [_RETRY_NS] if is_refused else []
        # No watch event shows that a certificate has expired, so a timer is needed.
        certificate_change_at = next_certificate_change(plan, now_ns // NS_PER_SECOND)
        if certificate_change_at is not None:
            delays_ns.append(certificate_change_at * NS_PER_SECOND - self._objects.clock.wall_ns())
        return ReconcileResult(requeue_after_ns=min(delays_ns, default=None), cooldown_ns=_COOLDOWN_NS)

    def _is_orphaned(self, key: ResourceRef, obj: custom.CustomObject) -> bool:
        """Whether a Gateway that Orchestra served has lost its class, so that no controller updates it."""
        # A front Service shows that the Gateway was served by Orchestra, and not by another controller.
        service = self._edge.context.informers.of(SERVICE).get(key.namespace, service_name(key.name))
        if service is None or not is_front_service(service):
            return False
        classes = self._caches.get(GATEWAY_CLASS)
        return (
            classes is None
            or classes.get("", ParsedResource.parse(key, obj).spec["gatewayClassName"]) is None
        )

    async def _reconcile_service(self, plan: GatewayPlan) -> core.Service | str:
        """Creates or updates a Gateway's Service. Returns it, or the message with which it was refused."""
        metadata = _service_metadata(plan.resource)
        requested_address = plan.requested_addresses[0] if plan.requested_addresses else ""
        udp_ports = self._udp_backends(plan, plan.udp_ports)
        try:
            return await self._edge.front_services.apply(
                metadata, [*plan.fronts.values()], requested_address, udp_ports
            )
        except _REFUSALS as error:
            return error.message

    async def _reconcile_udp_service(self, plan: GatewayPlan) -> core.Service | str:
        """Does the same for the Service that publishes a Gateway's UDP ports on the nodes' addresses."""
        metadata = _service_metadata(plan.resource, UDP_SUFFIX)
        udp_ports = self._udp_backends(plan, plan.udp_node_ports)
        try:
            return await self._edge.front_services.apply(metadata, (), udp_ports=udp_ports, publishes=True)
        except _REFUSALS as error:
            return error.message

    def _udp_backends(self, plan: GatewayPlan, ports: Iterable[int]) -> UdpPorts:
        return {port: self._planner.udp_routes.backends(plan.resource.ref, port) for port in ports}

    async def _write_status(self, obj: custom.CustomObject, status: Callable[[Json], Json]) -> None:
        """Replaces an object's status by `status(current status)`, unless that is the same."""

        def change(live: custom.CustomObject) -> bool:
            content = content_of(live)
            before = content.get("status", {})
            content["status"] = status(before)
            live.content = encoded_content(content)
            return bool(content["status"] != before)

        cached = _status(obj)
        if status(cached) != cached:
            metadata = obj.metadata
            await unless_gone(
                self._objects.mutate(
                    kind_of(obj),
                    metadata.namespace,
                    metadata.name,
                    change,
                    subresource="status",
                    uid=metadata.uid,
                )
            )


def _status(obj: custom.CustomObject) -> Json:
    found: Json = content_of(obj).get("status", {})
    return found
