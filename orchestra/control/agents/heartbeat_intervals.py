"""How often agents and masters exchange signs of life, by the size of the cluster. Pure.

A ping and a heartbeat each cost about 0.1 ms, so those of a small cluster would take a core at 5,000 nodes.
"""

from typing import Final

from orchestra.aio.rpc.limits import LARGE_CLUSTER_KEEPALIVE, SESSION_KEEPALIVE, Keepalive
from orchestra.base.records import dataclass
from orchestra.control.controllers.framework.settings import ControllerSettings
from orchestra.pb import agent_v1_pb2 as agent

# The most agents that one master serves.
SESSIONS_MAX: Final = 10_000
# A cluster with more nodes is large: all its masters hold agents' connections.
LARGE_NODES: Final = ControllerSettings().large_nodes
# A cluster that shrinks keeps its pace down to this share of the size that brought it.
_KEPT_PERCENT: Final = 80


@dataclass(frozen=True, slots=True)
class Pace:
    """The intervals of one size of cluster."""

    heartbeat_ms: int
    keepalive: Keepalive
    is_large: bool = True
    # What is added to a node's lease, for the time that all agents need to reach a new leader.
    lease_extension_ms: int = 0

    @property
    def slack_ms(self) -> int:
        """How much later than in a small cluster the silence of either end is noticed."""
        return _silence_ms(self.keepalive) - _silence_ms(SESSION_KEEPALIVE)

    def message(self) -> agent.Pace | None:
        """The pace as an agent is told it."""
        if not self.is_large:
            return None
        return agent.Pace(
            ping_interval_ms=self.keepalive.interval_ms, ping_timeout_ms=self.keepalive.timeout_ms
        )


LEASE_EXTENSION_MS_MAX: Final = 90_000
SMALL: Final = Pace(5000, SESSION_KEEPALIVE, is_large=False)
# Each pace of a large cluster, after the multiple of LARGE_NODES above which it holds.
_STEPS: Final = (
    (25, Pace(20_000, LARGE_CLUSTER_KEEPALIVE, lease_extension_ms=LEASE_EXTENSION_MS_MAX)),
    (10, Pace(15_000, Keepalive(3000, 4000, without_calls=True), lease_extension_ms=30_000)),
    (3, Pace(10_000, Keepalive(2000, 3000, without_calls=True))),
    # Even this one has some slack, which gives agents the patience to wait behind each other's handshakes.
    (1, Pace(5000, Keepalive(1000, 2500, without_calls=True))),
)


def pace_of(nodes: int, before: Pace = SMALL, large_nodes: int = LARGE_NODES) -> Pace:
    """The pace of a cluster that had the pace `before`."""
    for multiple, pace in _STEPS:
        if nodes * 100 > multiple * large_nodes * (_KEPT_PERCENT if pace is before else 100):
            return pace
    return SMALL


def keepalive_of(pace: agent.Pace) -> Keepalive | None:
    """The keep-alive that a message asks for, or None if it is unset."""
    if pace.ping_interval_ms <= 0 or pace.ping_timeout_ms <= 0:
        return None
    return Keepalive(pace.ping_interval_ms, pace.ping_timeout_ms, without_calls=True)


def _silence_ms(keepalive: Keepalive) -> int:
    return keepalive.interval_ms + keepalive.timeout_ms
