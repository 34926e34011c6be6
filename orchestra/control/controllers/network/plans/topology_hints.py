"""Topology aware routing: gives each zone a share of a Service's endpoints that fits its share of the CPUs.

It applies to a Service whose annotation `service.kubernetes.io/topology-mode` is `Auto`. Each ready endpoint
gets a hint for one zone, and the nodes of a zone use only the endpoints with that zone's hint. Traffic is
assumed to come from each zone in proportion to its CPUs. A zone with too many endpoints *lends* some: their
hints name another zone.

Source: Kubernetes, "Topology Aware Routing", and k8s.io/endpointslice/topologycache.
"""

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from orchestra.base.steps import Steps, batches
from orchestra.objects.nodes import CONTROL_PLANE_LABEL, CONTROL_PLANE_LABEL_ADDED
from orchestra.objects.pods.network import ZONE_LABEL
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.pods.resources import amount_of
from orchestra.pb import core, discovery

# The limit on an endpoint's expected traffic, as a multiple of the average traffic per endpoint.
_OVERLOAD_MAX: Final = 1.2
_CONTROL_PLANE_LABELS: Final = (CONTROL_PLANE_LABEL, "node-role.kubernetes.io/master")
# `add_hints` yields to its caller after setting this many hints.
_STEP_ENDPOINTS: Final = 500


def capacity_of(node: core.Node | None) -> tuple[str, int] | None:
    """Returns a node's zone and allocatable millicores, or None for an unready or control plane node.

    A node that Orchestra itself has given the control plane's label counts, because it runs ordinary pods.
    """
    if node is None or not is_ready(node):
        return None
    labels = node.metadata.labels
    allocatable = node.status.allocatable
    is_labeled = any(label in labels for label in _CONTROL_PLANE_LABELS)
    if is_labeled and CONTROL_PLANE_LABEL_ADDED not in node.metadata.annotations:
        return None
    millicores = amount_of("cpu", allocatable["cpu"].string) if "cpu" in allocatable else 0
    return labels.get(ZONE_LABEL, ""), millicores


def cpu_by_zone(capacities: Iterable[tuple[str, int]]) -> dict[str, int] | None:
    """Sums the results of `capacity_of` by zone. Returns None if a node has no zone or no CPU."""
    totals: dict[str, int] = {}
    for zone, cpu in capacities:
        if not zone or not cpu:
            return None
        totals[zone] = totals.get(zone, 0) + cpu
    return totals


def add_hints(endpoints: Sequence[discovery.Endpoint], zone_cpus: Mapping[str, int] | None) -> Steps[str]:
    """Sets the zone hints of the ready endpoints in place. Pass the endpoints of one Service and IP family.

    It returns "", or the reason why no hints can be set. Without hints, every node uses all endpoints.
    """
    ready = [each for each in endpoints if each.conditions.ready]
    if not zone_cpus:
        return "Insufficient Node information: every ready node needs a zone and allocatable CPU"
    if len(zone_cpus) < 2:
        return "Nodes only ready in one zone"
    numbers = f"({len(ready)} endpoints, {len(zone_cpus)} zones)"
    if len(ready) < len(zone_cpus):
        return f"Insufficient number of endpoints {numbers}"
    total_cpu = sum(zone_cpus.values())
    shares = {zone: zone_cpus[zone] / total_cpu * len(ready) for zone in sorted(zone_cpus)}
    minimums = {zone: math.ceil(share * (1 / _OVERLOAD_MAX)) for zone, share in shares.items()}
    if sum(minimums.values()) > len(ready):
        return f"Too few endpoints to give each zone its share without overloading one {numbers}"
    if not all(each.zone for each in ready):
        return "One or more endpoints do not have a zone specified"
    loans = _loans(Counter(each.zone for each in ready), shares, minimums)
    for batch_index, batch in enumerate(batches(ready, _STEP_ENDPOINTS)):
        if batch_index:
            yield
        for endpoint in batch:
            borrowers = loans.get(endpoint.zone)
            endpoint.hints.forZones.add(name=borrowers.pop() if borrowers else endpoint.zone)
    return ""


def _loans(
    present: Mapping[str, int], shares: Mapping[str, float], minimums: Mapping[str, int]
) -> dict[str, list[str]]:
    """Returns, for each zone with too many endpoints, the borrowing zone of each endpoint that it lends.

    The arguments are numbers of endpoints by zone: how many it has (`present`), how many it would ideally
    have (`shares`), and how many it needs at least (`minimums`).
    """
    surplus = {zone: present.get(zone, 0) - max(share, minimums[zone]) for zone, share in shares.items()}
    # A zone that is not in `shares` is expected to send no traffic, so it can lend all its endpoints.
    surplus |= {zone: count for zone, count in sorted(present.items()) if zone not in shares}
    loans: dict[str, list[str]] = {}
    while True:
        lender = max(surplus, key=surplus.__getitem__)
        borrower = min(surplus, key=surplus.__getitem__)
        spare = surplus[lender]
        lacking = -surplus[borrower]
        # Lending causes traffic between zones, so stop once the imbalance is only a fraction of an endpoint.
        if min(spare, lacking) < 0.5 or max(spare, lacking) < 1:
            return loans
        loans.setdefault(lender, []).append(borrower)
        surplus[lender] -= 1
        surplus[borrower] += 1
