"""Services and EndpointSlices on this node's disk, for node ports that work without a master. Pure."""

from collections.abc import Iterable

from google.protobuf.message import DecodeError

from orchestra.objects.workloads.scale_to_zero import WAKES
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery


def encode_services(services: Iterable[core.Service], slices: Iterable[discovery.EndpointSlice]) -> bytes:
    """Encodes the objects for the disk, without the metadata that changes often.

    That spares writes, because the file is written only when the bytes differ.
    """
    found = wire.Orders()
    for service in services:
        found.orders.add().object.service.CopyFrom(service)
    for slice_ in slices:
        found.orders.add().object.endpoint_slice.CopyFrom(slice_)
    for order in found.orders:
        which = order.object.WhichOneof("object")
        metadata = getattr(order.object, which).metadata if which else None
        if metadata is not None:
            metadata.resourceVersion = ""
            for name in set(metadata.annotations) - {WAKES}:
                del metadata.annotations[name]
            del metadata.managedFields[:]
    return found.SerializeToString(deterministic=True)


def decode_services(content: bytes) -> tuple[list[core.Service], list[discovery.EndpointSlice]]:
    """The objects that `encode_services` stored. Raises: ValueError."""
    try:
        orders = wire.Orders.FromString(content).orders
    except DecodeError as error:
        raise ValueError(str(error)) from None
    return (
        [order.object.service for order in orders if order.object.HasField("service")],
        [order.object.endpoint_slice for order in orders if order.object.HasField("endpoint_slice")],
    )
