"""Turns a request for a fault into the order for one daemon, and its effect on the cluster."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from orchestra.base.addresses import LOCAL_API_HOST, host_and_port
from orchestra.base.errors import BadRequest, NotFound, PreconditionFailed
from orchestra.features.chaos.control.guards import CUT, severity_of
from orchestra.features.chaos.control.model import (
    Cluster,
    Master,
    master_party,
    node_addresses,
    node_party,
    party_text,
)
from orchestra.features.chaos.model.specs import NETWORK_KINDS, describe
from orchestra.pb import core
from orchestra.pb.faults_v1_holders_pb2 import Daemon, Effect, Order, PacketScope
from orchestra.pb.faults_v1_pb2 import FaultSpec

_LOOPBACK: Final = "127.0.0.1"
_API_HOSTS: Final = (_LOOPBACK, LOCAL_API_HOST)
_ALL_LOOPBACK: Final = "127.0.0.0/8"


@dataclass(frozen=True)
class FaultPlan:
    # The party that carries out the order.
    executor: str
    # It lacks the id, the secret and the times.
    order: Order
    effect: Effect
    is_local: bool
    warnings: list[str] = field(default_factory=list)


def target_of(spec: FaultSpec, cluster: Cluster) -> str:
    """Returns the target's party. Raises: NotFound."""
    if spec.node:
        if spec.node not in cluster.nodes:
            hint = "that is a master" if spec.node in cluster.masters else "see `orchestra get nodes`"
            raise NotFound(f'node "{spec.node}" not found: {hint}', kind="nodes", name=spec.node)
        return node_party(spec.node)
    if spec.master not in cluster.masters:
        known = ", ".join(sorted(cluster.masters))
        message = f'master "{spec.master}" not found (there are: {known})'
        raise NotFound(message, kind="members", name=spec.master)
    return master_party(spec.master)


def plan_fault(
    spec: FaultSpec, cluster: Cluster, daemons: Mapping[str, Daemon], *, spare_master: bool = False
) -> FaultPlan:
    """`daemons` has the target, and those on its machine that answer, by party. Raises: ApiError."""
    target = target_of(spec, cluster)
    is_local = daemons[target].is_local
    if spec.kind in NETWORK_KINDS or (spec.kind == FaultSpec.POWER_OFF and not is_local):
        return _plan_packets(spec, cluster, daemons, spare_master=spare_master)
    action = Order.FREEZE if spec.kind == FaultSpec.FREEZE else Order.KILL
    if spec.kind == FaultSpec.POWER_OFF and spec.node:
        action = Order.KILL_WITH_PODS
    return FaultPlan(target, Order(action=action), Effect(stopped=[target]), is_local)


def _plan_packets(
    spec: FaultSpec, cluster: Cluster, daemons: Mapping[str, Daemon], *, spare_master: bool
) -> FaultPlan:
    target = target_of(spec, cluster)
    is_local = daemons[target].is_local
    machine = [target] if is_local else cluster.machine_of(target)
    is_power_cut = spec.kind == FaultSpec.POWER_OFF
    # Only an agent can freeze its pods.
    candidates = sorted(machine, key=lambda party: is_power_cut and not party.startswith("node/"))
    executor = next((each for each in candidates if each in daemons and daemons[each].is_root), "")
    if not executor:
        raise PreconditionFailed(_needs_root(spec, is_local=is_local))
    spared = cluster.masters_among(machine) if spare_master else []
    side = [each for each in machine if not (spare_master and each.startswith("master/"))]
    peers = _peers_of(spec, cluster, machine, is_local=is_local)
    packets = FaultSpec(kind=FaultSpec.PARTITION) if is_power_cut else spec
    if is_local:
        scopes = _local_scopes(cluster, target, peers)
    else:
        scopes = [_machine_scope(cluster, machine, peers, daemons[executor], spares_masters=bool(spared))]
    order = Order(action=Order.FREEZE if is_power_cut else Order.NONE, packets=packets, scopes=scopes)
    effect = Effect(
        stopped=[executor] if is_power_cut else [],
        side=side,
        peers=peers,
        severity=CUT if is_power_cut else severity_of(spec),
    )
    warnings = [f"{party_text(each)} runs on the same machine, and is affected too" for each in side[1:]]
    if is_power_cut:
        warnings.append("the power cut is imitated: the machine is cut off and frozen, and loses nothing")
    elif spared:
        warnings.append("connections to the masters are spared, so the node's agent stays connected too")
    return FaultPlan(executor, order, effect, is_local, warnings)


def _needs_root(spec: FaultSpec, *, is_local: bool) -> str:
    if is_local:
        remedy = "start the cluster with `sudo orchestra up`"
    elif spec.node:
        remedy = "run the node's agent as root"
    else:
        remedy = "run the master as root, or an agent as root on its machine"
    possible = "Kills, freezes and power cuts" if is_local else "Kills and freezes"
    return f"a {describe(spec)} needs root: {remedy}. {possible} work without root"


def _peers_of(spec: FaultSpec, cluster: Cluster, machine: Sequence[str], *, is_local: bool) -> list[str]:
    """Returns the named peers, and the others on their machines."""
    peers: list[str] = []
    for name in spec.peers:
        named = [node_party(name)] if name in cluster.nodes else []
        named += [master_party(name)] if name in cluster.masters else []
        if not named:
            raise NotFound(f'the peer "{name}" is neither a node nor a master', name=name)
        for party in named:
            if party == machine[0]:
                raise BadRequest(f"{name} cannot be its own peer")
            if party in machine:
                raise BadRequest(f"{party_text(party)} runs on the machine of {party_text(machine[0])}")
            peers += [party] if is_local else cluster.machine_of(party)
    return list(dict.fromkeys(peers))


def _pod_cidrs(nodes: Sequence[core.Node]) -> list[str]:
    return [cidr for node in nodes for cidr in node.spec.podCIDRs]


def _hosts(cluster: Cluster, parties: Sequence[str]) -> list[str]:
    hosts = [host for master in cluster.masters_among(parties) for host in master.hosts]
    hosts += [address for node in cluster.nodes_among(parties) for address in node_addresses(node)]
    return list(dict.fromkeys(hosts))


def _all_but(cluster: Cluster, parties: Sequence[str]) -> list[str]:
    everybody = [*map(master_party, cluster.masters), *map(node_party, cluster.nodes)]
    return [each for each in everybody if each not in parties]


def _ambiguous_addresses(cluster: Cluster, machine: Sequence[str]) -> set[str]:
    """Returns the addresses of members at other sites that may belong to a stranger at this machine's."""
    sites = {each.site for each in cluster.members_among(machine)}
    members = cluster.mesh_members
    overlapping = {each.local_address for each in members if each.uses_mesh_address}
    return overlapping - {each.local_address for each in members if not sites or each.site in sites}


def _machine_scope(
    cluster: Cluster, machine: Sequence[str], peers: Sequence[str], executor: Daemon, *, spares_masters: bool
) -> PacketScope:
    others = peers or _all_but(cluster, machine)
    # Machines behind one NAT share their public address, and all that run Docker that of its bridge.
    own_hosts = set(_hosts(cluster, machine))
    excluded = own_hosts | _ambiguous_addresses(cluster, machine)
    hosts = [each for each in _hosts(cluster, others) if each not in excluded]
    # A machine's own packets to another site have its mesh address as their source.
    hosts += [each.address for each in cluster.members_among(others) if each.address not in hosts]
    own_ports = [port for master in cluster.masters_among(machine) for port in master.ports]
    masters_ports = {port for master in cluster.masters.values() for port in master.ports}
    return PacketScope(
        peers=[*hosts, *_pod_cidrs(cluster.nodes_among(others))],
        everyone=not peers,
        own_pods=_pod_cidrs(cluster.nodes_among(machine)),
        own_ports=sorted({*own_ports, *executor.ports}),
        spared_ports=sorted(masters_ports) if spares_masters else [],
    )


def _shared_api_port(master: Master) -> int:
    """Returns the port of a local master's API if that is at 127.0.0.1 and not at its own address, or 0."""
    host, port = host_and_port(master.api_address or ":0")
    return port if host == _LOOPBACK else 0


def _local_scopes(cluster: Cluster, target: str, peers: Sequence[str]) -> list[PacketScope]:
    """Returns the scopes for a process of `orchestra up`.

    Each connects from an address of its own, but the masters' APIs may differ only in their port. A scope
    with the shared address spares the other APIs' ports. It needs to be separate from that of the own
    addresses, where the same port number may be Raft's.
    """
    own_pods = _pod_cidrs(cluster.nodes_among([target]))
    own = [*(each for each in _hosts(cluster, [target]) if each != _LOOPBACK), *own_pods]
    others = peers or _all_but(cluster, [target])
    hosts = [each for each in _hosts(cluster, others) if each != _LOOPBACK]
    hosts += _pod_cidrs(cluster.nodes_among(others))
    api_ports = {master_party(each.name): _shared_api_port(each) for each in cluster.masters.values()}

    def api_ports_except(parties: Sequence[str]) -> list[int]:
        return [port for party, port in api_ports.items() if port and party not in parties]

    scopes = []
    if own and not peers:
        scopes.append(PacketScope(own=own, peers=[*hosts, _ALL_LOOPBACK], everyone=True, own_pods=own_pods))
    elif own:
        if hosts:
            scopes.append(PacketScope(own=own, peers=hosts))
        if any(api_ports.get(each) for each in peers):
            scopes.append(PacketScope(own=own, peers=_API_HOSTS, spared_ports=api_ports_except(peers)))
    # Clients on 127.0.0.1 keep reaching the target's API, as they would on a real master's own machine.
    if api_ports.get(target) and not peers:
        scopes.append(PacketScope(own=_API_HOSTS, everyone=True, own_ports=[api_ports[target]]))
    elif api_ports.get(target):
        scopes.append(PacketScope(own=_API_HOSTS, peers=hosts, spared_ports=api_ports_except([target])))
    return scopes
