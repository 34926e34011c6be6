"""The inputs of the Insight service that come from other parts of the leader."""

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestra.control.agents.hub import AgentHub
from orchestra.control.controllers.framework.selector_index import PodSelectorIndex
from orchestra.control.home.tracker import Home
from orchestra.objects.problems.missing_data import GoodBackups
from orchestra.objects.problems.problem import Problem
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb.ledger_v1_pb2 import Report

if TYPE_CHECKING:
    from orchestra.features.ingress.control.context import Edge


async def _nothing() -> tuple[()]:
    return ()


async def _no_backups() -> Report:
    return Report()


async def _no_text() -> str:
    return ""


@dataclass(frozen=True, slots=True)
class MastersInfo:
    """The leader's information about all masters."""

    own_name: str
    # Returns the members of the masters' Raft group. By default it returns an empty tuple, because masters
    # that use an external etcd form no such group.
    members: Callable[[], Sequence[api.ClusterMember]] = tuple
    # Returns why some masters on an external etcd are too old.
    refusals: Callable[[], Collection[str]] = tuple
    backups: Callable[[], Awaitable[Report]] = _no_backups
    actor_trees: Callable[[], Awaitable[Sequence[api.ActorsResponse]]] = _nothing
    # Returns a problem for each fault that an administrator has injected, while it lasts.
    faults: Callable[[], Awaitable[Sequence[Problem]]] = _nothing
    # Contacts the provider with which users sign in. Returns what is wrong with it, or "".
    sign_in_problem: Callable[[], Awaitable[str]] = _no_text
    # Whether all requests need credentials.
    is_secure: Callable[[], bool] = lambda: True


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
