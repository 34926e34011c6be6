"""The parts of the agent that published ports depend on."""

from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass

from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.node_network import NodeNetwork
from orchestra_agent.network.userspace_proxy.proxy import NodePortProxy
from orchestra_agent.node.address import NodeAddress


@dataclass(frozen=True, slots=True)
class PublisherSources:
    node: str
    address: NodeAddress
    network: NodeNetwork
    proxy: NodePortProxy
    # Returns the node's pods that have not ended, each with whether it shares the node's network.
    pods: Callable[[], Iterable[tuple[core.Pod, bool]]]
    # Returns each address and TCP port that the proxy for Ingresses has, even while that proxy restarts.
    ingress_addresses: Callable[[], Iterable[tuple[str, int]]]
    # As `LocalRuntime.hold_locks`.
    hold_locks: Callable[[Collection[str], bool], Awaitable[set[str]]]
    # Sends a report to the leader, and again to each later leader.
    report: Callable[[wire.PublishedPortsReport], None]
    # Saves the sockets of other programs on the wanted ports, for the next start of the agent.
    save_taken_ports: Callable[[bytes], None]
