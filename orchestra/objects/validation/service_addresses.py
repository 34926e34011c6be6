"""Normalizes and validates a Service's cluster IPs and IP families.

These rules hold in every cluster. Those that depend on the cluster's address ranges are in
`orchestra.objects.network.cluster_ips`.
"""

from ipaddress import ip_address
from typing import Final

from orchestra.objects import names
from orchestra.objects.validation.addresses import FAMILIES, family_of, ip_field_problem, ip_problem
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

# The clusterIP of a headless Service.
HEADLESS: Final = "None"
# The values of ipFamilyPolicy.
SINGLE_STACK = "SingleStack"
PREFER_DUAL = "PreferDualStack"
REQUIRE_DUAL = "RequireDualStack"


def normalize_addresses(spec: core.ServiceSpec) -> None:
    """Writes cluster IPs in their canonical form, and clears the IP families of an ExternalName Service."""
    spec.clusterIPs[:] = [_canonical(text) for text in spec.clusterIPs]
    first = spec.clusterIP or next(iter(spec.clusterIPs), "")
    if first:
        spec.clusterIP = _canonical(first)
    if spec.type == "ExternalName":
        spec.ClearField("ipFamilies")
        spec.ClearField("ipFamilyPolicy")


def _canonical(text: str) -> str:
    return text if ip_problem(text) else str(ip_address(text))


def keep_addresses(new: core.ServiceSpec, old: core.ServiceSpec) -> None:
    """Copies the allocated cluster IPs and IP families into an updated spec that leaves them out.

    A Service that becomes ExternalName loses its addresses, and one that becomes SingleStack its second one.
    """
    normalize_addresses(new)
    if old.type == "ExternalName" or (new.clusterIP and new.clusterIP != old.clusterIP):
        return
    if new.type == "ExternalName":
        new.ClearField("clusterIP")
        new.ClearField("clusterIPs")
        return
    if old.clusterIP:
        new.clusterIP = old.clusterIP
    if old.ipFamilyPolicy and not new.ipFamilyPolicy:
        new.ipFamilyPolicy = old.ipFamilyPolicy
    if new.ipFamilyPolicy == old.ipFamilyPolicy == PREFER_DUAL and set(new.ipFamilies) > set(old.ipFamilies):
        # The update asks for IPv4 and IPv6, but the Service was given only one, as in a single-stack cluster.
        # Keep that one, so that applying the same manifest again changes nothing.
        new.ipFamilies[:] = old.ipFamilies
    # If a new list is empty or is the beginning of the old one, fill in the rest from the old one.
    length_max = 1 if new.ipFamilyPolicy == SINGLE_STACK else 2
    for new_values, old_values in ((new.clusterIPs, old.clusterIPs), (new.ipFamilies, old.ipFamilies)):
        if new_values[:] == old_values[: len(new_values)]:
            new_values[:] = old_values[:length_max]


def validate_addresses(errors: FieldErrors, spec: core.ServiceSpec) -> None:
    """Checks externalName, clusterIP, clusterIPs, ipFamilies and ipFamilyPolicy."""
    if spec.type == "ExternalName":
        if spec.clusterIP:
            errors.with_kubernetes_path("spec.clusterIP", "spec.clusterIPs").forbidden(
                "spec.clusterIP", "may not be set when `type` is 'ExternalName'"
            )
        errors.check_required("spec.externalName", spec.externalName.rstrip("."), names.dns_subdomain)
        return
    errors.one_of_if_set(
        "spec", spec, field="ipFamilyPolicy", supported=(PREFER_DUAL, REQUIRE_DUAL, SINGLE_STACK)
    )
    seen = set[str]()
    for index, family in enumerate(spec.ipFamilies):
        if family not in FAMILIES:
            errors.not_supported(f"spec.ipFamilies[{index}]", family, FAMILIES)
        errors.unique(f"spec.ipFamilies[{index}]", family, seen)
    if spec.ipFamilyPolicy == SINGLE_STACK and max(len(spec.ipFamilies), len(spec.clusterIPs)) > 1:
        why = f"must be '{REQUIRE_DUAL}' or '{PREFER_DUAL}' for two IP families"
        errors.invalid("spec.ipFamilyPolicy", SINGLE_STACK, why)
    if spec.clusterIP and spec.clusterIPs and spec.clusterIPs[0] != spec.clusterIP:
        errors.invalid("spec.clusterIPs[0]", spec.clusterIPs[0], "must be the same as spec.clusterIP")
    addresses = [spec.clusterIP, *spec.clusterIPs[1:]] if spec.clusterIP else spec.clusterIPs[:]
    if addresses[:1] != [HEADLESS]:
        _validate_cluster_ips(errors, addresses, spec.ipFamilies[:])
    elif spec.type in ("NodePort", "LoadBalancer"):
        _invalid_address(errors, 0, HEADLESS, f"may not be set to 'None' for {spec.type} services")
    elif len(addresses) > 1:
        errors.invalid("spec.clusterIPs", addresses, "'None' must be the first and only value")


def address_path(index: int) -> str:
    """Returns the field path of a Service's first (index 0) or second cluster IP."""
    return f"spec.clusterIPs[{index}]" if index else "spec.clusterIP"


def _invalid_address(errors: FieldErrors, index: int, address: str, detail: str) -> None:
    """Reports an invalid cluster IP. Kubernetes reports even the first address as an item of clusterIPs."""
    path = address_path(index)
    errors.with_kubernetes_path(path, f"spec.clusterIPs[{index}]").invalid(path, address, detail)


def _validate_cluster_ips(errors: FieldErrors, addresses: list[str], families: list[str]) -> None:
    seen = set[str]()
    for index, address in enumerate(addresses):
        problem = ip_field_problem(address)
        if problem is not None:
            _invalid_address(errors, index, address, problem)
            continue
        family = family_of(address)
        if family in seen:
            _invalid_address(errors, index, address, "may specify no more than one IP for each IP family")
        elif index < len(families) and families[index] != family:
            _invalid_address(errors, index, address, f"must be of the family in spec.ipFamilies[{index}]")
        seen.add(family)


def validate_addresses_update(errors: FieldErrors, new: core.ServiceSpec, old: core.ServiceSpec) -> None:
    """Checks that an update changes no cluster IP. It may add or remove the second one."""
    if "ExternalName" in (new.type, old.type) or not old.clusterIP:
        return
    pairs = zip((new.clusterIP, *new.clusterIPs[1:]), (old.clusterIP, *old.clusterIPs[1:]), strict=False)
    for index, (address, old_value) in enumerate(pairs):
        if address != _canonical(old_value):
            _invalid_address(errors, index, address, "field is immutable: it may not change once set")
