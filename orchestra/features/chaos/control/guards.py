"""Predicts whether a fault, together with the active ones, breaks the masters' quorum or endangers data.

It errs towards refusing: a one-way partition counts as a full one, and every fault lasts until its deadline.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from orchestra.base.errors import PreconditionFailed
from orchestra.features.chaos.control.model import Cluster, master_party, node_party
from orchestra.features.chaos.model.specs import describe
from orchestra.objects import volumes
from orchestra.objects.problems.problem import abbreviate_names
from orchestra.objects.volumes.copies import COPY_SECONDS, FAILOVER_SECONDS, REPLICATED_PARAMETERS, seconds_of
from orchestra.objects.volumes.drbd_readiness import claim_text, mirrored_volumes, volumes_at_risk
from orchestra.objects.volumes.failover_readiness import AGEING, REPLICA_STATE
from orchestra.pb.faults_v1_holders_pb2 import Effect
from orchestra.pb.faults_v1_pb2 import FaultSpec, InjectRequest

# The delay and the packet loss with a severity of 1. A follower starts an election after 500 ms of silence.
HEAVY_DELAY_MS: Final = 200
HEAVY_LOSS: Final = 0.1
# A session breaks only after 3 s of silence, so a node's link bears more than one between masters.
_NODE_SEVERITY: Final = 3.0
# The severity of a partition.
CUT: Final = 1000.0
# The time that an agent may need to start and to connect after a fault.
RETURN_SECONDS: Final = 20


def severity_of(spec: FaultSpec) -> float:
    if spec.kind == FaultSpec.DELAY:
        return spec.delay_ms / HEAVY_DELAY_MS
    return spec.loss / HEAVY_LOSS if spec.kind == FaultSpec.LOSS else CUT


def is_cut_off(party: str, effects: Sequence[Effect]) -> bool:
    """Whether a party is stopped, or partitioned from everybody."""
    return any(
        party in each.stopped or (party in each.side and not each.peers and each.severity >= CUT)
        for each in effects
    )


def _severity_between(one: str, other: str, effects: Sequence[Effect]) -> float:
    """An `other` of "" is a client."""

    def is_between(effect: Effect, near: str, far: str) -> bool:
        return near in effect.side and far not in effect.side and (not effect.peers or far in effect.peers)

    return sum(
        each.severity for each in effects if is_between(each, one, other) or is_between(each, other, one)
    )


class Outlook:
    """The cluster under some faults."""

    def __init__(self, cluster: Cluster, effects: Sequence[Effect]) -> None:
        self._effects = effects
        self._stopped = {party for each in effects for party in each.stopped}
        voters = [each for each in cluster.masters.values() if each.is_voter]
        self.voters = [master_party(each.name) for each in voters]
        self.running = [
            party
            for party, master in zip(self.voters, voters, strict=True)
            if master.is_up and party not in self._stopped
        ]
        self.majority = 1 if cluster.has_external_store else len(voters) // 2 + 1
        # The masters that reach a majority, and so could lead.
        self._leaders = [
            one
            for one in self.running
            if sum(self._severity(one, other) < 1 for other in self.running) >= self.majority
        ]

    def _severity(self, one: str, other: str) -> float:
        return _severity_between(one, other, self._effects)

    @property
    def has_quorum(self) -> bool:
        """Whether a master can lead, and clients can reach it."""
        return any(self._severity(each, "") < 1 for each in self._leaders)

    def is_lost(self, node: str) -> bool:
        """Whether a node's agent has no session. Any master that could lead can relay one."""
        party = node_party(node)
        if party in self._stopped:
            return True
        return all(self._severity(party, each) >= _NODE_SEVERITY for each in self._leaders or [""])

    def keeps_away(self, effect: Effect, node: str) -> bool:
        """Whether one of the faults is by itself a reason why a lost node is lost."""
        party = node_party(node)
        return party in effect.stopped or any(
            _severity_between(party, each, [effect]) >= _NODE_SEVERITY for each in self._leaders or [""]
        )


@dataclass(frozen=True)
class Verdict:
    breaks_quorum: bool
    # The dangers that the request has allowed.
    warnings: list[str]


def check(request: InjectRequest, effect: Effect, active: Sequence[Effect], cluster: Cluster) -> Verdict:
    """Raises PreconditionFailed for a danger that the request does not allow."""
    before = Outlook(cluster, active)
    after = Outlook(cluster, [*active, effect])
    fault = f"a {describe(request.spec)}"
    warnings = []
    refusals = []
    # While another fault has the quorum already, only one that touches a master makes that worse.
    parties = (*effect.stopped, *effect.side, *effect.peers)
    breaks_quorum = not after.has_quorum and (before.has_quorum or any(it in after.voters for it in parties))
    if breaks_quorum:
        danger = _quorum_danger(before)
        warnings.append(f"it {danger}")
        if not after.running:
            warnings.append("no master can take an undo, so it lasts until its deadline")
        if not request.allow_quorum_loss:
            refusals.append(f"{fault} {danger}. To go ahead, pass --allow-quorum-loss")
    if dangers := list(_data_dangers(request.duration_ms / 1000, effect, cluster, before, after)):
        danger = f"may lose writes: {dangers[0]}"
        if len(dangers) > 1:
            danger += f" ({len(dangers)} claims are at risk)"
        warnings.append(f"it {danger}")
        if not request.allow_data_loss:
            refusals.append(
                f"{'It also' if refusals else fault} {danger}. To go ahead, pass --allow-data-loss"
            )
    if refusals:
        raise PreconditionFailed(". ".join(refusals))
    return Verdict(breaks_quorum, warnings)


def _quorum_danger(before: Outlook) -> str:
    consequence = "pods keep running, but the API does not answer and nothing is repaired until it ends"
    if len(before.voters) == 1:
        return f"takes away the only master: {consequence}"
    away = [each for each in before.voters if each not in before.running]
    names = abbreviate_names([each.removeprefix("master/") for each in away])
    already = f" ({names} {'is' if len(away) == 1 else 'are'} away already)" if away else ""
    return f"leaves the {len(before.voters)} masters without a majority{already}: {consequence}"


def _data_dangers(
    seconds: float, effect: Effect, cluster: Cluster, before: Outlook, after: Outlook
) -> Iterator[str]:
    def is_newly_lost(node: str) -> bool:
        return after.is_lost(node) and not before.is_lost(node)

    parameters = {each.metadata.name: each.parameters for each in cluster.classes}
    for volume in cluster.volumes:
        of_class = parameters.get(volumes.storage_class_name_of(volume))
        if of_class is None or COPY_SECONDS not in of_class or volumes.is_mirrored(volume):
            continue
        # In the other states, the replica is complete or the volume waits for its node.
        if volume.metadata.annotations.get(REPLICA_STATE, AGEING) != AGEING:
            continue
        node = volumes.node_of(volume)
        failover = seconds_of(of_class.get(FAILOVER_SECONDS, "")) or int(
            REPLICATED_PARAMETERS[FAILOVER_SECONDS]
        )
        safe_seconds = failover - RETURN_SECONDS
        if not volume.spec.claimRef.name:
            continue
        if seconds > safe_seconds and is_newly_lost(node):
            advice = f". A fault of up to {safe_seconds} s is safe" if safe_seconds > 0 else ""
        elif before.is_lost(node) and after.keeps_away(effect, node):
            advice = ". Another fault has taken that node away already, and this one would prolong that"
        else:
            continue
        yield (
            f"{claim_text(volume)} fails over {failover} s after the loss of node {node}, to a replica "
            f"that lacks what was written since its last copy{advice}"
        )
    mirrored = mirrored_volumes(cluster.volumes)
    remaining = [node for name, node in cluster.nodes.items() if mirrored and not after.is_lost(name)]
    for volume in mirrored:
        for node in filter(is_newly_lost, volumes.holders(volume)):
            for problem in volumes_at_risk([volume], node, remaining):
                yield (
                    f"{problem}. Without node {node} it is unavailable, or goes on from an outdated copy. "
                    "`orchestra volume ls` shows when it is redundant again"
                )
                break
