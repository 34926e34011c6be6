"""The rules for a Service's cluster IPs and IP families, and the IPAddress objects that record them.

Each allocated cluster IP has an IPAddress object that is named after it and refers to the Service.

Source: Kubernetes, pkg/registry/core/service/storage/alloc.go.
"""

from collections.abc import Sequence
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.objects.network.ranges import KUBERNETES, ClusterRanges, Network, special_use
from orchestra.objects.validation.addresses import FAMILIES, family_of
from orchestra.objects.validation.service_addresses import HEADLESS, PREFER_DUAL, REQUIRE_DUAL, SINGLE_STACK
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core, networking

# The namespace and name of the Service for the API server: default/kubernetes.
KUBERNETES_SERVICE_KEY: Final = ("default", KUBERNETES)
_MANAGED_BY_LABEL: Final = "ipaddress.kubernetes.io/managed-by"
_MANAGED_BY: Final = "ipallocator.k8s.io"


def addresses_of(service: core.Service | None) -> list[str]:
    """Returns the Service's cluster IPs in canonical form, which is the name of their IPAddress objects."""
    if service is None or service.spec.type == "ExternalName" or service.spec.clusterIP == HEADLESS:
        return []
    texts = (service.spec.clusterIP, *service.spec.clusterIPs)
    return list(dict.fromkeys(str(ip_address(text)) for text in texts if text))


def is_complete(service: core.Service) -> bool:
    """Whether the Service needs no allocation: it has its IP families, and a cluster IP for each of them.

    A headless Service needs only the families, and an ExternalName Service needs neither.
    """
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
    """Fills in the Service's ipFamilyPolicy and ipFamilies, in place.

    `networks` are the CIDRs from which cluster IPs are allocated. A family is available if it has such a
    CIDR, or if the Service already has a cluster IP of it. Any other family is left out, and is reported to
    `errors` unless the policy is PreferDualStack.
    """
    spec = service.spec
    address_families = [family_of(address) for address in addresses_of(service)]
    available = [*(f"IPv{each.version}" for each in networks), *address_families]
    requested = list(dict.fromkeys((*address_families, *spec.ipFamilies)))
    # The user writes the endpoints of a headless Service without a selector, so they may be of any family.
    allows_any_family = spec.clusterIP == HEADLESS and not spec.selector
    if allows_any_family:
        available += FAMILIES
    if not spec.ipFamilyPolicy:
        spec.ipFamilyPolicy = REQUIRE_DUAL if allows_any_family or len(requested) > 1 else SINGLE_STACK
    problem = f"this cluster has only an {available[0]} service range"
    for index, family in enumerate(requested):
        if family not in available and spec.ipFamilyPolicy != PREFER_DUAL:
            errors.invalid(f"spec.ipFamilies[{index}]", family, f"{problem}: leave ipFamilies out")
    families = [family for family in dict.fromkeys((*requested, *available)) if family in available]
    if spec.ipFamilyPolicy == REQUIRE_DUAL and len(families) < 2:
        errors.invalid("spec.ipFamilyPolicy", REQUIRE_DUAL, f"{problem}: use {PREFER_DUAL}")
    spec.ipFamilies[:] = families[: 1 if spec.ipFamilyPolicy == SINGLE_STACK else 2]


def why_address_forbidden(service: core.Service, address: str, ranges: ClusterRanges) -> str:
    """Returns why the Service may not have this cluster IP even if it is free, or "" if it may."""
    as_network = ip_network(address)
    if purpose := special_use(as_network):
        return f"it is a {purpose} address"
    for block in ranges.pods:
        if as_network[0] in block:
            return f"it is in the pod range {block}"
    if (
        as_network[0] == ranges.api_address
        and (service.metadata.namespace, service.metadata.name) != KUBERNETES_SERVICE_KEY
    ):
        return "it is kept for the service default/kubernetes"
    return ""


def allocation_bands(network: Network) -> tuple[range, range]:
    """Divides a service CIDR into two bands, and returns them as ranges of offsets from its first address.

    Automatic allocation uses the upper ("dynamic") band first, so that the lower ("static") band stays free
    for manifests that specify a cluster IP. The result is (dynamic, static). The sizes are from KEP-3070.
    """
    size = network.num_addresses
    static_size = min(max(16, size // 16), 256) if size > 16 else 0
    # The last address of an IPv4 range is its broadcast address.
    end = size - 1 if network.version == 4 else size
    return range(static_size + 1, end), range(1, static_size + 1)


def build_ip_address(service: core.Service, address: str) -> networking.IPAddress:
    """Builds the IPAddress object which records that `address` is allocated to the Service."""
    ip_object = networking.IPAddress()
    ip_object.metadata.name = address
    ip_object.metadata.labels[_MANAGED_BY_LABEL] = _MANAGED_BY
    ip_object.metadata.labels["ipaddress.kubernetes.io/ip-family"] = family_of(address)
    parent = ip_object.spec.parentRef
    parent.resource = "services"
    parent.namespace = service.metadata.namespace
    parent.name = service.metadata.name
    return ip_object


def owning_service(record: networking.IPAddress) -> tuple[str, str] | None:
    """Returns the namespace and name of the Service that owns the address, or None for any other owner."""
    parent = record.spec.parentRef
    return (parent.namespace, parent.name) if (parent.group, parent.resource) == ("", "services") else None


def is_created_by_allocator(record: networking.IPAddress) -> bool:
    """Whether Orchestra created the IPAddress object, as opposed to a user, according to its label."""
    return record.metadata.labels.get(_MANAGED_BY_LABEL) == _MANAGED_BY
