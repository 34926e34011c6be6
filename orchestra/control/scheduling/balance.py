"""Finds pods that the scheduler would place better if they were created again.

A move either spreads its workload more evenly, or leaves that spread as it is and lowers the load of the
fuller of its two nodes. Neither can go on indefinitely, so pods never move in circles.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from orchestra.control.scheduling.cycle import Cycle
from orchestra.control.scheduling.view import SCHEDULER_NAME, ClusterView, NodeView, PodShape, shape_of
from orchestra.objects.kinds import REPLICA_SET, REPLICATION_CONTROLLER, ApiObject, name_of
from orchestra.objects.nodes.reboots import UNDER_WAY, reboot_of
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.policies.budgets import selected
from orchestra.objects.traffic.selecting import PolicySelections
from orchestra.objects.volumes import claim_names
from orchestra.objects.workloads.replacements import Workload
from orchestra.pb import core, networking, policy

OWNER_KINDS: Final = (REPLICA_SET, REPLICATION_CONTROLLER)
# A pod on which this annotation is "false" stays where it is.
ANNOTATION: Final = "orchestra.dev/rebalance"
# A move that only balances load must lower the load to this share. A smaller gain is not worth a restart.
_LOAD_SHARE: Final = 0.9


@dataclass(frozen=True, slots=True)
class Move:
    """The planned eviction of one pod, whose replacement is expected on a better node."""

    pod: core.Pod
    owner: ApiObject
    # The nodes among which the scheduler will choose. Each is better than the pod's present node.
    targets: Sequence[str]
    # How many pods of the workload are on the targets before the move.
    there: int
    reason: str

    def has_helped(self, workload: Workload) -> bool:
        """Whether the replacement is where the plan expected it."""
        targets = set(self.targets)
        return sum(pod.spec.nodeName in targets for pod in workload.ready) > self.there


def rebooting(nodes: Iterable[core.Node]) -> str:
    """Returns the node that is being rebooted, or "". Rebalancing pauses then: a reboot moves pods too."""
    return next((name_of(n) for n in nodes if (reboot := reboot_of(n)) and reboot.stage in UNDER_WAY), "")


def moves(
    nodes: Iterable[core.Node],
    pods: Iterable[core.Pod],
    owners: Iterable[ApiObject],
    budgets: Iterable[policy.PodDisruptionBudget],
    is_steady: Callable[[str], bool] = lambda node: True,
    policies: Iterable[networking.NetworkPolicy] = (),
) -> Iterator[Move | None]:
    """Yields the moves that would improve the placement. Each assumes that the earlier ones were made.

    It yields None between short pieces of work, so that the caller can pause. `is_steady` tells whether a
    node has been ready for long enough to get pods.
    """
    view, selections = ClusterView(), PolicySelections(policies)
    owned: dict[str, list[core.Pod]] = {}
    for node in nodes:
        view.set_node(node)
        yield None
    for pod in pods:
        if pod.status.phase not in FINISHED:
            shape = shape_of(pod, selections.first_of(pod))
            view.place(pod.metadata.uid, pod.spec.nodeName, shape)
            owned.setdefault(shape.owner, []).append(pod)
        yield None
    spent: dict[str, list[policy.PodDisruptionBudget]] = {}
    for budget in budgets:
        if budget.status.disruptionsAllowed < 1:
            spent.setdefault(budget.metadata.namespace, []).append(budget)
    candidates = []
    for owner in sorted(owners, key=name_of):
        workload = Workload(owner, owned.get(owner.metadata.uid, ()))
        candidates.append((owner, _movable(workload, spent.get(owner.metadata.namespace, ()))))
        yield None
    yield from _sweep(view, candidates, is_steady)


def _movable(workload: Workload, spent: Iterable[policy.PodDisruptionBudget]) -> list[core.Pod]:
    spec = workload.owner.spec.template.spec
    if spec.nodeName or spec.schedulingGates or spec.schedulerName not in ("", SCHEDULER_NAME):
        return []
    if not workload.can_spare_one:
        return []
    kept = {pod.metadata.uid for budget in spent for pod in selected(budget, workload.pods)}
    return [pod for pod in workload.pods if pod.metadata.uid not in kept and not _stays(pod)]


def _stays(pod: core.Pod) -> bool:
    sources = (volume.volumeSource for volume in pod.spec.volumes)
    has_data = any(each.HasField("emptyDir") or each.HasField("hostPath") for each in sources)
    return has_data or bool(claim_names(pod)) or pod.metadata.annotations.get(ANNOTATION) == "false"


def _sweep(
    view: ClusterView,
    candidates: Sequence[tuple[ApiObject, list[core.Pod]]],
    is_steady: Callable[[str], bool],
) -> Iterator[Move | None]:
    has_moved = True
    while has_moved:
        has_moved = False
        for owner, pods in candidates:
            move = _best_move(view, owner, pods) if pods else None
            if move is None or not all(map(is_steady, move.targets)):
                yield None
                continue
            yield move
            view.place(move.pod.metadata.uid, move.targets[0], _shape(view, move.pod))
            pods.remove(move.pod)
            has_moved = True


def _shape(view: ClusterView, pod: core.Pod) -> PodShape:
    shape = view.placed_shape(pod.metadata.uid)
    return shape_of(pod) if shape is None else shape


def _load(node: NodeView) -> float:
    cpu = node.scored_cpu_millis / (node.allocatable.get("cpu") or 1)
    return (cpu + node.scored_memory_bytes / (node.allocatable.get("memory") or 1)) / 2


def _changed(node: NodeView, shape: PodShape, sign: int) -> NodeView:
    trial = node.copy()
    trial.count_pod(shape, sign)
    return trial


def _best_move(view: ClusterView, owner: ApiObject, pods: Sequence[core.Pod]) -> Move | None:
    # A replacement is most like the youngest pod. A pod of another shape, as after a resize, stays.
    by_age = sorted(pods, key=lambda pod: (pod.metadata.creationTimestamp.seconds, pod.metadata.name))
    cycle, shape, uid = Cycle(view), _shape(view, by_age[-1]), owner.metadata.uid
    scores = {
        node: cycle.score(shape, node) for node in view.nodes.values() if not cycle.refusal(shape, node)
    }
    if not scores:
        return None
    best = max(scores.values())
    targets = [node for node, score in scores.items() if score == best]
    after = max((node.owners[uid] + 1, _load(_changed(node, shape, 1))) for node in targets)
    sources = {view.nodes[p.spec.nodeName]: p for p in by_age if view.placed_shape(p.metadata.uid) == shape}
    for node in sorted(sources, key=lambda node: (-node.owners[uid], -_load(node), node.name)):
        if after >= (node.owners[uid], _load(node) * _LOAD_SHARE):
            break
        # Pods of a cordoned node stay. And the pod may be gone before its replacement is placed.
        without = _changed(node, shape, -1)
        if cycle.refusal(shape, without) or cycle.score(shape, without) >= best:
            continue
        reason = f"{node.name} is fuller"
        if after[0] < node.owners[uid]:
            reason = f"{node.name} has {node.owners[uid]} of {owner.spec.replicas} replicas"
        names = sorted(each.name for each in targets)
        return Move(sources[node], owner, names, sum(each.owners[uid] for each in targets), reason)
    return None
