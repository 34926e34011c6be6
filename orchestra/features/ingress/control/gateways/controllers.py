"""The main loop of the Gateway API controller.

It watches the Gateway API's objects and the built-in objects to which they refer, reports each change to the
`Planner`, and queues the objects whose status may have to be written.

A front's name is "nodes/PORT" for a port on the nodes' own addresses, and "NAMESPACE/GATEWAY/PORT" for a port
of a Gateway's Service.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping
from contextlib import ExitStack
from functools import partial
from typing import Final

from orchestra.aio.long_work import compute_in_thread
from orchestra.aio.supervisor import Supervisor
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.log import get_logger
from orchestra.control.controllers.framework.contract import Key, key_of
from orchestra.control.controllers.framework.custom_caches import run_with_caches
from orchestra.control.controllers.framework.runner import Controller
from orchestra.features.ingress.control.context import Edge
from orchestra.features.ingress.control.front_services import is_front_service
from orchestra.features.ingress.control.gateways.plans.inputs import (
    GATEWAY,
    LISTENER_SET,
    POOL_FACT,
    REFERENCE_GRANT,
    ROUTE_KINDS,
    ClusterLookups,
    Fact,
    ParsedResource,
    ResourceRef,
)
from orchestra.features.ingress.control.gateways.plans.listeners import secrets_of
from orchestra.features.ingress.control.gateways.plans.patterns import compile_ahead, has_patterns
from orchestra.features.ingress.control.gateways.plans.planner import KINDS, Planner
from orchestra.features.ingress.control.gateways.plans.target_ports import TargetPorts
from orchestra.features.ingress.control.gateways.status_writer import (
    DEFAULT_CLASS_REF,
    UDP_SUFFIX,
    GatewayStatusReconciler,
    default_gateway_class,
    service_name,
)
from orchestra.features.ingress.control.tls_secrets import CheckedCertificate
from orchestra.informers import Informer, latest
from orchestra.objects.kinds import CONFIG_MAP, ENDPOINT_SLICE, NAMESPACE, SERVICE, SERVICE_CIDR, ApiObject
from orchestra.objects.network.proxy_targets import SERVICE_NAME_LABEL
from orchestra.objects.network.session_keys import SESSION_KEYS_KEY, read_session_keys
from orchestra.pb import core, custom, discovery

log = get_logger("gateways")

_WORKERS: Final = 4


async def run(edge: Edge, caught_up: Callable[[], None]) -> None:
    """Runs until cancelled, with an informer for each of KINDS that is installed.

    Whenever the CustomResourceDefinition of one of them changes, it reads all objects again. The route table
    keeps its rules meanwhile. `caught_up` is called once all existing objects are planned.
    """
    await run_with_caches(
        edge.context.objects,
        KINDS,
        name="planner",
        reader=lambda caches: _PlannerLoop(edge, caches).run(caught_up),
    )


class _PlannerLoop:
    """Passes each change to the planner, and yields to the event loop after planning each object."""

    def __init__(self, edge: Edge, caches: Mapping[str, Informer[custom.CustomObject]]) -> None:
        self._edge = edge
        self._caches = caches
        self._services = edge.context.informers.of(SERVICE)
        self._namespaces = edge.context.informers.of(NAMESPACE)
        self._config_maps = edge.context.informers.of(CONFIG_MAP)
        self._cidrs = edge.context.informers.of(SERVICE_CIDR)
        # The objects whose status may have to be written.
        self._queue: WorkQueue[ResourceRef] = WorkQueue(rng=edge.context.rng)
        self._has_work = asyncio.Event()
        self._ports = TargetPorts()
        # Each Gateway, by the key of its Service.
        self._gateways_by_service: dict[Key, ResourceRef] = {}
        cluster = ClusterLookups(
            service=self._services.get,
            namespace_labels=self._namespace_labels,
            certificate=self._certificate,
            has_pool=lambda: edge.front_services.has_pool,
            is_front_service=is_front_service,
            ca_file=self._ca_file,
            session_keys=lambda: read_session_keys(edge.secrets.informer.get(*SESSION_KEYS_KEY)),
        )
        self._planner = Planner(edge.table, cluster, self._ports, enqueue_status=self._queue.add)

    async def run(self, caught_up: Callable[[], None]) -> None:
        edge = self._edge
        built_in_caches = (
            self._namespaces,
            self._config_maps,
            edge.secrets.informer,
            *edge.front_services.informers,
        )
        caches: tuple[Informer, ...] = (*self._caches.values(), *built_in_caches)
        for cache in caches:
            await cache.synced.wait()
        edge.gateway_caches = self._caches
        with ExitStack() as stack:
            stack.callback(self._queue.close)
            self._adopt_ports()
            for unsubscribe in self._subscribe():
                stack.callback(unsubscribe)
            self._planner.invalidate(DEFAULT_CLASS_REF)
            # The table may have rules of objects that were deleted while no planner was running.
            for kind in (GATEWAY, *ROUTE_KINDS):
                for source in edge.table.sources(kind):
                    # `source` begins with KIND/NAMESPACE/NAME.
                    self._planner.invalidate(ResourceRef(*source.split("/")[:3]))
            await self._plan_all()
            self._planner.remove_stale_listener_sets()
            caught_up()
            async with Supervisor(name="statuses", rng=edge.context.rng) as tasks:
                reconciler = GatewayStatusReconciler(edge, self._planner, self._caches, self._queue)
                tasks.start("controller/gateway", Controller("gateway", reconciler, _WORKERS))
                while True:
                    await self._has_work.wait()
                    await self._plan_all()

    def _adopt_ports(self) -> None:
        """Recovers the previous leader's choice of target ports from each Gateway's Service."""
        gateways = self._caches[GATEWAY].list() if GATEWAY in self._caches else []
        for metadata in sorted(
            (each.metadata for each in gateways), key=lambda each: each.creationTimestamp.seconds
        ):
            ref = ResourceRef(GATEWAY, metadata.namespace, metadata.name)
            # The oldest Gateway wins a conflict over a port on the nodes' own addresses. Planning it first
            # keeps a younger one from getting that port for a moment.
            self._planner.invalidate(ref)
            service = self._services.get(metadata.namespace, service_name(metadata.name))
            if service is not None:
                for port in service.spec.ports:
                    if port.protocol != "UDP":
                        self._ports.adopt(gateway=ref, port=port.port, target=port.targetPort.intVal)

    def _subscribe(self) -> list[Callable[[], None]]:
        edge = self._edge
        return [
            *(cache.subscribe(partial(self._object_changed, kind)) for kind, cache in self._caches.items()),
            self._services.subscribe(self._service_changed),
            edge.context.informers.of(ENDPOINT_SLICE).subscribe(self._slice_changed),
            self._namespaces.subscribe(partial(self._built_in_changed, "Namespace")),
            self._config_maps.subscribe(partial(self._built_in_changed, "ConfigMap")),
            edge.secrets.informer.subscribe(partial(self._built_in_changed, "Secret")),
            # The pool of LoadBalancer addresses is in an annotation of the default ServiceCIDR.
            self._cidrs.subscribe(lambda old, new: self._fact_changed(POOL_FACT)),
            *edge.front_services.subscribe(self._front_service_changed),
            edge.front_status_changed.subscribe(self._front_status_changed),
            edge.rejections_changed.subscribe(self._rejections_changed),
        ]

    async def _plan_all(self) -> None:
        while (ref := self._planner.next_outdated()) is not None:
            try:
                if ref.kind in (GATEWAY, LISTENER_SET):
                    await self._check_secrets(ref)
                elif ref.kind in ROUTE_KINDS:
                    await self._compile_patterns(ref)
                self._planner.plan(ref, self._parsed(ref))
            except Exception as error:  # noqa: BLE001 - one malformed object must not stop the others' plans
                log.error("an object cannot be planned, and is not served", error, object=str(ref))
                # Remove its plan, as if the object had been deleted.
                self._planner.plan(ref, resource=None)
            await asyncio.sleep(0)
        self._has_work.clear()

    async def _check_secrets(self, ref: ResourceRef) -> None:
        """Validates the listeners' TLS Secrets, one per event loop iteration, to cache them for the plan."""
        if (owner := self._parsed(ref)) is not None:
            for listener in owner.spec["listeners"]:
                for secret in secrets_of(owner, listener):
                    self._certificate(secret.namespace, secret.name)
                    await asyncio.sleep(0)

    async def _compile_patterns(self, ref: ResourceRef) -> None:
        """Compiles a route's regular expressions in a thread, so that its plan finds them cached."""
        obj = self._caches[ref.kind].get(ref.namespace, ref.name) if ref.kind in self._caches else None
        if obj is not None and has_patterns(obj):
            # Calls with the same queue name run one at a time. The Ingress controller uses this queue too.
            await compute_in_thread(partial(compile_ahead, obj), queue_name="ingress")

    def _parsed(self, ref: ResourceRef) -> ParsedResource | None:
        """Returns the parsed object, or None if it does not exist."""
        if (cache := self._caches.get(ref.kind)) is None:
            return None
        obj = cache.get(ref.namespace, ref.name)
        if obj is None and ref == DEFAULT_CLASS_REF:
            # The status writer recreates Orchestra's own GatewayClass if it is deleted. Plan as if it still
            # existed, so that its Gateways keep their addresses.
            obj = default_gateway_class(cache.kind)
        return None if obj is None else ParsedResource.parse(ref, obj)

    def _namespace_labels(self, name: str) -> Mapping[str, str]:
        namespace = self._namespaces.get("", name)
        return {} if namespace is None else namespace.metadata.labels

    def _certificate(self, namespace: str, name: str) -> CheckedCertificate | str | None:
        """Returns a Secret's certificate, or why it is unusable, or None if the Secret does not exist."""
        secrets = self._edge.secrets
        return None if secrets.informer.get(namespace, name) is None else secrets.load(namespace, name)

    def _ca_file(self, ref: ResourceRef) -> bytes | None:
        if ref.kind == "Secret":
            secret = self._edge.secrets.informer.get(ref.namespace, ref.name)
            return None if secret is None else secret.data.get("ca.crt", b"")
        config_map = self._config_maps.get(ref.namespace, ref.name)
        if config_map is None:
            return None
        return config_map.data.get("ca.crt", "").encode() or config_map.binaryData.get("ca.crt", b"")

    def _object_changed(
        self, kind: str, old: custom.CustomObject | None, new: custom.CustomObject | None
    ) -> None:
        ref = _ref_of(kind, old, new)
        if kind == GATEWAY:
            for suffix in ("", UDP_SUFFIX):
                service = ref.namespace, service_name(ref.name, suffix)
                if old is None:
                    self._gateways_by_service[service] = ref
                elif new is None:
                    self._gateways_by_service.pop(service, None)
        if old is None or new is None or _plan_version(old) != _plan_version(new):
            self._planner.invalidate(ref)
            self._has_work.set()
        elif kind != REFERENCE_GRANT:
            # The plan is still valid, but the status may have been overwritten. A ReferenceGrant has none.
            self._queue.add(ref)

    def _built_in_changed(self, kind: str, old: ApiObject | None, new: ApiObject | None) -> None:
        self._fact_changed(_ref_of(kind, old, new))

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        if old is None or new is None or old.spec != new.spec:
            self._built_in_changed("Service", old, new)

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        """Queues the Gateways whose Services have copies of these endpoints, for a UDPRoute."""
        for metadata in (each.metadata for each in (old, new) if each is not None):
            service = metadata.labels.get(SERVICE_NAME_LABEL, "")
            for gateway in self._planner.udp_routes.gateways_using(metadata.namespace, service):
                self._queue.add(gateway)

    def _fact_changed(self, fact: Fact) -> None:
        if self._planner.invalidate_dependents(fact):
            self._has_work.set()

    def _front_service_changed(self, key: Key) -> None:
        if (ref := self._gateways_by_service.get(key)) in self._planner.gateways:
            self._queue.add(ref)

    def _front_status_changed(self, fronts: Collection[str] | None) -> None:
        """Queues status updates for Gateways, after a node may have started or stopped serving `fronts`.

        All Gateways are queued if `fronts` is None (all fronts), or has a front of the form "nodes/PORT".
        """
        if fronts is None or any(front.count("/") != 2 for front in fronts):
            self._queue_gateways()
            return
        for front in fronts:
            self._queue.add(ResourceRef(GATEWAY, *front.split("/")[:2]))

    def _queue_gateways(self) -> None:
        for ref in self._planner.gateways:
            self._queue.add(ref)

    def _rejections_changed(self, name: str) -> None:
        """Queues status updates when a route or a TLS Secret is rejected, or the rejection changes or ends.

        `name` is KIND/NAMESPACE/NAME for a route, and NAMESPACE/NAME for a Secret. A node's proxy can reject
        either, and a route is also rejected if it conflicts with another route.
        """
        words = name.split("/")
        if len(words) == 2:
            # Any Gateway may use this Secret.
            self._queue_gateways()
        elif len(words) == 3 and words[0] in ROUTE_KINDS:
            self._queue.add(ResourceRef(*words))


def _ref_of(kind: str, old: ApiObject | None, new: ApiObject | None) -> ResourceRef:
    return ResourceRef(kind, *key_of(latest(old, new)))


def _plan_version(obj: ApiObject) -> tuple[int, dict[str, str]]:
    """Returns the values that change whenever an object has to be planned again."""
    return obj.metadata.generation, dict(obj.metadata.annotations)
