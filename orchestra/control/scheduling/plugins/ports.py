"""Host ports."""

from collections.abc import Iterable, Iterator

from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import ANY_ADDRESS, PodShape

# The protocol, the address and the port.
HostPort = tuple[str, str, int]


class NodePorts:
    """Refuses a node where a hostPort of the pod is in use."""

    def rejection_reasons(self, shape: PodShape, node: NodeView) -> list[str]:
        """`node(s) didn't have free ports for the requested pod ports`."""
        if shape.host_ports and any(conflicts(shape.host_ports, node.host_ports)):
            return ["node(s) didn't have free ports for the requested pod ports"]
        return []


def conflicts(wanted: Iterable[HostPort], taken: Iterable[HostPort]) -> Iterator[HostPort]:
    """Yields the wanted ports that conflict with a taken one. A pod may have thousands of either."""
    addresses: dict[tuple[str, int], set[str]] = {}
    for protocol, address, port in taken:
        addresses.setdefault((protocol, port), set()).add(address)
    for protocol, address, port in wanted:
        used = addresses.get((protocol, port))
        if used and (address == ANY_ADDRESS or address in used or ANY_ADDRESS in used):
            yield protocol, address, port
