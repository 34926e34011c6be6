"""Chooses the pods of a lower priority whose eviction makes room for a pod with the least harm.

Source: Kubernetes, "Pod Priority and Preemption".
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from orchestra.base.records import dataclass
from orchestra.base.steps import Steps, finish
from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.algorithm.resource_fit import shortages
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.node_sets import NodeSet
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.objects.policies import budgets
from orchestra.objects.times import ns_of
from orchestra.pb import core, policy

# The search ends after this many nodes where preemption helps.
CANDIDATES_MAX = 100


@dataclass(frozen=True, slots=True)
class Occupant:
    """A pod that takes room on a node, and may have to give it up."""

    pod: core.Pod
    shape: PodShape
    # Whether removing the pod does no harm, because it is ending anyway or has not been bound.
    is_harmless: bool = False
    # The disruption budgets that its eviction would count against.
    budgets: Sequence[policy.PodDisruptionBudget] = ()


@dataclass(frozen=True, slots=True)
class Preemption:
    """The pods that have to leave a node to make room."""

    node: str
    victims: Sequence[Occupant]
    # The uids of the victims whose eviction violates a disruption budget.
    budget_violations: frozenset[str]


def make_occupant(
    pod: core.Pod, shape: PodShape, selecting: Iterable[policy.PodDisruptionBudget], *, is_bound: bool
) -> Occupant:
    """Returns a pod as an occupant, with those of its budgets that its eviction counts against."""
    counting = [
        budget
        for budget in selecting
        if budgets.is_healthy(pod) or budgets.refusal(budget, budget.status, pod)
    ]
    return Occupant(pod, shape, not is_bound or pod.metadata.HasField("deletionTimestamp"), counting)


def why_preemption_cannot_help(view: ClusterView, shape: PodShape, node: NodeView) -> list[str]:
    """Says why a node would not take a pod even without its pods of a lower priority. It reads no Pod."""
    lower = [each for each in view.pods_on(node.name).values() if each.priority < shape.priority]
    if not lower:
        return ["no pod has a lower priority"]
    trial = node.copy()
    for each in lower:
        trial.count_pod(each, -1)
    return shortages(shape, trial)


def choose_preemption(
    cycle: SchedulingCycle, shape: PodShape, occupants: Callable[[str], Sequence[Occupant]], first: str = ""
) -> Preemption | None:
    """Returns the least harmful preemption, or None if none helps.

    `occupants` returns the pods of a lower priority on a node. The search begins with the node `first`. As in
    Kubernetes, all victims are on one node, even if a rule is about its whole zone.
    """
    return finish(choose_preemption_in_steps(cycle, shape, occupants, first, cycle.potential_nodes(shape)))


def choose_preemption_in_steps(
    cycle: SchedulingCycle,
    shape: PodShape,
    occupants: Callable[[str], Sequence[Occupant]],
    first: str,
    nodes: NodeSet,
) -> Steps[Preemption | None]:
    """Does the work of `choose_preemption`, one node in each step."""
    for exclusion in cycle.exclusions(shape):
        # Evictions lift a rule only on a node that has some of the pods which it counts.
        nodes &= ~exclusion.nodes | (exclusion.counter.nodes_with_pods() if exclusion.counter else 0)
    suited = sorted(cycle.nodes_of(nodes), key=lambda node: node.name != first)
    # A pod that is too large for every node must not cost a trial of all pods of the cluster.
    large = (
        n for n in suited if all(amount <= n.allocatable.get(name, 0) for name, amount in shape.requests)
    )
    candidates = []
    for node in large:
        if (found := _select_victims_on_node(cycle, shape, node, occupants(node.name))) is not None:
            candidates.append(found)
            if len(candidates) == CANDIDATES_MAX:
                break
        yield
    return min(candidates, key=_harm, default=None)


def _harm(preemption: Preemption) -> tuple[int, list[int], int, list[int]]:
    priorities = sorted((v.pod.spec.priority for v in preemption.victims if not v.is_harmless), reverse=True)
    return len(preemption.budget_violations), priorities[:1], len(priorities), priorities


def _select_victims_on_node(
    cycle: SchedulingCycle, shape: PodShape, node: NodeView, occupants: Sequence[Occupant]
) -> Preemption | None:
    """Takes all occupants off the node, then puts back those that fit, the most valuable first.

    Occupants that the pod has a required affinity to are never taken off.
    """
    view = cycle.view
    wanted = [term.scope for term in shape.rules.terms if term.is_required and term.weight > 0]
    queries = [
        exclusion.counter.query
        for exclusion in cycle.exclusions(shape)
        if exclusion.counter and exclusion.nodes & node.bit
    ]
    if not all(any(view.topology.matches(each.shape, query) for each in occupants) for query in queries):
        return None
    if wanted:
        with view.without((node, each.shape) for each in occupants):
            needs_them = any(
                exclusion.nodes & node.bit and not exclusion.is_resolvable
                for exclusion in cycle.exclusions(shape)
            )
        occupants = [
            each for each in occupants if not (needs_them and view.topology.is_in_scopes(each.shape, *wanted))
        ]
    if not occupants:
        return None
    with view.without((node, each.shape) for each in occupants):
        if not cycle.fits_beside_pods(shape, node):
            return None
    ranked = sorted(occupants, key=_importance_order)
    guarded = _budget_violations(reversed(ranked))
    victims = []
    for each in ranked:
        view.count(node, each.shape, -1)
    for each in sorted(ranked, key=lambda each: each.pod.metadata.uid not in guarded):
        view.count(node, each.shape, 1)
        if not cycle.fits_beside_pods(shape, node):
            view.count(node, each.shape, -1)
            victims.append(each)
    for each in victims:
        view.count(node, each.shape, 1)
    return Preemption(node.name, victims, _budget_violations(victims))


def _importance_order(make_occupant: Occupant) -> tuple[bool, int, int]:
    pod = make_occupant.pod
    return make_occupant.is_harmless, -pod.spec.priority, ns_of(pod.metadata.creationTimestamp)


def _budget_violations(leaving: Iterable[Occupant]) -> frozenset[str]:
    """Returns the uids of the pods whose budget would be used up already, if they left in this order."""
    spent: Counter[str] = Counter()
    beyond = set()
    for each in leaving:
        spent.update(budget.metadata.uid for budget in each.budgets)
        if any(spent[budget.metadata.uid] > budget.status.disruptionsAllowed for budget in each.budgets):
            beyond.add(each.pod.metadata.uid)
    return frozenset(beyond)
