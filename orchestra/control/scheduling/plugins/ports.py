"""Host ports."""

from orchestra.control.scheduling.nodes import NodeView
from orchestra.control.scheduling.shape import ANY_ADDRESS, PodShape


class NodePorts:
    """Refuses a node where a hostPort of the pod is in use."""

    def refusals(self, shape: PodShape, node: NodeView) -> list[str]:
        """`node(s) didn't have free ports for the requested pod ports`."""
        for wanted in shape.host_ports:
            if any(_conflict(wanted, taken) for taken in node.host_ports):
                return ["node(s) didn't have free ports for the requested pod ports"]
        return []


def _conflict(left: tuple[str, str, int], right: tuple[str, str, int]) -> bool:
    (protocol, address, port), (other_protocol, other_address, other_port) = left, right
    if (protocol, port) != (other_protocol, other_port):
        return False
    return address == other_address or ANY_ADDRESS in (address, other_address)
