"""Validates the resource requests, limits and claims of containers and of whole pods.

Source: Kubernetes' validateResourceRequirements and validatePodResources.
"""

from collections.abc import Mapping

from orchestra.objects import names
from orchestra.objects.pods.resources import amount_of, containers_amounts, is_extended, is_pod_level
from orchestra.objects.quantity import NANO, Quantity, parse_quantity
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core, meta

_HUGE_PAGES_PREFIX = "hugepages-"
_STANDARD_RESOURCES = ("cpu", "memory", "ephemeral-storage")


def may_overcommit(name: str) -> bool:
    """Whether the request for a resource may be below its limit."""
    return not is_extended(name) and not name.startswith(_HUGE_PAGES_PREFIX)


def validate_resources(errors: FieldErrors, resources: core.ResourceRequirements, path: str) -> None:
    """Checks each request and limit, and that each request is consistent with its limit."""
    requests = validate_resource_list(errors, resources.requests, f"{path}.requests")
    limits = validate_resource_list(errors, resources.limits, f"{path}.limits")
    for name, request in requests.items():
        item_path = f"{path}.requests[{name}]"
        text = resources.requests[name].string
        if name in limits and request > limits[name]:
            limit = resources.limits[name].string
            why = f"must be less than or equal to {name} limit of {limit}: lower the request, or remove it"
            errors.with_kubernetes_path(item_path, f"{path}.requests").invalid(item_path, text, why)
        elif may_overcommit(name):
            continue
        elif name not in resources.limits:
            errors.required(f"{path}.limits", "Limit must be set for non overcommitable resources")
        elif name in limits and request != limits[name]:
            why = f"must be equal to {name} limit of {limits[name]}"
            errors.with_kubernetes_path(item_path, f"{path}.requests").invalid(item_path, text, why)
    used = {*requests, *limits}
    if any(name.startswith(_HUGE_PAGES_PREFIX) for name in used) and used.isdisjoint(("cpu", "memory")):
        errors.forbidden(path, "HugePages require cpu or memory")


def validate_resource_list(
    errors: FieldErrors, amounts: Mapping[str, meta.Quantity], path: str
) -> dict[str, Quantity]:
    """Checks the names and amounts of resources. Returns the amounts that are valid."""
    valid = {}
    for name, quantity in sorted(amounts.items()):
        item_path = f"{path}[{name}]"
        validate_resource_name(errors, name, item_path)
        amount = errors.quantity(item_path, quantity.string)
        if amount is None:
            continue
        valid[name] = amount
        if is_extended(name) and amount.nanos % NANO:
            errors.invalid(item_path, quantity.string, "must be an integer")
        elif name.startswith(_HUGE_PAGES_PREFIX) and not _is_whole_pages(name, amount):
            errors.invalid(item_path, quantity.string, f"is not positive integer multiple of {name}")
    return valid


def validate_resource_name(errors: FieldErrors, name: str, path: str) -> None:
    """Checks the name of a resource that a container can ask for."""
    if name in _STANDARD_RESOURCES or not errors.check(path, name, names.qualified_name):
        return
    if "/" not in name and not name.startswith(_HUGE_PAGES_PREFIX):
        known = "cpu, memory, ephemeral-storage, hugepages-<size>, or a name with a domain (example.com/name)"
        errors.invalid(path, name, f"must be {known}")
    elif is_extended(name) and name.startswith("requests."):
        errors.invalid(path, name, "doesn't follow extended resource name standard")


def _is_whole_pages(name: str, amount: Quantity) -> bool:
    try:
        size = parse_quantity(name.removeprefix(_HUGE_PAGES_PREFIX)).nanos
    except ValueError:
        return False
    return size > 0 and amount.nanos % size == 0


def validate_claims(
    errors: FieldErrors, resources: core.ResourceRequirements, pod_claim_names: set[str], path: str
) -> None:
    """Checks a container's references to ResourceClaims. `pod_claim_names` are from spec.resourceClaims."""
    # By claim name: the claim's device requests that earlier references have named.
    seen: dict[str, set[str]] = {}
    for index, claim in enumerate(resources.claims):
        item_path = f"{path}.claims[{index}]"
        requests = seen.setdefault(claim.name, set())
        if not claim.name:
            errors.required(item_path)
        elif claim.name not in pod_claim_names:
            errors.not_found(item_path, claim.name)
        if claim.request:
            errors.check(f"{item_path}.request", claim.request, names.dns_label)
        # An empty `request` refers to the whole claim, so it overlaps any other reference to that claim.
        if requests and (not claim.request or "" in requests or claim.request in requests):
            errors.duplicate(item_path, claim.name)
        requests.add(claim.request)


def _has_only_valid_quantities(spec: core.PodSpec) -> bool:
    """Whether the amounts of a pod and its containers can be added and compared."""
    errors = FieldErrors()
    lists = [spec.overhead]
    for resources in (spec.resources, *(each.resources for each in (*spec.initContainers, *spec.containers))):
        lists += (resources.requests, resources.limits)
    return all(errors.quantity("", each.string) is not None for amounts in lists for each in amounts.values())


def validate_pod_resources(errors: FieldErrors, spec: core.PodSpec, path: str) -> None:
    """Checks the pod-level resources, and that they cover the requests and limits of the containers."""
    pod_resources = spec.resources
    path = f"{path}.resources"
    validate_resources(errors, pod_resources, path)
    if pod_resources.claims:
        errors.forbidden(f"{path}.claims", "claims may not be set for Resources at pod-level")
    for field, amounts in (("requests", pod_resources.requests), ("limits", pod_resources.limits)):
        for name in sorted(amounts):
            if not is_pod_level(name):
                errors.not_supported(f"{path}.{field}[{name}]", name, ("cpu", _HUGE_PAGES_PREFIX, "memory"))
    if not _has_only_valid_quantities(spec):
        return
    # `total` is the containers' effective request: in millicores for cpu, and in whole units for other
    # resources.
    for name, total in sorted(containers_amounts(spec).items()):
        if name not in pod_resources.requests:
            continue
        text = pod_resources.requests[name].string
        if total > amount_of(name, text):
            why = "must be greater than or equal to aggregate container requests"
            errors.invalid(f"{path}.requests[{name}]", text, why)
    for index, container in enumerate(spec.containers):
        for name, limit in sorted(container.resources.limits.items()):
            if name not in pod_resources.limits:
                continue
            pod_limit = pod_resources.limits[name].string
            if parse_quantity(limit.string) > parse_quantity(pod_limit):
                why = f"must be less than or equal to pod limits of {pod_limit}"
                errors.invalid(f"{path}.containers[{index}][{name}].limits", limit.string, why)
