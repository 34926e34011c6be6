"""Converts between the two forms of a Service's endpoints: Endpoints and EndpointSlices.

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
    labels_of,
)
from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.objects.copying import copy_field, copy_of
from orchestra.objects.network.cluster_ips import API_SERVICE
from orchestra.objects.validation.addresses import FAMILIES, family_of
from orchestra.pb import core, discovery

MIRRORED_BY = "endpointslicemirroring-controller.k8s.io"
SKIP_MIRROR_LABEL = "endpointslice.kubernetes.io/skip-mirror"
FILLED_BY_LABEL = "endpoints.kubernetes.io/managed-by"
FILLED_BY = "endpoint-controller"
OVER_CAPACITY = "endpoints.kubernetes.io/over-capacity"
# The most addresses in an Endpoints object that the controller fills, and in each subset that it mirrors.
ADDRESSES_MAX = 1000
SUBSETS_MIRRORED_MAX = 100

_ADDRESS_FIELDS = ("hostname", "nodeName", "targetRef")
_PORT_FIELDS = ("name", "port", "protocol", "appProtocol")


def _copy(fields: Sequence[str], target: Message, source: Message) -> None:
    for field in fields:
        if getattr(source, field) != "":
            copy_field(field, target, source)


def filling(
    service: core.Service, slices: Sequence[discovery.EndpointSlice], found: core.Endpoints | None
) -> Steps[core.Endpoints]:
    """Makes the Endpoints that show a Service's slices. A pod appears once, by its primary address."""
    made = core.Endpoints() if found is None else core.Endpoints(metadata=found.metadata)
    metadata = made.metadata
    labels = labels_of(service)
    metadata.namespace = service.metadata.namespace
    metadata.name = service.metadata.name
    del labels[SERVICE_NAME_LABEL], labels[MANAGED_BY_LABEL]
    metadata.labels.clear()
    metadata.labels.update(labels | {FILLED_BY_LABEL: FILLED_BY})
    # For each pod: whether it is unready, its name, its endpoint, its slice, and the slice's ports.
    pods: dict[str, tuple[bool, str, discovery.Endpoint, discovery.EndpointSlice, tuple[bytes, ...]]] = {}
    for part in sorted(
        slices, key=lambda s: (s.addressType not in service.spec.ipFamilies[:1], s.metadata.name)
    ):
        if pods:
            yield
        ports = tuple(port.SerializeToString() for port in part.ports)
        for endpoint in part.endpoints[:] if part.ports or not service.spec.ports else ():
            conditions = endpoint.conditions
            name = endpoint.targetRef.name
            if conditions.ready or not conditions.terminating:
                pods.setdefault(name, (not conditions.ready, name, endpoint, part, ports))
    metadata.annotations.pop(OVER_CAPACITY, None)
    if len(pods) > ADDRESSES_MAX:
        metadata.annotations[OVER_CAPACITY] = "truncated"
    subsets: dict[tuple[bytes, ...], core.EndpointSubset] = {}
    for number, batch in enumerate(batches(sorted(pods.values())[:ADDRESSES_MAX], 100)):
        if number:
            yield
        for is_unready, _, endpoint, part, ports in batch:
            if ports not in subsets:
                subsets[ports] = made.subsets.add()
                for port in part.ports:
                    _copy(_PORT_FIELDS, subsets[ports].ports.add(), port)
            listed = subsets[ports].notReadyAddresses if is_unready else subsets[ports].addresses
            _copy(_ADDRESS_FIELDS, listed.add(ip=endpoint.addresses[0]), endpoint)
    return made


def is_mirrored(service: core.Service | None, found: core.Endpoints) -> bool:
    """Whether the Endpoints are to be mirrored into slices, which requires a Service without a selector."""
    if service is None or service.spec.selector or service.spec.type == "ExternalName":
        return False
    return found.metadata.labels.get(SKIP_MIRROR_LABEL) != "true" and not found.metadata.HasField(
        "deletionTimestamp"
    )


def is_too_large(found: core.Endpoints) -> bool:
    """Whether mirrors() leaves something out."""
    return len(found.subsets) > SUBSETS_MIRRORED_MAX or any(
        len(subset.addresses) + len(subset.notReadyAddresses) > ADDRESSES_MAX for subset in found.subsets
    )


def mirrors(found: core.Endpoints) -> list[discovery.EndpointSlice]:
    """Builds the slices that mirror an Endpoints object: one for each subset and IP family."""
    namespace = found.metadata.namespace
    name = found.metadata.name
    slices: list[discovery.EndpointSlice] = []
    for subset in islice(found.subsets, SUBSETS_MIRRORED_MAX):
        by_family = {family: discovery.EndpointSlice(addressType=family) for family in FAMILIES}
        for index, address in enumerate((*subset.addresses, *subset.notReadyAddresses)[:ADDRESSES_MAX]):
            endpoint = by_family[family_of(address.ip)].endpoints.add(addresses=[str(ip_address(address.ip))])
            endpoint.conditions.ready = index < len(subset.addresses)
            _copy(_ADDRESS_FIELDS, endpoint, address)
        for made in (each for each in by_family.values() if each.endpoints):
            # Endpoints may name two ports alike, and a slice may not.
            for port in {each.name: each for each in subset.ports}.values():
                _copy(_PORT_FIELDS, made.ports.add(name=""), port)
            slices.append(made)
    # Kubernetes' clients expect a slice named kubernetes.
    stem = name if (namespace, name) == API_SERVICE else f"{name}-{found.metadata.uid[:6]}"
    for index, made in enumerate(slices):
        made.metadata.namespace = namespace
        made.metadata.name = f"{stem}-{index + 1}" if index else stem
        made.metadata.labels.update(
            {**found.metadata.labels, SERVICE_NAME_LABEL: name, MANAGED_BY_LABEL: MIRRORED_BY}
        )
        made.metadata.ownerReferences.append(controller_reference(found))
    return slices


def plan(
    wanted: Sequence[discovery.EndpointSlice], existing: Sequence[discovery.EndpointSlice]
) -> SlicesPlan:
    """The writes that turn the existing mirrors into the wanted ones."""
    left = {(each.metadata.name, each.addressType): each for each in existing}
    create = []
    update = []
    for made in wanted:
        found = left.pop((made.metadata.name, made.addressType), None)
        if found is None:
            create.append(made)
            continue
        changed = copy_of(made)
        changed.metadata.CopyFrom(found.metadata)
        changed.metadata.labels.clear()
        changed.metadata.labels.update(made.metadata.labels)
        if changed != found:
            update.append(changed)
    return SlicesPlan(tuple(create), tuple(update), tuple(left.values()))
