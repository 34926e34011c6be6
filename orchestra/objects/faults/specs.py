"""Validates and describes a FaultSpec."""

from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.pb.faults_v1_pb2 import FaultSpec

# The kinds that act on packets, and take `peers`.
NETWORK_KINDS: Final = frozenset({FaultSpec.PARTITION, FaultSpec.DELAY, FaultSpec.LOSS})
DELAY_MS_MAX: Final = 10_000


def validate(spec: FaultSpec) -> None:
    """Raises: BadRequest."""
    if spec.kind == FaultSpec.KIND_UNSPECIFIED or spec.kind not in FaultSpec.Kind.values():
        raise BadRequest("the fault has no known kind")
    if not (spec.node or spec.master or spec.leader):
        raise BadRequest("a fault needs a target: a node, a master or the leader")
    if spec.peers and spec.kind not in NETWORK_KINDS:
        raise BadRequest("only a partition, a delay and packet loss have peers")
    if list(spec.peers) == [spec.node or spec.master]:
        raise BadRequest(f"{spec.peers[0]} cannot be its own peer")
    if (spec.reject or spec.direction != FaultSpec.BOTH) and spec.kind != FaultSpec.PARTITION:
        raise BadRequest("only a partition can reject packets, or have one direction")
    if spec.kind == FaultSpec.DELAY and not 0 < spec.delay_ms <= DELAY_MS_MAX:
        raise BadRequest(f"a delay must be from 1 ms to {DELAY_MS_MAX // 1000} s, not {spec.delay_ms} ms")
    if spec.kind == FaultSpec.LOSS and not 0 < spec.loss <= 1:
        raise BadRequest(f"packet loss must be above 0% and at most 100%, not {spec.loss * 100:g}%")


def target_name(spec: FaultSpec) -> str:
    """Returns "node NAME", "master NAME" or "the leader"."""
    if spec.node:
        return f"node {spec.node}"
    return f"master {spec.master}" if spec.master else "the leader"


def describe(spec: FaultSpec) -> str:
    """Returns a noun phrase, such as "power cut of node n1"."""
    target = target_name(spec)
    peers = ", ".join(spec.peers) or "all others"
    match spec.kind:
        case FaultSpec.KILL:
            return f"kill of the agent on {target}" if spec.node else f"kill of {target}"
        case FaultSpec.FREEZE:
            return f"freeze of {target}"
        case FaultSpec.POWER_OFF:
            return f"power cut of {target}"
        case FaultSpec.DELAY:
            return f"delay of {spec.delay_ms} ms from {target} to {peers}"
        case FaultSpec.LOSS:
            return f"{spec.loss * 100:g}% packet loss from {target} to {peers}"
    partition = "rejecting partition" if spec.reject else "partition"
    if spec.direction == FaultSpec.IN:
        return f"one-way {partition} from {peers} to {target}"
    if spec.direction == FaultSpec.OUT:
        return f"one-way {partition} from {target} to {peers}"
    return f"{partition} between {target} and {peers}"
