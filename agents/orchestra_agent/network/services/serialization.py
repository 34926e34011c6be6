"""The file format in which the agent saves Services and EndpointSlices.

The file is one `Orders` message, in which each update holds one Service or EndpointSlice. A second, textual
format lists sockets, for published ports.
"""

from collections.abc import Iterable
from ipaddress import ip_address

from orchestra.objects.exposure.scopes import SCOPE_ANNOTATION
from orchestra.objects.exposure.verdicts import EXPOSURE
from orchestra.objects.network.dns_aliases import COMPOSE_NAMES, DNS_ALIASES
from orchestra.objects.network.endpoint_weights import ENDPOINT_WEIGHT
from orchestra.objects.network.published_ports import HOST_IP, RESUMED_AT, SUSPENDED
from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import PARSE_ERRORS, core, discovery
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.services.endpoints import ProxyPort


def encode_services(services: Iterable[core.Service], slices: Iterable[discovery.EndpointSlice]) -> bytes:
    """Encodes the objects without the metadata that changes often.

    That avoids writes, because the file is written only when the bytes differ.
    """
    # Protobuf reads concatenated messages as one. So only one object at a time has to be decoded.
    return b"".join([*map(_encode_update, services), *map(_encode_update, slices)])


def _encode_update(obj: core.Service | discovery.EndpointSlice) -> bytes:
    batch = wire.Orders()
    saved = batch.orders.add().object
    if isinstance(obj, core.Service):
        saved.service.CopyFrom(obj)
        _strip_metadata(saved.service)
    else:
        saved.endpoint_slice.CopyFrom(obj)
        _strip_metadata(saved.endpoint_slice)
    return batch.SerializeToString(deterministic=True)


def _strip_metadata(obj: core.Service | discovery.EndpointSlice) -> None:
    metadata = obj.metadata
    metadata.resourceVersion = ""
    # The annotation WAKES marks the EndpointSlices of a Service that scales to zero. It must stay, so that
    # the agent makes new connections wait until the Service has a ready endpoint. The agent also needs a
    # Service's DNS names, the settings of its published ports, its exposure, and the weights of endpoints.
    kept = {
        WAKES,
        DNS_ALIASES,
        COMPOSE_NAMES,
        HOST_IP,
        SUSPENDED,
        RESUMED_AT,
        EXPOSURE,
        SCOPE_ANNOTATION,
        ENDPOINT_WEIGHT,
    }
    for name in set(metadata.annotations) - kept:
        del metadata.annotations[name]
    del metadata.managedFields[:]


def decode_services(content: bytes) -> tuple[list[core.Service], list[discovery.EndpointSlice]]:
    """Returns the objects that `encode_services` has encoded. Raises: ValueError if they are corrupt."""
    try:
        updates = wire.Orders.FromString(content).orders
    except PARSE_ERRORS as error:
        raise ValueError(str(error)) from None
    return (
        [update.object.service for update in updates if update.object.HasField("service")],
        [update.object.endpoint_slice for update in updates if update.object.HasField("endpoint_slice")],
    )


def encode_proxy_ports(proxy_ports: Iterable[ProxyPort]) -> bytes:
    """Encodes the ports, protocols and addresses of sockets, one socket in each line."""
    return "".join(f"{port} {protocol} {host}\n" for port, protocol, host in sorted(proxy_ports)).encode()


def decode_proxy_ports(content: bytes) -> list[ProxyPort]:
    """Returns the sockets that `encode_proxy_ports` has encoded. Raises: ValueError if they are corrupt."""
    rows = (line.split() for line in content.decode().splitlines())
    return [ProxyPort(int(port), protocol, str(ip_address(host))) for port, protocol, host in rows]
