"""Finds pods that the scheduler would place better if they were recreated, like Kubernetes' descheduler.

A "move" is the eviction of one pod whose replacement is expected on a better node. A move is planned for one
of these reasons:

1. The pod violates a required spread or anti-affinity rule where it is.
2. The pod is spread better. Each of its spread and anti-affinity rules counts the matching pods in a node's
   topology domain. On the new node, at least one of these counts is lower, and none is higher.
3. The counts of reason 2 stay equal, and the new node has fewer "siblings" (pods of the same controller).
4. The number of siblings is equal too, and the new node is clearly less loaded.

Every move has to be a strict improvement of one of these kinds, so that pods do not move back and forth.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.control.home.nodes import away_nodes
from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import PodShape, is_for_this_scheduler, shape_of
from orchestra.control.scheduling.model.topology_counts import EACH_ZONE, DomainCounter, PodQuery
from orchestra.control.scheduling.plugins.spreading import (
    SKEWED,
    sibling_counter,
    spread_counters,
    spreads_by_zone,
)
from orchestra.objects.kinds import REPLICA_SET, REPLICATION_CONTROLLER, Kind, name_of
from orchestra.objects.nodes.reboots import UNDER_WAY, reboot_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.resources import has_claims
from orchestra.objects.policies.budgets import selected_pods
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.objects.volumes import claim_names
from orchestra.objects.workloads.replacements import Workload
from orchestra.pb import core, networking, policy

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ReplicaSetLike, ScalableObject

OWNER_KINDS: "Final[tuple[Kind[ReplicaSetLike], ...]]" = (REPLICA_SET, REPLICATION_CONTROLLER)
# A pod on which this annotation is "false" stays where it is.
ANNOTATION: Final = "orchestra.dev/rebalance"
# A move that only balances load needs a target whose load is below this fraction of the source's. A smaller
# gain is not worth a restart.
_TARGET_LOAD_RATIO_MAX: Final = 0.9
# For each workload, moves are tried only from this many nodes, those where its pods are the most crowded.
_SOURCES_TRIED: Final = 8


@dataclass(frozen=True, slots=True)
class Move:
    """The planned eviction of one pod, whose replacement is expected on a better node."""

    pod: core.Pod
    owner: "ScalableObject"
    # The nodes among which the scheduler will choose. Each is better than the pod's present node.
    targets: Sequence[str]
    # How many pods of the workload are on the targets before the move.
    pods_on_targets: int
    # Why the pod is moved, for the event and the command's output.
    reason: str

    def has_helped(self, workload: Workload) -> bool:
        """Whether the targets now have more of the workload's ready pods than before the move."""
        targets = set(self.targets)
        return sum(pod.spec.nodeName in targets for pod in workload.ready) > self.pods_on_targets


def rebooting_node(nodes: Iterable[core.Node]) -> str:
    """Returns the name of a node that Orchestra is rebooting, or "".

    Rebalancing pauses from the node's drain until the evicted workloads are ready again, because the reboot
    moves pods too.
    """
    for node in nodes:
        reboot = reboot_of(node)
        if reboot and reboot.stage in UNDER_WAY:
            return name_of(node)
    return ""


def plan_moves(
    nodes: Collection[core.Node],
    pods: Iterable[core.Pod],
    owners: "Iterable[ScalableObject]",
    budgets: Iterable[policy.PodDisruptionBudget],
    is_steady: Callable[[str], bool] = lambda node: True,
    policies: Iterable[networking.NetworkPolicy] = (),
    namespaces: Iterable[core.Namespace] = (),
) -> Iterator[Move | None]:
    """Yields the moves that would improve the placement. Each assumes that the earlier ones were made.

    It yields None between short pieces of work, where the caller can let other tasks run. `is_steady` takes a
    node's name, and returns whether the node has been ready for long enough to be a target.
    """
    view = ClusterView()
    selections = PolicySelections(policies)
    # Pods by their controller's uid (`shape.owner`). Serialized, a pod takes a fifth of the memory.
    owned: dict[str, list[bytes]] = {}
    for namespace in namespaces:
        view.set_namespace(namespace.metadata.name, dict(namespace.metadata.labels))
    # The scheduler gives most pods no away node while they fit at home.
    away = away_nodes(nodes)
    for node in nodes:
        if node.metadata.name not in away:
            view.set_node(node)
        yield None
    for pod in pods:
        if pod.status.phase not in FINISHED:
            shape = shape_of(pod, selections.first_of(pod))
            view.place(pod.metadata.uid, pod.spec.nodeName, shape)
            owned.setdefault(shape.owner, []).append(pod.SerializeToString())
        yield None
    exhausted_budgets: dict[str, list[policy.PodDisruptionBudget]] = {}
    for budget in budgets:
        if budget.status.disruptionsAllowed < 1:
            exhausted_budgets.setdefault(budget.metadata.namespace, []).append(budget)
    candidates = []
    for owner in sorted(owners, key=name_of):
        workload = Workload(owner, list(map(core.Pod.FromString, owned.pop(owner.metadata.uid, ()))))
        movable = _movable_pods(workload, exhausted_budgets.get(owner.metadata.namespace, ()))
        candidates.append(
            (owner, [pod.SerializeToString() for pod in movable if pod.spec.nodeName not in away])
        )
        yield None
    yield from _moves_until_stable(view, candidates, is_steady)


def _movable_pods(
    workload: Workload, exhausted_budgets: Iterable[policy.PodDisruptionBudget]
) -> list[core.Pod]:
    spec = workload.owner.spec.template.spec
    if spec.nodeName or not is_for_this_scheduler(spec):
        return []
    if not workload.can_spare_one:
        return []
    protected = {
        pod.metadata.uid for budget in exhausted_budgets for pod in selected_pods(budget, workload.pods)
    }
    return [pod for pod in workload.pods if pod.metadata.uid not in protected and not _must_stay(pod)]


def _must_stay(pod: core.Pod) -> bool:
    """Whether a pod has local data, persistent volumes or ResourceClaims, or has opted out."""
    if has_claims(pod):
        # The plan does not know which other nodes have free devices.
        return True
    sources = (volume.volumeSource for volume in pod.spec.volumes)
    has_data = any(each.HasField("emptyDir") or each.HasField("hostPath") for each in sources)
    return has_data or bool(claim_names(pod)) or pod.metadata.annotations.get(ANNOTATION) == "false"


def _moves_until_stable(
    view: ClusterView,
    candidates: "Sequence[tuple[ScalableObject, list[bytes]]]",
    is_steady: Callable[[str], bool],
) -> Iterator[Move | None]:
    """Yields one move for each workload in turn, until no workload has any. A pod moves at most once."""
    cycle = SchedulingCycle(view)
    has_moved = True
    while has_moved:
        has_moved = False
        for owner, encoded in candidates:
            pods = list(map(core.Pod.FromString, encoded))
            move = _best_move(cycle, owner, pods) if pods else None
            if move is None or not all(map(is_steady, move.targets)):
                yield None
                continue
            yield move
            view.place(move.pod.metadata.uid, move.targets[0], _placed_shape(view, move.pod))
            del encoded[pods.index(move.pod)]
            has_moved = True


def _placed_shape(view: ClusterView, pod: core.Pod) -> PodShape:
    shape = view.placed_shape(pod.metadata.uid)
    return shape_of(pod) if shape is None else shape


class _Crowding(NamedTuple):
    """How crowded a node is for a new pod. `load` includes the new pod, and the other fields do not."""

    # For each of the pod's spread and anti-affinity rules, the other matching pods in the node's domain.
    rule_counts: tuple[int, ...]
    # The other pods of the same controller on the node.
    siblings: int
    # The mean of the requested fractions of the node's cpu and memory.
    load: float


def _rule_counters(view: ClusterView, shape: PodShape) -> list[DomainCounter]:
    """Returns the counters of the pod's spread and anti-affinity rules, including the default zone spread."""
    found = [
        counter
        for is_required in (True, False)
        for _, _, counter in spread_counters(view, shape, is_required=is_required)
    ]
    # Anti-affinity terms have a negative `weight`.
    found += [
        view.topology.counter(PodQuery((term.scope,)), term.key)
        for term in shape.rules.terms
        if term.weight < 0
    ]
    # By default, the scheduler spreads siblings over the zones, unless the pod's own rules replace that.
    return [*found, sibling_counter(view, shape, EACH_ZONE)] if spreads_by_zone(view, shape) else found


def _crowding_on(view: ClusterView, shape: PodShape, nodes: Iterable[NodeView]) -> list[_Crowding]:
    """Returns how crowded each node would be for one more pod of this shape."""
    counters = _rule_counters(view, shape)
    siblings = sibling_counter(view, shape)
    found = []
    for node in nodes:
        cpu = (node.scored_cpu_millis + shape.scored_cpu_millis) / (node.allocatable.get("cpu") or 1)
        memory = (node.scored_memory_bytes + shape.scored_memory_bytes) / (
            node.allocatable.get("memory") or 1
        )
        rule_counts = tuple(each.count_at(node) for each in counters)
        found.append(_Crowding(rule_counts, siblings.count_at(node), (cpu + memory) / 2))
    return found


def _is_better(new: _Crowding, old: _Crowding) -> bool:
    if new.rule_counts != old.rule_counts:
        return all(left <= right for left, right in zip(new.rule_counts, old.rule_counts, strict=True))
    return (new.siblings, new.load) < (old.siblings, old.load * _TARGET_LOAD_RATIO_MAX)


def _best_move(cycle: SchedulingCycle, owner: "ScalableObject", pods: Sequence[core.Pod]) -> Move | None:
    # The replacement does not exist yet, so it is assumed to have the shape of the youngest pod. Pods with
    # another shape, for example after an in-place resize, are not moved.
    by_age = sorted(pods, key=lambda pod: (pod.metadata.creationTimestamp.seconds, pod.metadata.name))
    view = cycle.view
    shape = _placed_shape(cycle.view, by_age[-1])
    sources = {view.nodes[p.spec.nodeName]: p for p in by_age if view.placed_shape(p.metadata.uid) == shape}
    # The most crowded nodes are tried first. Counting the pod to be moved is harmless, as this only sorts.
    sort_keys = {
        node: (sum(each.rule_counts), each.siblings, each.load)
        for node, each in zip(sources, _crowding_on(view, shape, sources), strict=True)
    }
    ranked = sorted(sorted(sources, key=lambda node: node.name), key=sort_keys.__getitem__, reverse=True)
    for node in ranked[:_SOURCES_TRIED]:
        if move := _move_from(cycle, owner, sources[node], shape):
            return move
    return None


def _move_from(
    cycle: SchedulingCycle, owner: "ScalableObject", pod: core.Pod, shape: PodShape
) -> Move | None:
    """Returns the move of a pod, if every node that its replacement might get is better than its own."""
    view = cycle.view
    uid = pod.metadata.uid
    source = cycle.view.nodes[pod.spec.nodeName]
    # The replacement may be scheduled while the pod is terminating, or after it is gone. Both cases are tried
    # in the view.
    view.place(uid, source.name, replace(shape, is_terminating=True))
    while_terminating = cycle.best_nodes(shape)
    view.release(uid)
    once_gone = cycle.best_nodes(shape)
    rejections = cycle.rejection_reasons(shape, source)
    # Find the required anti-affinity and maxSkew rules that the pod violates on its node. Their exclusions
    # are resolvable, unlike those for pod affinity or a missing topology label.
    violated = [
        exclusion.reason
        for exclusion in cycle.exclusions(shape)
        if exclusion.nodes & source.bit and exclusion.is_resolvable
    ]
    targets = sorted({*while_terminating, *once_gone}, key=lambda node: node.name)
    old, *new = _crowding_on(view, shape, [source, *targets])
    view.place(uid, source.name, shape)
    # A pod also stays if its node rejects it for any reason besides the violated rules, such as a cordon.
    if not while_terminating or not once_gone or source in targets or set(rejections) - set(violated):
        return None
    if violated:
        rule = "spread" if SKEWED in violated else "anti-affinity"
        reason = f"on {source.name} it breaks a rule of {rule}"
    elif not all(_is_better(each, old) for each in new):
        return None
    elif all(each.siblings < old.siblings for each in new):
        reason = f"{source.name} has {old.siblings + 1} of {owner.spec.replicas} replicas"
    elif all(each.rule_counts != old.rule_counts for each in new):
        reason = f"it is spread better away from {source.name}"
    else:
        reason = f"{source.name} is fuller"
    return Move(pod, owner, [each.name for each in targets], sum(each.siblings for each in new), reason)
