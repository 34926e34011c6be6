"""Computes on which nodes a pod's ResourceClaims allow it to run, and which devices they would get there.

This is the PreFilter and Filter of kube-scheduler's DynamicResources plugin. Callers use `find_claims` and
`DevicePlanner.restrict`, and add the resulting sets of nodes to `PodShape.claim_constraints`.

An "attempt" is the search for one pod on all nodes. Its results are cached, and the pods of one template
share them, so that after an allocation only the node that has changed is searched again. An attempt may be
interrupted by DecisionPaused, and is then repeated with the work so far in `DeviceNeeds.units`. It ends after
ATTEMPT_UNITS_MAX in total, so that other pods get their turn. The nodes that it has not reached count as
unsuitable, and the next attempt continues with them.
"""

from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from orchestra.control.scheduling.algorithm.cycle import SchedulingCycle
from orchestra.control.scheduling.devices.allocator import SearchResult, allocate
from orchestra.control.scheduling.devices.inventory import (
    ALL_NODES,
    DeviceInventory,
    Location,
    decode_selector,
)
from orchestra.control.scheduling.devices.requests import (
    ParsedClaim,
    UnsatisfiableClaim,
    build_allocation,
    parse_claim,
)
from orchestra.control.scheduling.model.node_sets import NodeSet
from orchestra.control.scheduling.model.nodes import NodeView
from orchestra.objects.devices import claim_name, is_generated_for, why_not_reservable
from orchestra.objects.devices.taints import allocated_id, eviction_time
from orchestra.objects.pods.placement import term_matches
from orchestra.pb import core, resource

# The most work in one attempt, in estimated microseconds.
ATTEMPT_UNITS_MAX: Final = 100_000
# Results are cached for this many different lists of claims.
_DEMANDS_KEPT: Final = 64
NOT_AVAILABLE: Final = "resourceclaim not available on the node"
_NOT_SEARCHED: Final = "node(s) not yet searched for devices"


@dataclass(slots=True)
class _Demand:
    """The unallocated claims of a pod, and the results of searching for their devices."""

    claims: Sequence[ParsedClaim]
    # The inventory's `classes_version` when the claims were parsed.
    classes_version: int
    # By the fields of a Location: the inventory's version for that node at the search, and the result.
    results: dict[tuple[str, tuple[bytes, ...]], tuple[int, SearchResult]] = field(default_factory=dict)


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
    # The parsed form of `unallocated`, and the successful search for them on each node, by its name.
    parsed: Sequence[ParsedClaim] = ()
    solutions: dict[str, SearchResult] = field(default_factory=dict)

    def allocations_on(self, node: str) -> list[resource.AllocationResult]:
        """Returns the allocation for each of `unallocated`, on a node that `nodes` allows."""
        if not self.unallocated:
            return []
        choices = self.solutions[node].choices
        assert choices is not None
        return [build_allocation(*each, node) for each in zip(self.parsed, choices, strict=True)]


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


def find_claims(pod: core.Pod, get_claim: Callable[[str], resource.ResourceClaim | None]) -> DeviceNeeds:
    """Returns needs with only the pod's claims filled in, or with an obstacle if one of them is unusable.

    `get_claim` returns the claim with a name in the pod's namespace.
    """
    claims = {}
    for entry in pod.spec.resourceClaims:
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
    return DeviceNeeds(
        allocated=[claim for claim in claims.values() if claim.status.HasField("allocation")],
        unallocated=[claim for claim in claims.values() if not claim.status.HasField("allocation")],
    )


class DevicePlanner:
    """Searches an inventory for the devices of pods. It changes neither the inventory nor the view."""

    def __init__(self, inventory: DeviceInventory) -> None:
        self._inventory = inventory
        # By the serialized requests of the claims. The least recently used one is dropped.
        self._demands: OrderedDict[tuple[bytes, ...], _Demand] = OrderedDict()

    def restrict(self, needs: DeviceNeeds, cycle: SchedulingCycle, nodes: NodeSet) -> None:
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
        if needs.unallocated:
            try:
                self._search_nodes(needs, cycle, nodes)
            except UnsatisfiableClaim as problem:
                needs.obstacle = str(problem)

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

    def _search_nodes(self, needs: DeviceNeeds, cycle: SchedulingCycle, nodes: NodeSet) -> None:
        """Adds the constraints of the unallocated claims. Raises: UnsatisfiableClaim, DecisionPaused."""
        demand = self._demand_of(needs.unallocated)
        needs.parsed = demand.claims
        view = cycle.view
        if len(demand.results) > 2 * len(view.nodes):
            # Most results are for nodes that are gone.
            demand.results.clear()
        selectors = self._inventory.node_selectors
        by_selectors: Mapping[tuple[bytes, ...], NodeSet] = view.node_index.partition(
            ("devices", selectors), partial(_matched_selectors, selectors)
        )
        with_devices = self._inventory.nodes_with_devices
        rejected: dict[str, set[str]] = {}
        for matched, matching_nodes in by_selectors.items():
            for node in cycle.nodes_of(matching_nodes & nodes):
                local_name = node.name if node.name in with_devices else ""
                result = self._result_at(needs, demand, local_name, matched, cycle)
                if result is None:
                    needs.is_partial = True
                    rejected.setdefault(_NOT_SEARCHED, set()).add(node.name)
                elif result.is_error:
                    raise UnsatisfiableClaim(result.reason)
                elif result.choices is None:
                    rejected.setdefault(result.reason, set()).add(node.name)
                else:
                    needs.solutions[node.name] = result
        names = frozenset(view.nodes)
        needs.nodes += [(names - rejected[reason], reason) for reason in sorted(rejected)]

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
