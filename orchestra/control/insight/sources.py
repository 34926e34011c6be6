"""The inputs of the Insight service that come from other parts of the leading master.

The master fills these records when it assembles its control plane. The overview, the checks of routes and
the explanations read them.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from orchestra.base.records import dataclass
from orchestra.control.agents.hub import AgentHub
from orchestra.control.controllers.framework.selector_index import PodSelectorIndex
from orchestra.pb import api_v1_pb2 as api

if TYPE_CHECKING:
    from orchestra.control.edge.context import Edge


@dataclass(frozen=True, slots=True)
class Masters:
    """What the master that leads knows of the masters."""

    own_name: str
    # Returns all masters, or none if they keep their data in etcd.
    members: Callable[[], Sequence[api.ClusterMember]] = tuple
    # Returns when the last scheduled backup was taken: 0 before the first, None if none are scheduled.
    last_backup: Callable[[], Awaitable[int | None]] | None = None


@dataclass(frozen=True, slots=True)
class Sources:
    """The parts of the control plane that the overview and the explanations read."""

    hub: AgentHub
    selections: PodSelectorIndex
    # Returns the controllers of routes, or None while the cluster has had no routes.
    edge: "Callable[[], Edge | None]"
