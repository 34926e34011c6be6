"""The inputs of the Insight service that come from other parts of the leading master.

The leading master is the control plane server that runs the controllers. Its Insight service answers the
dashboard, `orchestra why` and `orchestra doctor`. The service reads these dataclasses to build the
dashboard's overview of the cluster, to check Ingresses, Gateways and Services for faults, and to explain why
requests do not reach their pods.
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestra.control.agents.hub import AgentHub
from orchestra.control.controllers.framework.selector_index import PodSelectorIndex
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb.ledger_v1_pb2 import Report

if TYPE_CHECKING:
    from orchestra.control.edge.context import Edge


@dataclass(frozen=True, slots=True)
class MastersInfo:
    """The leading master's information about all masters."""

    # The name of the leading master itself.
    own_name: str
    # Returns the members of the masters' Raft group. By default it returns an empty tuple, because masters
    # that use an external etcd form no such group.
    members: Callable[[], Sequence[api.ClusterMember]] = tuple
    # None if no backups are scheduled.
    backups: Callable[[], Awaitable[Report]] | None = None
    actor_trees: Callable[[], Awaitable[Sequence[api.ActorsResponse]]] | None = None


@dataclass(frozen=True, slots=True)
class InsightSources:
    """The parts of the control plane that the Insight service reads."""

    # The server to which the node agents (like kubelets) connect. It also has this master's informers.
    hub: AgentHub
    # An index of the pods that each label selector matches.
    selections: PodSelectorIndex
    # Returns the state of the Ingress and Gateway controllers, which includes their HTTP routing rules. It
    # returns None until those controllers start: when the cluster first has an Ingress or the Gateway CRDs.
    edge: "Callable[[], Edge | None]"
