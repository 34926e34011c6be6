"""Converts between the two forms of a Service's endpoints: Endpoints and EndpointSlices.

For a Service with a selector, the Endpoints are *filled* from the slices. For a Service without one, the
Endpoints are *mirrored* into slices.

Source: Kubernetes' pkg/controller/endpoint and pkg/controller/endpointslicemirroring.
"""

from collections.abc import Sequence
from ipaddress import ip_address
from itertools import islice

from google.protobuf.message import Message

from orchestra.base.steps import Steps, batches
from orchestra.control.controllers.network.plans.endpoint_slices import (
    MANAGED_BY_LABEL,
    SERVICE_NAME_LABEL,
    SlicesPlan,
    slice_labels,
)
from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.objects.copying import copy_field, copy_of
from orchestra.objects.network.cluster_ips import KUBERNETES_SERVICE_KEY
from orchestra.objects.validation.addresses import FAMILIES, family_of
from orchestra.pb import core, discovery

MIRRORED_BY = "endpointslicemirroring-controller.k8s.io"
SKIP_MIRROR_LABEL = "endpointslice.kubernetes.io/skip-mirror"
FILLED_BY_LABEL = "endpoints.kubernetes.io/managed-by"
FILLED_BY = "endpoint-controller"
OVER_CAPACITY = "endpoints.kubernetes.io/over-capacity"
# The limit on addresses. When filling, it applies to the whole Endpoints, and when mirroring, to each subset.
ADDRESSES_MAX = 1000
SUBSETS_MIRRORED_MAX = 100

_ADDRESS_FIELDS = ("hostname", "nodeName", "targetRef")
_PORT_FIELDS = ("name", "port", "protocol", "appProtocol")


def _copy(fields: Sequence[str], target: Message, source: Message) -> None:
    """Copies the named fields, except for empty strings."""
    for field in fields:
        if getattr(source, field) != "":
            copy_field(field, target, source)


def build_endpoints(
    service: core.Service, slices: Sequence[discovery.EndpointSlice], existing: core.Endpoints | None
) -> Steps[core.Endpoints]:
    """Builds the Endpoints that correspond to a Service's slices. `existing` is the stored object.

    A pod appears once, with its address in the Service's primary IP family.
    """
    built = core.Endpoints() if existing is None else core.Endpoints(metadata=existing.metadata)
    metadata = built.metadata
    # The Endpoints get the same labels as the slices, except for the two that are deleted below.
    labels = slice_labels(service)
    metadata.namespace = service.metadata.namespace
    metadata.name = service.metadata.name
    del labels[SERVICE_NAME_LABEL], labels[MANAGED_BY_LABEL]
    metadata.labels.clear()
    metadata.labels.update(labels | {FILLED_BY_LABEL: FILLED_BY})
    # By pod name: (is_unready, name, endpoint, its slice, the slice's serialized ports). Ready pods sort
    # first, so truncation drops pods that are not ready before any other.
    pods: dict[str, tuple[bool, str, discovery.Endpoint, discovery.EndpointSlice, tuple[bytes, ...]]] = {}
    # The slices of the primary IP family come first.
    for endpoint_slice in sorted(
        slices, key=lambda s: (s.addressType not in service.spec.ipFamilies[:1], s.metadata.name)
    ):
        if pods:
            yield
        if service.spec.ports and not endpoint_slice.ports:
            # The Service's targetPorts are names, and this slice's pods have no port with any of those names.
            continue
        ports = tuple(port.SerializeToString() for port in endpoint_slice.ports)
        for endpoint in endpoint_slice.endpoints[:]:
            conditions = endpoint.conditions
            # An endpoint that is a master or a node has no pod.
            name = endpoint.targetRef.name or "".join(endpoint.addresses[:1])
            if conditions.ready or not conditions.terminating:
                pods.setdefault(name, (not conditions.ready, name, endpoint, endpoint_slice, ports))
    metadata.annotations.pop(OVER_CAPACITY, None)
    if len(pods) > ADDRESSES_MAX:
        metadata.annotations[OVER_CAPACITY] = "truncated"
    subsets: dict[tuple[bytes, ...], core.EndpointSubset] = {}
    for number, batch in enumerate(batches(sorted(pods.values())[:ADDRESSES_MAX], 100)):
        if number:
            yield
        for is_unready, _, endpoint, endpoint_slice, ports in batch:
            if ports not in subsets:
                subsets[ports] = built.subsets.add()
                for port in endpoint_slice.ports:
                    _copy(_PORT_FIELDS, subsets[ports].ports.add(), port)
            listed = subsets[ports].notReadyAddresses if is_unready else subsets[ports].addresses
            _copy(_ADDRESS_FIELDS, listed.add(ip=endpoint.addresses[0]), endpoint)
    return built


def is_mirrored(service: core.Service | None, endpoints: core.Endpoints) -> bool:
    """Whether the Endpoints are to be mirrored into slices, which requires a Service without a selector."""
    if service is None or service.spec.selector or service.spec.type == "ExternalName":
        return False
    return endpoints.metadata.labels.get(SKIP_MIRROR_LABEL) != "true" and not endpoints.metadata.HasField(
        "deletionTimestamp"
    )


def is_too_large(endpoints: core.Endpoints) -> bool:
    """Whether the Endpoints exceed the limits of mirroring, so that the slices omit some addresses."""
    return len(endpoints.subsets) > SUBSETS_MIRRORED_MAX or any(
        len(subset.addresses) + len(subset.notReadyAddresses) > ADDRESSES_MAX for subset in endpoints.subsets
    )


def build_mirrored_slices(endpoints: core.Endpoints) -> list[discovery.EndpointSlice]:
    """Builds the slices that mirror an Endpoints object: one for each subset and IP family."""
    namespace = endpoints.metadata.namespace
    name = endpoints.metadata.name
    slices: list[discovery.EndpointSlice] = []
    for subset in islice(endpoints.subsets, SUBSETS_MIRRORED_MAX):
        by_family = {family: discovery.EndpointSlice(addressType=family) for family in FAMILIES}
        for index, address in enumerate((*subset.addresses, *subset.notReadyAddresses)[:ADDRESSES_MAX]):
            endpoint = by_family[family_of(address.ip)].endpoints.add(addresses=[str(ip_address(address.ip))])
            endpoint.conditions.ready = index < len(subset.addresses)
            _copy(_ADDRESS_FIELDS, endpoint, address)
        for built in (each for each in by_family.values() if each.endpoints):
            # Two ports of an Endpoints object may have the same name, but two ports of a slice may not.
            for port in {each.name: each for each in subset.ports}.values():
                _copy(_PORT_FIELDS, built.ports.add(name=""), port)
            slices.append(built)
    # Kubernetes' clients expect the slice of the Service `kubernetes` to be named exactly `kubernetes`.
    stem = name if (namespace, name) == KUBERNETES_SERVICE_KEY else f"{name}-{endpoints.metadata.uid[:6]}"
    for index, built in enumerate(slices):
        built.metadata.namespace = namespace
        built.metadata.name = f"{stem}-{index + 1}" if index else stem
        built.metadata.labels.update(
            {**endpoints.metadata.labels, SERVICE_NAME_LABEL: name, MANAGED_BY_LABEL: MIRRORED_BY}
        )
        built.metadata.ownerReferences.append(controller_reference(endpoints))
    return slices


def plan(
    wanted: Sequence[discovery.EndpointSlice], existing: Sequence[discovery.EndpointSlice]
) -> SlicesPlan:
    """Returns the slices to create, to update and to delete, so that the existing ones become `wanted`."""
    unmatched = {(each.metadata.name, each.addressType): each for each in existing}
    create = []
    update = []
    for built in wanted:
        current = unmatched.pop((built.metadata.name, built.addressType), None)
        if current is None:
            create.append(built)
            continue
        changed = copy_of(built)
        changed.metadata.CopyFrom(current.metadata)
        changed.metadata.labels.clear()
        changed.metadata.labels.update(built.metadata.labels)
        if changed != current:
            update.append(changed)
    return SlicesPlan(tuple(create), tuple(update), tuple(unmatched.values()))
