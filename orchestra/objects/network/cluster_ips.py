"""Which cluster IPs a Service may have, and how an IPAddress records one.

Source: Kubernetes, pkg/registry/core/service/storage/alloc.go.
"""

from collections.abc import Sequence
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.objects.network.ranges import KUBERNETES, ClusterRanges, Network, special_use
from orchestra.objects.validation.addresses import FAMILIES, family_of, ip_problem
from orchestra.objects.validation.service_addresses import HEADLESS, PREFER_DUAL, REQUIRE_DUAL, SINGLE
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core, networking

API_SERVICE: Final = ("default", KUBERNETES)
_MANAGED_BY_LABEL: Final = "ipaddress.kubernetes.io/managed-by"
_MANAGED_BY: Final = "ipallocator.k8s.io"


def addresses_of(service: core.Service | None) -> list[str]:
    """Returns the Service's cluster IPs, spelt as the names of their IPAddress objects.

    It skips invalid ones and second ones of a family, because version 0.3.0 stored clusterIPs unchecked.
    """
    if service is None or service.spec.type == "ExternalName" or service.spec.clusterIP == HEADLESS:
        return []
    by_family: dict[str, str] = {}
    for text in dict.fromkeys((service.spec.clusterIP, *service.spec.clusterIPs)):
        if text and not ip_problem(text):
            by_family.setdefault(family_of(text), str(ip_address(text)))
    return list(by_family.values())


def is_complete(service: core.Service) -> bool:
    """Whether the Service has its IP families, and the addresses that they ask for."""
    spec = service.spec
    if spec.type == "ExternalName":
        return True
    if not spec.ipFamilyPolicy or not spec.ipFamilies or spec.clusterIPs[:1] != [spec.clusterIP]:
        return False
    if spec.clusterIP == HEADLESS:
        return all(family in FAMILIES for family in spec.ipFamilies)
    addresses = addresses_of(service)
    return addresses == list(spec.clusterIPs) and list(map(family_of, addresses)) == list(spec.ipFamilies)


def set_families(errors: FieldErrors, service: core.Service, networks: Sequence[Network]) -> None:
    """Completes ipFamilyPolicy and ipFamilies. Leaves out what the cluster lacks, and reports it."""
    spec = service.spec
    named = [family_of(address) for address in addresses_of(service)]
    offered = [*(f"IPv{each.version}" for each in networks), *named]
    asked = list(dict.fromkeys((*named, *spec.ipFamilies)))
    # A headless Service without a selector has hand-made endpoints, which may be of any family.
    is_free = spec.clusterIP == HEADLESS and not spec.selector
    if is_free:
        offered += FAMILIES
    if not spec.ipFamilyPolicy:
        spec.ipFamilyPolicy = REQUIRE_DUAL if is_free or len(asked) > 1 else SINGLE
    lacks = f"this cluster has only an {offered[0]} service range"
    for index, family in enumerate(asked):
        if family not in offered and spec.ipFamilyPolicy != PREFER_DUAL:
            errors.invalid(f"spec.ipFamilies[{index}]", family, f"{lacks}: leave ipFamilies out")
    families = [family for family in dict.fromkeys((*asked, *offered)) if family in offered]
    if spec.ipFamilyPolicy == REQUIRE_DUAL and len(families) < 2:
        errors.invalid("spec.ipFamilyPolicy", REQUIRE_DUAL, f"{lacks}: use {PREFER_DUAL}")
    spec.ipFamilies[:] = families[: 1 if spec.ipFamilyPolicy == SINGLE else 2]


def refusal(service: core.Service, address: str, ranges: ClusterRanges) -> str:
    """Why the Service cannot have an address even if it is free, "" if it can."""
    single = ip_network(address)
    if what := special_use(single):
        return f"it is a {what} address"
    for block in ranges.pods:
        if single[0] in block:
            return f"it is in the pod range {block}"
    if single[0] == ranges.api_address and (service.metadata.namespace, service.metadata.name) != API_SERVICE:
        return "it is kept for the service default/kubernetes"
    return ""


def bands(network: Network) -> tuple[range, range]:
    """Divides a range into two bands of offsets: one to allocate from first, and a reserved one.

    The reserved band is kept for manifests that name an address. Source: Kubernetes KEP-3070.
    """
    size = network.num_addresses
    kept = min(max(16, size // 16), 256) if size > 16 else 0
    return range(kept + 1, size - (network.version == 4)), range(1, kept + 1)


def record_of(service: core.Service, address: str) -> networking.IPAddress:
    """The IPAddress that says that the Service has an address."""
    made = networking.IPAddress()
    made.metadata.name = address
    made.metadata.labels[_MANAGED_BY_LABEL] = _MANAGED_BY
    made.metadata.labels["ipaddress.kubernetes.io/ip-family"] = family_of(address)
    parent = made.spec.parentRef
    parent.resource = "services"
    parent.namespace = service.metadata.namespace
    parent.name = service.metadata.name
    return made


def holder_of(record: networking.IPAddress) -> tuple[str, str] | None:
    """Namespace and name of the Service that has the address; None if something else has it."""
    parent = record.spec.parentRef
    return (parent.namespace, parent.name) if (parent.group, parent.resource) == ("", "services") else None


def is_allocated(record: networking.IPAddress) -> bool:
    """Whether a master has made the record, and not a user."""
    return record.metadata.labels.get(_MANAGED_BY_LABEL) == _MANAGED_BY
