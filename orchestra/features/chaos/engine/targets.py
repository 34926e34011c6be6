"""Parses the target of a fault, and resolves it to nodes or masters."""

import hashlib
from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from orchestra.base.addresses import is_loopback
from orchestra.base.errors import UsageError
from orchestra.features.chaos.engine.health import ClusterState
from orchestra.pb.faults_v1_pb2 import FaultSpec

# The kinds of faults, by their names in commands and scenario files.
KINDS: Final = {
    "kill": FaultSpec.KILL,
    "freeze": FaultSpec.FREEZE,
    "power-off": FaultSpec.POWER_OFF,
    "partition": FaultSpec.PARTITION,
    "delay": FaultSpec.DELAY,
    "loss": FaultSpec.LOSS,
}
DIRECTIONS: Final = {"in": FaultSpec.IN, "out": FaultSpec.OUT}

NODE: Final = "node"
MASTER: Final = "master"
LEADER: Final = "leader"
RANDOM_NODE: Final = "random-node"
RANDOM_MASTER: Final = "random-master"
_WORKLOAD_KINDS: Final = ("deployment", "statefulset", "daemonset", "replicaset", "job", "pod")
_NAME_LENGTH_MAX: Final = 253
_ALIASES: Final = {"deploy": "deployment", "sts": "statefulset", "ds": "daemonset", "rs": "replicaset"}


class Target(NamedTuple):
    """A target as a user writes it.

    kind: "" for the bare name of a node or a master. A workload's kind means a node that runs it.
    """

    kind: str
    name: str = ""

    def __str__(self) -> str:
        return "/".join(filter(None, self))

    @property
    def is_workload(self) -> bool:
        return self.kind in _WORKLOAD_KINDS

    @property
    def is_random(self) -> bool:
        return self.is_workload or self.kind in (RANDOM_NODE, RANDOM_MASTER)


def parse_target(text: str) -> Target:
    """Parses a target, without looking for it in a cluster. Raises: UsageError."""
    if text in (LEADER, RANDOM_NODE, RANDOM_MASTER):
        return Target(text)
    kind, _, name = text.rpartition("/")
    kind = _ALIASES.get(kind, kind.lower().removesuffix("s"))
    is_name = bool(name) and name.isprintable() and len(name) <= _NAME_LENGTH_MAX
    if kind not in ("", NODE, MASTER, *_WORKLOAD_KINDS) or not is_name:
        raise UsageError(
            f'"{text[:64]}" is not a target: write a node\'s name, node/NAME, master/NAME, leader, '
            "random-node, random-master, or a workload such as deployment/web"
        )
    return Target(kind, name)


def peer_names(words: Iterable[str]) -> list[str]:
    """Returns the names of peers, which may be written like targets. Raises: UsageError."""
    peers = [parse_target(word) for word in words]
    for peer in peers:
        if peer.kind not in ("", NODE, MASTER):
            raise UsageError(f'a peer must be the name of a node or a master, and not "{peer}"')
    return [peer.name for peer in peers]


def parse_share(text: str) -> float:
    """Parses a percentage such as "2.5%", and returns it as a number from 0 to 1. Raises: ValueError."""
    number = text.removesuffix("%").strip()
    is_decimal = number.isascii() and number.replace(".", "", 1).isdecimal()
    if not text.endswith("%") or not is_decimal or float(number) > 100:
        raise ValueError(f'"{text[:64]}" is not a percentage from 0% to 100%, such as 5%')
    return float(number) / 100


def candidates(spec: FaultSpec, target: Target, state: ClusterState, namespace: str) -> list[FaultSpec]:
    """Returns a copy of `spec` for each node or master that the target may mean.

    Raises: UsageError if it names nothing, or is ambiguous.
    """
    if target.kind == LEADER:
        aims = [FaultSpec(leader=True)]
    elif target.kind == RANDOM_MASTER:
        aims = [FaultSpec(master=name) for name in state.active_masters]
    elif target.kind == RANDOM_NODE:
        aims = [FaultSpec(node=name) for name in state.inventory.ready_nodes]
    elif target.is_workload:
        application = state.applications.get(f"{namespace}/{target}")
        if application is None:
            raise UsageError(f"{target} does not run in the namespace {namespace}")
        aims = [
            FaultSpec(node=name) for name in sorted({pod.spec.nodeName for pod in application.ready_pods})
        ]
    else:
        aims = [_named(spec.kind, target, state)]
    for aim in aims:
        aim.MergeFrom(spec)
    return [aim for aim in aims if machine_name(aim) not in spec.peers] if target.is_random else aims


def why_no_candidate(target: Target) -> str:
    """Explains an empty result of `candidates`."""
    if target.is_workload:
        return f"{target} has no ready pod on a node that could get the fault: see `orchestra why {target}`"
    return f"there is no {target.kind.removeprefix('random-')} that could get the fault"


def _named(kind: int, target: Target, state: ClusterState) -> FaultSpec:
    name = target.name
    nodes = sorted(node.metadata.name for node in state.inventory.nodes)
    masters = sorted(master.name for master in state.masters)
    is_node = target.kind != MASTER and name in nodes
    # With an external store, only the leader can tell whether a master exists.
    is_master = target.kind != NODE and (name in masters or (target.kind == MASTER and not masters))
    # The other kinds of faults affect the whole machine.
    if is_node and is_master and kind in (FaultSpec.KILL, FaultSpec.FREEZE):
        raise UsageError(f"{name} is both a node and a master: write node/{name} or master/{name}")
    if is_node:
        return FaultSpec(node=name)
    if is_master:
        return FaultSpec(master=name)
    known = f"the nodes are {_some(nodes)}; the masters are {_some(masters)}"
    raise UsageError(f'there is no {target.kind or "node or master"} "{name}": {known}')


def _some(known: list[str]) -> str:
    return (", ".join(known[:8]) or "unknown") + (", ..." if len(known) > 8 else "")


def machine_name(spec: FaultSpec) -> str:
    return spec.node or spec.master


def in_seeded_order(specs: Collection[FaultSpec], seed: int, choice: int) -> list[FaultSpec]:
    """Shuffles the candidates for a run's choice with this number.

    Each is ranked by a hash, so one that is missing in another run does not change the order of the others.
    """
    return sorted(
        specs, key=lambda spec: hashlib.sha256(f"{seed}/{choice}/{machine_name(spec)}".encode()).digest()
    )


def affected_nodes(spec: FaultSpec, state: ClusterState) -> set[str]:
    """Returns the nodes from which nothing can be measured during a fault."""
    if spec.node:
        return {spec.node}
    if spec.kind in (FaultSpec.KILL, FaultSpec.FREEZE):
        return set()
    hosts = {
        master.api_address.rpartition(":")[0].strip("[]")
        for master in state.masters
        if master.name == spec.master and not is_loopback(master.api_address)
    }
    return {
        node.metadata.name
        for node in state.inventory.nodes
        if node.metadata.name == spec.master or any(each.address in hosts for each in node.status.addresses)
    }
