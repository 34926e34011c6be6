"""Finds where a server listens, and through which agent a master gets there."""

from orchestra.base.errors import NotFound
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE, POD, SERVICE
from orchestra.objects.network.endpoint_conditions import is_last_resort
from orchestra.objects.network.proxy_targets import SERVICE_NAME, Place, declared_port, ready_endpoints
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.selectors import selector_from_map
from orchestra.objects.workloads.scale_to_zero import are_connections_held, service_may_sleep
from orchestra.pb import core
from orchestra.pb import streams_v1_pb2 as streams
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.extension_client import ExtensionServer, FailureCause, RemoteError


async def places_of(objects: ObjectStore, server: ExtensionServer) -> tuple[list[Place], bool]:
    """Returns the ready places of a server, and whether its pods may sleep. Only then may it have none.

    Raises: RemoteError, ApiError.
    """
    if server.service is None:
        return [Place(server.host, server.port)], False
    namespace, name = server.service
    try:
        service = await objects.get(SERVICE, namespace, name)
    except NotFound:
        raise RemoteError(FailureCause.NO_SERVICE, f'service "{name}" not found') from None
    if service.spec.type == "ExternalName":
        return [Place(service.spec.externalName, server.port)], False
    ports = [each for each in service.spec.ports if each.port == server.port and each.protocol == "TCP"]
    if not ports:
        raise RemoteError(
            FailureCause.NO_SERVICE, f'no service port {server.port} found for service "{name}"'
        )
    slices = await objects.list(ENDPOINT_SLICE, namespace, labels=selector_from_map({SERVICE_NAME: name}))
    listed = slices.items
    found = ready_endpoints(service, listed, ports[0].name)
    if not found and not service_may_sleep(listed):
        # kube-apiserver calls the cluster IP, which falls back on terminating pods.
        found = ready_endpoints(service, listed, ports[0].name, is_last_resort)
    if not found and not are_connections_held(slices.items):
        raise RemoteError(FailureCause.NO_ENDPOINTS, f'no endpoints available for service "{name}"')
    return found, service_may_sleep(slices.items)


async def way_to(objects: ObjectStore, server: ExtensionServer, place: Place) -> streams.StreamRequest | None:
    """Returns the stream that leads to a place, or None if the master dials it. Raises: ApiError."""
    if server.service is None:
        return None
    namespace, name = server.service
    # With the right of a proxy, an agent does not connect to what listens on a pod's loopback alone.
    right = streams.ProxyRight(verb="create", resource="services", name=name)
    port = streams.PortRequest(port=place.port, proxy=right, for_master=True)
    if place.pod:
        pods = [await objects.get(POD, namespace, place.pod)]
    elif node := await _node_at(objects, place.address):
        port.node = node
        return streams.StreamRequest(namespace=namespace, port=port)
    else:
        having = parse_field_selector(f"status.podIP={place.address}", core.Pod)
        pods = [each for each in (await objects.list(POD, fields=having)).items if _owns_address(each)]
    if not pods:
        return None
    pod = pods[0]
    port.port = declared_port(pod, place.port)
    return streams.StreamRequest(namespace=pod.metadata.namespace, pod=pod.metadata.name, port=port)


def _owns_address(pod: core.Pod) -> bool:
    return pod.status.phase not in FINISHED and pod.status.podIP != pod.status.hostIP


async def _node_at(objects: ObjectStore, address: str) -> str:
    """Returns the ready node whose agent knows itself by this address, or ""."""
    for node in (await objects.list(NODE)).items:
        own = next((each.address for each in node.status.addresses if each.type == "InternalIP"), "")
        if own == address and is_ready(node):
            return str(node.metadata.name)
    return ""
