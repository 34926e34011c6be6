"""Resolves a webhook or an aggregated server to its endpoints, and finds the node through which to reach one.

A master may have no route to the pod network. So it reaches a pod through a tunnel to the agent on the pod's
node.
"""

from orchestra.apiserver import ObjectStore
from orchestra.apiserver.extension_client import ExtensionServer, FailureCause, RemoteError
from orchestra.base.errors import NotFound
from orchestra.objects.field_selectors import parse_field_selector
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE, POD, SERVICE
from orchestra.objects.network.endpoint_conditions import is_last_resort
from orchestra.objects.network.proxy_targets import (
    SERVICE_NAME_LABEL,
    ServiceEndpoint,
    declared_port,
    ready_endpoints,
)
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.selectors import selector_from_map
from orchestra.objects.workloads.scale_to_zero import are_connections_held, service_may_sleep
from orchestra.pb import core
from orchestra.pb import streams_v1_pb2 as streams


async def resolve_endpoints(
    objects: ObjectStore, server: ExtensionServer
) -> tuple[list[ServiceEndpoint], bool]:
    """Returns a server's ready endpoints, and whether its pods may sleep (be scaled to zero).

    The list can be empty only if they may sleep. Raises: RemoteError, ApiError.
    """
    if server.service is None:
        return [ServiceEndpoint(server.host, server.port)], False
    namespace, name = server.service
    try:
        service = await objects.get(SERVICE, namespace, name)
    except NotFound:
        raise RemoteError(FailureCause.NO_SERVICE, f'service "{name}" not found') from None
    if service.spec.type == "ExternalName":
        return [ServiceEndpoint(service.spec.externalName, server.port)], False
    ports = [each for each in service.spec.ports if each.port == server.port and each.protocol == "TCP"]
    if not ports:
        raise RemoteError(
            FailureCause.NO_SERVICE, f'no service port {server.port} found for service "{name}"'
        )
    slices = await objects.list(
        ENDPOINT_SLICE, namespace, labels=selector_from_map({SERVICE_NAME_LABEL: name})
    )
    endpoints = ready_endpoints(service, slices.items, ports[0].name)
    if not endpoints and not service_may_sleep(slices.items):
        # kube-apiserver calls the cluster IP, which falls back on terminating pods that still serve.
        endpoints = ready_endpoints(service, slices.items, ports[0].name, is_usable=is_last_resort)
    # While the pods sleep or are waking, having no endpoint is no error: the caller wakes the pods, and calls
    # this function again.
    if not endpoints and not are_connections_held(slices.items):
        raise RemoteError(FailureCause.NO_ENDPOINTS, f'no endpoints available for service "{name}"')
    return endpoints, service_may_sleep(slices.items)


async def tunnel_request_for(
    objects: ObjectStore, server: ExtensionServer, endpoint: ServiceEndpoint
) -> streams.StreamRequest | None:
    """Returns the request for a tunnel to an endpoint, or None to connect directly. Raises: ApiError."""
    if server.service is None:
        return None
    namespace, name = server.service
    # The `proxy` field marks the tunnel as a request to services/proxy. Without it, the tunnel would be port
    # forwarding, for which the agent also tries 127.0.0.1 in the pod.
    right = streams.ProxyRight(verb="create", resource="services", name=name)
    # With `for_master`, the tunnel counts against a separate limit on the number of a node's open streams,
    # which users' streams (logs, exec) cannot use up.
    port = streams.PortRequest(port=endpoint.port, proxy=right, for_master=True)
    if endpoint.pod:
        pods = [await objects.get(POD, namespace, endpoint.pod)]
    elif node := await _node_at(objects, endpoint.address):
        # The tunnel then ends at the node's own address, and not at a pod.
        port.node = node
        return streams.StreamRequest(namespace=namespace, port=port)
    else:
        by_address = parse_field_selector(f"status.podIP={endpoint.address}", core.Pod)
        pods = [each for each in (await objects.list(POD, fields=by_address)).items if _owns_address(each)]
    if not pods:
        return None
    pod = pods[0]
    # Unlike in Kubernetes, a node may serve a containerPort under another number, which the EndpointSlice
    # then lists. The tunnel request needs the containerPort from the pod's spec.
    port.port = declared_port(pod, endpoint.port)
    return streams.StreamRequest(namespace=pod.metadata.namespace, pod=pod.metadata.name, port=port)


def _owns_address(pod: core.Pod) -> bool:
    """Whether a pod has its own IP address now: it has not finished, and is not on the host network."""
    return pod.status.phase not in FINISHED and pod.status.podIP != pod.status.hostIP


async def _node_at(objects: ObjectStore, address: str) -> str:
    """Returns the name of the ready node whose first InternalIP is this address, or ""."""
    for node in (await objects.list(NODE)).items:
        internal_ip = next((each.address for each in node.status.addresses if each.type == "InternalIP"), "")
        if internal_ip == address and is_ready(node):
            return str(node.metadata.name)
    return ""
