"""Validates and describes a FaultSpec."""

import re
from typing import Final

from orchestra.base.errors import BadRequest
from orchestra.pb.faults_v1_pb2 import FaultSpec, InjectRequest

# The kinds that act on packets, and take `peers`.
NETWORK_KINDS: Final = frozenset({FaultSpec.PARTITION, FaultSpec.DELAY, FaultSpec.LOSS})
DELAY_MS_MAX: Final = 10_000
DURATION_MS_MAX: Final = 3_600_000
PEERS_MAX: Final = 64


def validate(spec: FaultSpec) -> None:
    """Checks that a fault's fields suit its kind. Raises: BadRequest."""
    if spec.kind == FaultSpec.KIND_UNSPECIFIED or spec.kind not in FaultSpec.Kind.values():
        raise BadRequest("the fault has no known kind")
    if not (spec.node or spec.master or spec.leader):
        raise BadRequest("a fault needs a target: a node, a master or the leader")
    if spec.peers and spec.kind not in NETWORK_KINDS:
        raise BadRequest("only a partition, a delay and packet loss have peers")
    if len(spec.peers) > PEERS_MAX:
        raise BadRequest(f"a fault has at most {PEERS_MAX} peers: name none to affect all")
    if list(spec.peers) == [spec.node or spec.master]:
        raise BadRequest(f"{spec.peers[0]} cannot be its own peer")
    if (spec.reject or spec.direction != FaultSpec.BOTH) and spec.kind != FaultSpec.PARTITION:
        raise BadRequest("only a partition can reject packets, or have one direction")
    if spec.kind == FaultSpec.DELAY and not 0 < spec.delay_ms <= DELAY_MS_MAX:
        raise BadRequest(f"a delay must be from 1 ms to {DELAY_MS_MAX // 1000} s, not {spec.delay_ms} ms")
    if spec.kind == FaultSpec.LOSS and not 0 < spec.loss <= 1:
        raise BadRequest(f"packet loss must be above 0% and at most 100%, not {spec.loss * 100:g}%")


def validate_request(request: InjectRequest) -> None:
    """Checks a request and its fault. Raises: BadRequest."""
    spec = request.spec
    validate(spec)
    if request.duration_ms <= 0:
        raise BadRequest("a fault needs a duration, after which it ends by itself")
    if request.duration_ms > DURATION_MS_MAX:
        raise BadRequest(f"a fault lasts at most an hour, not {request.duration_ms / 1000:g} s")
    if request.id and not re.fullmatch(r"[0-9a-f]{8}", request.id):
        raise BadRequest("a fault's id must be 8 hexadecimal digits in lower case")
    if request.spare_master and (not spec.node or spec.kind in (FaultSpec.KILL, FaultSpec.FREEZE)):
        raise BadRequest("only a power cut or a network fault of a node can spare the master on its machine")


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
