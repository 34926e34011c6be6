"""The inputs of the Insight service that come from other parts of the leader."""

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestra.control.agents.hub import AgentHub
from orchestra.control.controllers.framework.selector_index import PodSelectorIndex
from orchestra.control.home.tracker import Home
from orchestra.objects.findings.finding import Finding
from orchestra.objects.findings.missing_data import GoodBackups
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb.ledger_v1_pb2 import Report

if TYPE_CHECKING:
    from orchestra.features.ingress.control.context import Edge


@dataclass(frozen=True, slots=True)
class MastersInfo:
    """The leader's information about all masters."""

    own_name: str
    # Returns the members of the masters' Raft group. By default it returns an empty tuple, because masters
    # that use an external etcd form no such group.
    members: Callable[[], Sequence[api.ClusterMember]] = tuple
    # Returns why some masters on an external etcd are too old.
    refusals: Callable[[], Collection[str]] = tuple
    # None if the masters cannot take backups.
    backups: Callable[[], Awaitable[Report]] | None = None
    actor_trees: Callable[[], Awaitable[Sequence[api.ActorsResponse]]] | None = None
    # Returns a finding for each fault that an administrator has injected, while it lasts.
    faults: Callable[[], Awaitable[Sequence[Finding]]] | None = None
    # Contacts the provider with which browsers sign in. Returns what is wrong with it, or "".
    sign_in_problem: Callable[[], Awaitable[str]] | None = None


@dataclass(frozen=True, slots=True)
class InsightSources:
    hub: AgentHub
    selections: PodSelectorIndex
    # Returns None until the edge starts: when the cluster first has an Ingress or the Gateway CRDs.
    edge: "Callable[[], Edge | None]"
    home: Home | None = None
    good_backups: GoodBackups | None = None
    # Returns the nodes of the VPN's gateway and its relay.
    vpn_gateways: Callable[[], list[str]] = list
