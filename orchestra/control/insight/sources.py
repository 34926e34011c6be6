"""The inputs of the Insight service that come from other parts of the leading master.

The leading master is the one that runs the controllers. Its Insight service answers the dashboard,
`orchestra why` and `orchestra doctor`. The master fills these records when it assembles its control plane.
They are read to build the dashboard's overview of the cluster, to check Ingresses, Gateways and Services for
faults, and to explain why requests do not reach their pods.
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
class MastersInfo:
    """The leading master's information about all masters."""

    own_name: str
    # Returns the members of the Raft group, or none if the masters keep their data in an external etcd.
    members: Callable[[], Sequence[api.ClusterMember]] = tuple
    # Returns the Unix time of the last scheduled backup, or 0 before the first. The field is None if no
    # backups are scheduled.
    last_backup: Callable[[], Awaitable[int]] | None = None


@dataclass(frozen=True, slots=True)
class InsightSources:
    """The parts of the control plane that the Insight service reads."""

    # Holds the connections of the nodes' agents to this master, and this master's informers.
    hub: AgentHub
    # An index of the pods that each label selector matches.
    selections: PodSelectorIndex
    # Returns the route table that the Ingress and Gateway controllers share. It returns None until they have
    # started, which they do when the cluster first has an Ingress or the Gateway API's CRDs.
    edge: "Callable[[], Edge | None]"
