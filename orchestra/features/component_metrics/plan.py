"""Builds the EndpointSlices of the Services with which monitoring stacks find Kubernetes' components.

`objects/components.py` explains these *metrics Services*. Their endpoints are masters or nodes, and not pods.
"""

import hashlib
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from orchestra.base.steps import batches
from orchestra.control.controllers.network.plans.endpoint_slices import (
    COMPONENTS_MANAGED_BY,
    ENDPOINTS_PER_SLICE_MAX,
    MANAGED_BY_LABEL,
    slice_labels,
)
from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.objects.components import DNS, Component
from orchestra.objects.pods.network import gives_pods_addresses
from orchestra.objects.validation.addresses import FAMILIES, family_of, ip_problem
from orchestra.pb import core, discovery


class Target(NamedTuple):
    """A master or a node that serves a component's metrics."""

    address: str
    # Prometheus also scrapes a target that is not ready, and so notices that it is down.
    is_ready: bool
    # The node's name, or "" for a master.
    node: str = ""


def node_target(node: core.Node | None, component: Component) -> Target | None:
    """Returns the target of a component on a node, or None if the node does not run that component."""
    # A Node that a user has created, or a simulated one, has no such version.
    if node is None or "+orchestra." not in node.status.nodeInfo.kubeletVersion:
        return None
    # An agent runs its DNS server only if the node has a pod network.
    if component is DNS and not gives_pods_addresses(node):
        return None
    address = next((each.address for each in node.status.addresses if each.type == "InternalIP"), "")
    if ip_problem(address):
        return None
    is_ready = any(each.type == "Ready" and each.status == "True" for each in node.status.conditions)
    return Target(address, is_ready, node.metadata.name)


def build_slices(
    service: core.Service, component: Component, targets: Iterable[Target]
) -> list[discovery.EndpointSlice]:
    """Builds the slices of a metrics Service. Of several targets at one address, a ready one is listed."""
    by_address = {each.address: each for each in sorted(targets)}
    slices = []
    for family in FAMILIES:
        listed = [each for each in by_address.values() if family_of(each.address) == family]
        for number, batch in enumerate(batches(listed, ENDPOINTS_PER_SLICE_MAX)):
            slices.append(_build_slice(service, component, family, number, batch))
    return slices


def _build_slice(
    service: core.Service, component: Component, family: str, number: int, targets: Sequence[Target]
) -> discovery.EndpointSlice:
    built = discovery.EndpointSlice(addressType=family)
    # With the uid in the name, a slice of a deleted Service is never reused for a new one of the same name.
    suffix = hashlib.sha256(f"{service.metadata.uid}/{family}/{number}".encode()).hexdigest()[:8]
    built.metadata.namespace = service.metadata.namespace
    built.metadata.name = f"{service.metadata.name}-{suffix}"
    built.metadata.labels.update(slice_labels(service) | {MANAGED_BY_LABEL: COMPONENTS_MANAGED_BY})
    built.metadata.ownerReferences.append(controller_reference(service))
    for port in service.spec.ports:
        built.ports.add(name=port.name, protocol="TCP", port=component.port)
    for target in targets:
        endpoint = built.endpoints.add(addresses=[target.address])
        endpoint.conditions.ready = target.is_ready
        if target.node:
            endpoint.nodeName = target.node
    return built
