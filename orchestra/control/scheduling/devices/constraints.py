"""Computes on which nodes a pod's ResourceClaims allow it to run, and which devices they would get there.

This is the PreFilter and Filter of kube-scheduler's DynamicResources plugin. Callers use `find_claims` and
`DevicePlanner.restrict`, and put the result into the pod's shape with `DeviceNeeds.constrain`.

An "attempt" is the search for one pod on all nodes. Its results are cached, and the pods of one template
share them, so that after an allocation only the node that has changed is searched again. An attempt may be
interrupted by DecisionPaused, and is then repeated with the work so far in `DeviceNeeds.units`. It ends after
ATTEMPT_UNITS_MAX in total, so that other pods get their turn. The nodes that it has not reached count as
unsuitable, and the next attempt continues with them.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final, NamedTuple

from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.devices.allocator import CANNOT_ALLOCATE, SearchResult, allocate
from orchestra.control.scheduling.devices.inventory import DeviceInventory
from orchestra.control.scheduling.devices.pools import ALL_NODES, Location, decode_selector
from orchestra.control.scheduling.devices.requests import (
    Choice,
    ParsedClaim,
    UnsatisfiableClaim,
    build_allocation,
    parse_claim,
)
from orchestra.control.scheduling.model.node_sets import NodeSet
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.control.scheduling.model.pod_shape import ClaimScore, PodShape
from orchestra.control.scheduling.plugins.contract import MAX_SCORE
from orchestra.objects.devices import (
    CLAIM_DEVICES_MAX,
    SUBREQUESTS_MAX,
    claim_name,
    is_generated_for,
    why_not_reservable,
)
from orchestra.objects.devices.binding_conditions import readiness_of
from orchestra.objects.devices.extended import ExtendedClaim, draft_claim
from orchestra.objects.devices.taints import allocated_id, eviction_time
from orchestra.objects.pods.placement import term_matches
from orchestra.objects.pods.resources import as_ordinary_claim
from orchestra.pb import core, resource

# The most work in one attempt, in estimated microseconds.
ATTEMPT_UNITS_MAX: Final = 100_000
# Results are cached for this many different lists of claims.
_DEMANDS_KEPT: Final = 64
NOT_AVAILABLE: Final = "resourceclaim not available on the node"
_NOT_SEARCHED: Final = "node(s) not yet searched for devices"
_TOO_MANY_DEVICES: Final = (
    f"{CANNOT_ALLOCATE} (a DeviceClass gives a pod at most {CLAIM_DEVICES_MAX} devices)"
)


@dataclass(slots=True)
class _Demand:
    """The unallocated claims of a pod, and the results of searching for their devices."""

    claims: Sequence[ParsedClaim]
    # The inventory's `classes_version` when the claims were parsed.
    classes_version: int
    # By the fields of a Location: the inventory's version for that node at the search, and the result.
    results: dict[tuple[str, tuple[bytes, ...]], tuple[int, SearchResult]] = field(default_factory=dict)


class Solution(NamedTuple):
    """The devices for a pod on one node."""

    # The pod's unallocated claims, followed by the draft if there is one, and the choices for each.
    claims: Sequence[ParsedClaim]
    choices: Sequence[Sequence[Choice]]
    draft: ExtendedClaim | None

    def preference(self) -> int:
        """Returns a number that is higher if requests get earlier alternatives of `firstAvailable`."""
        return sum(
            SUBREQUESTS_MAX - request.index(choice.alternative)
            for claim, choices in zip(self.claims, self.choices, strict=True)
            for request, choice in zip(claim.requests, choices, strict=True)
            if choice.alternative.name != choice.alternative.request
        )


@dataclass(slots=True)
class DeviceNeeds:
    """The constraints that a pod's ResourceClaims put on its scheduling."""

    # Why the pod can run on no node at all, or "".
    obstacle: str = ""
    # Whether the obstacle is a normal step of starting a pod, such as the generation of its claim.
    is_transient: bool = False
    # Each constraint, as (names of the allowed nodes, rejection reason for all other nodes).
    nodes: list[tuple[frozenset[str], str]] = field(default_factory=list)
    # Whether the attempt has ended before it reached all nodes.
    is_partial: bool = False
    # The work of the attempt, in estimated microseconds.
    units: int = 0
    # The pod's claims that have an allocation, and its claims that need one.
    allocated: list[resource.ResourceClaim] = field(default_factory=list)
    unallocated: list[resource.ResourceClaim] = field(default_factory=list)
    # The allocated claims that keep the pod off a node which it could otherwise consider.
    restricting: list[resource.ResourceClaim] = field(default_factory=list)
    # The requested resources that a DeviceClass provides, for a pod that has no extended claim yet.
    class_resources: tuple[str, ...] = ()
    # The binding condition of an allocated device for which the pod has to wait, or "".
    awaited: str = ""
    # The monotonic time at which a pause ends or `awaited` times out. It may have passed since the attempt.
    retry_at_ns: int | None = None
    # The allocated claims whose binding conditions have failed or timed out.
    failed: list[resource.ResourceClaim] = field(default_factory=list)
    # The successful search on each node that needs one, by the node's name.
    solutions: dict[str, Solution] = field(default_factory=dict)

    def draft_on(self, node: str) -> ExtendedClaim | None:
        """Returns the extended claim that the pod needs on a node, if any."""
        return self.solutions[node].draft if node in self.solutions else None

    def allocations_on(self, node: str) -> list[resource.AllocationResult]:
        """Returns the allocation for each of `unallocated`, and last for the draft, on an allowed node."""
        if node not in self.solutions:
            return []
        parsed, choices, draft = self.solutions[node]
        claims = self.unallocated if draft is None else [*self.unallocated, draft.claim]
        return [
            build_allocation(
                requests, chosen, node, seed=f"{claim.metadata.uid}/{claim.metadata.resourceVersion}"
            )
            for claim, requests, chosen in zip(claims, parsed, choices, strict=True)
        ]

    def must_wait_on(self, node: str) -> bool:
        """Whether the pod has to wait on a node for its extended claim, or for binding conditions."""
        if self.awaited or self.draft_on(node) is not None:
            return True
        choices = self.solutions[node].choices if node in self.solutions else ()
        return any(each.spec.bindingConditions for claim in choices for _, chosen in claim for each in chosen)

    def constrain(self, shape: PodShape) -> PodShape:
        """Returns a shape that also has these constraints, and the scores for `firstAvailable`."""
        ranks = {node: solution.preference() for node, solution in self.solutions.items()}
        best = max(ranks.values(), default=0)
        scores: list[tuple[ClaimScore, str, int]] = []
        if best:
            scores = [("DynamicResources", node, MAX_SCORE * rank // best) for node, rank in ranks.items()]
        return replace(
            shape,
            claim_constraints=(*shape.claim_constraints, *self.nodes),
            claim_scores=(*shape.claim_scores, *scores),
            class_resources=self.class_resources,
        )


class _AttemptOver(Exception):
    """An attempt has done ATTEMPT_UNITS_MAX of work."""


def _matches(selector: core.NodeSelector, node: NodeView) -> bool:
    return any(term_matches(term, node) for term in selector.nodeSelectorTerms)


def is_available_on(claim: resource.ResourceClaim, node: NodeView) -> bool:
    """Whether a claim is allocated, and the node reaches its devices."""
    allocation = claim.status.allocation
    return claim.status.HasField("allocation") and (
        not allocation.HasField("nodeSelector") or _matches(allocation.nodeSelector, node)
    )


def _matched_selectors(selectors: Sequence[bytes], node: NodeView) -> tuple[bytes, ...]:
    return tuple(each for each in selectors if each == ALL_NODES or _matches(decode_selector(each), node))


def _lacking_resources(resources: Sequence[str], node: NodeView) -> tuple[str, ...]:
    return tuple(name for name in resources if not node.allocatable.get(name))


def find_claims(
    pod: core.Pod, get_claim: Callable[[str], resource.ResourceClaim | None], now_seconds: int = 0
) -> DeviceNeeds:
    """Returns needs with only the pod's claims filled in, or with an obstacle if one of them is unusable.

    `get_claim` returns the claim with a name in the pod's namespace. `now_seconds` is the Unix time, for the
    timeout of binding conditions.
    """
    claims = {}
    for entry in as_ordinary_claim(pod).spec.resourceClaims:
        name = claim_name(pod, entry)
        if name == "":
            continue
        claim = None if name is None else get_claim(name)
        if entry.resourceClaimTemplateName and (claim is None or not is_generated_for(claim, pod)):
            return DeviceNeeds(f'the resourceclaim for "{entry.name}" is not created yet', is_transient=True)
        if claim is None:
            return DeviceNeeds(f'resourceclaim "{name}" not found')
        if claim.metadata.HasField("deletionTimestamp"):
            return DeviceNeeds(f'resourceclaim "{name}" is being deleted')
        if why := why_not_reservable(claim, pod):
            return DeviceNeeds(why)
        claims[name] = claim
    needs = DeviceNeeds(
        allocated=[claim for claim in claims.values() if claim.status.HasField("allocation")],
        unallocated=[claim for claim in claims.values() if not claim.status.HasField("allocation")],
    )
    for claim in needs.allocated:
        awaited, failure = readiness_of(claim, now_seconds)
        needs.awaited = needs.awaited or awaited
        if failure:
            needs.obstacle = failure
            needs.failed.append(claim)
    return needs


class DevicePlanner:
    """Searches an inventory for the devices of pods. It changes neither the inventory nor the view."""

    def __init__(self, inventory: DeviceInventory) -> None:
        self._inventory = inventory
        # By the serialized requests of the claims. The least recently used one is dropped.
        self._demands: OrderedDict[tuple[bytes, ...], _Demand] = OrderedDict()

    def class_resources(self, pod: core.Pod, shape: PodShape) -> tuple[str, ...]:
        """Returns the resources for which a pod may get an extended claim."""
        if pod.status.HasField("extendedResourceClaimStatus"):
            return ()
        return tuple(name for name, _ in shape.requests if name in self._inventory.classes_by_resource)

    def restrict(self, pod: core.Pod, needs: DeviceNeeds, cycle: SchedulingCycle, nodes: NodeSet) -> None:
        """Completes what `find_claims` has returned. Raises: DecisionPaused.

        Devices are searched only on `nodes`, so the caller's other filters must reject all other nodes.
        """
        for claim in needs.allocated:
            allocation = claim.status.allocation
            for result, taints in self._inventory.allocated_taints(allocation):
                if eviction_time(taints, result.tolerations) == 0:
                    # The pod would be evicted at once, and its reservation would keep the claim allocated.
                    device = allocated_id(result)
                    needs.obstacle = f'resourceclaim "{claim.metadata.name}" has the tainted device {device}'
                    return
            if allocation.HasField("nodeSelector"):
                key = "allocation", allocation.nodeSelector.SerializeToString(deterministic=True)
                by_match = cycle.view.node_index.partition(key, partial(_matches, allocation.nodeSelector))
                allowed = by_match.get(True, 0)
                needs.nodes.append((frozenset(node.name for node in cycle.nodes_of(allowed)), NOT_AVAILABLE))
                if nodes & ~allowed:
                    needs.restricting.append(claim)
        rejected: dict[str, set[str]] = {}
        try:
            for name, reason in self._search(pod, needs, cycle, nodes):
                rejected.setdefault(reason, set()).add(name)
        except UnsatisfiableClaim as problem:
            needs.obstacle = str(problem)
            return
        if rejected:
            names = frozenset(cycle.view.nodes)
            needs.nodes += [(names - rejected[reason], reason) for reason in sorted(rejected)]

    def _search(
        self, pod: core.Pod, needs: DeviceNeeds, cycle: SchedulingCycle, nodes: NodeSet
    ) -> Iterator[tuple[str, str]]:
        """Like `_search_nodes`, with a draft for the `class_resources` that a node does not have itself."""
        index = cycle.view.node_index
        by_lacking: Mapping[tuple[str, ...], NodeSet] = {(): nodes}
        if needs.class_resources:
            key = "class resources", needs.class_resources
            by_lacking = index.partition(key, partial(_lacking_resources, needs.class_resources))
        for lacking, group in list(by_lacking.items()):
            among = group & nodes
            if lacking:
                draft = draft_claim(
                    pod, {name: self._inventory.classes_by_resource[name] for name in lacking}
                )
                if sum(each.exactly.count for each in draft.claim.spec.devices.requests) > CLAIM_DEVICES_MAX:
                    # This is no obstacle, because a device plugin has no such limit.
                    yield from ((node.name, _TOO_MANY_DEVICES) for node in cycle.nodes_of(among))
                else:
                    yield from self._search_nodes(needs, cycle, among, draft)
            elif needs.unallocated:
                yield from self._search_nodes(needs, cycle, among, None)

    def _demand_of(self, claims: Sequence[resource.ResourceClaim]) -> _Demand:
        """Returns the cache entry for a list of claims. Raises: UnsatisfiableClaim."""
        inventory = self._inventory
        key = tuple(claim.spec.devices.SerializeToString(deterministic=True) for claim in claims)
        demand = self._demands.get(key)
        if demand is None or demand.classes_version != inventory.classes_version:
            parsed = [parse_claim(claim.spec.devices, inventory.classes) for claim in claims]
            demand = self._demands[key] = _Demand(parsed, inventory.classes_version)
            if len(self._demands) > _DEMANDS_KEPT:
                self._demands.popitem(last=False)
        self._demands.move_to_end(key)
        return demand

    def _search_nodes(
        self, needs: DeviceNeeds, cycle: SchedulingCycle, nodes: NodeSet, draft: ExtendedClaim | None
    ) -> Iterator[tuple[str, str]]:
        """Adds the solutions for the unallocated claims and `draft`, and yields the other nodes' reasons.

        Raises: UnsatisfiableClaim, DecisionPaused.
        """
        demand = self._demand_of(needs.unallocated if draft is None else [*needs.unallocated, draft.claim])
        view = cycle.view
        if len(demand.results) > 2 * len(view.nodes):
            # Most results are for nodes that are gone.
            demand.results.clear()
        selectors = self._inventory.node_selectors
        by_selectors: Mapping[tuple[bytes, ...], NodeSet] = view.node_index.partition(
            ("devices", selectors), partial(_matched_selectors, selectors)
        )
        with_devices = self._inventory.nodes_with_devices
        for matched, matching_nodes in by_selectors.items():
            for node in cycle.nodes_of(matching_nodes & nodes):
                local_name = node.name if node.name in with_devices else ""
                result = self._result_at(needs, demand, local_name, matched, cycle)
                if result is None:
                    needs.is_partial = True
                    yield node.name, _NOT_SEARCHED
                elif result.is_error:
                    raise UnsatisfiableClaim(result.reason)
                elif result.choices is None:
                    yield node.name, result.reason
                else:
                    needs.solutions[node.name] = Solution(demand.claims, result.choices, draft)

    def _result_at(
        self,
        needs: DeviceNeeds,
        demand: _Demand,
        node: str,
        selectors: tuple[bytes, ...],
        cycle: SchedulingCycle,
    ) -> SearchResult | None:
        """Returns the result for a location, or None if the attempt has no work left to compute it."""
        version = self._inventory.version_at(node)
        cached = demand.results.get((node, selectors))
        if cached is not None and cached[0] == version:
            return cached[1]
        if needs.units > ATTEMPT_UNITS_MAX:
            return None
        budget = cycle.view.node_index.work_budget

        def spend_on_selectors(units: int) -> None:
            needs.units += units
            if needs.units > ATTEMPT_UNITS_MAX:
                raise _AttemptOver
            budget.spend(units)

        try:
            result = allocate(self._inventory, demand.claims, Location(node, selectors), spend_on_selectors)
        except _AttemptOver:
            return None
        demand.results[node, selectors] = version, result
        needs.units += result.units
        budget.spend(result.units)
        return result
