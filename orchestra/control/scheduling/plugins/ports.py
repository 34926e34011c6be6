"""The scheduler's filter plugin for hostPort conflicts, like kube-scheduler's NodePorts."""

from collections.abc import Iterable, Iterator

from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import ANY_ADDRESS, PodShape

# The protocol, the address and the port. The address is ANY_ADDRESS for a hostPort without a hostIP.
HostPort = tuple[str, str, int]


class NodePorts:
    """Rejects a node where a hostPort of the pod is in use."""

    def rejection_reasons(self, shape: PodShape, node: NodeView) -> list[str]:
        """Returns one reason if any port conflicts, and otherwise none."""
        if shape.host_ports and any(conflicts(shape.host_ports, node.host_ports)):
            return ["node(s) didn't have free ports for the requested pod ports"]
        return []


def conflicts(wanted: Iterable[HostPort], taken: Iterable[HostPort]) -> Iterator[HostPort]:
    """Yields the wanted ports that conflict with a taken one, in linear time: a pod may have thousands."""
    addresses: dict[tuple[str, int], set[str]] = {}
    for protocol, address, port in taken:
        addresses.setdefault((protocol, port), set()).add(address)
    for protocol, address, port in wanted:
        used = addresses.get((protocol, port))
        if used and (address == ANY_ADDRESS or address in used or ANY_ADDRESS in used):
            yield protocol, address, port
