"""Recognizes requests and limits whose unit is the mistake, such as `cpu: 500` for 500m. It is pure."""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.control.scheduling.formatting import MIB, amount_text, is_bytes
from orchestra.features.diagnosis.control.advice.request_sizing import WHOLE_POD, resources_in
from orchestra.objects.pods.resources import amount_of, amounts_of
from orchestra.objects.quantity import canonical, parse_quantity
from orchestra.pb import core

# Up to this many times the largest node, a request may be meant for a larger machine.
_PLAUSIBLE_FACTOR: Final = 4
# The least that a correction may leave. `cpu: 16` and `memory: 32Gi` are more likely meant as written.
_CORRECTED_MIN: Final = {"cpu": 50, "memory": 50 * MIB, "ephemeral-storage": 50 * MIB}
# No program starts with less memory.
_MEMORY_BYTES_MIN: Final = 64 << 10
# Up to this, a plain number for memory stands for Gi, and above it for Mi.
_GIB_NUMBER_MAX: Final = 16
_LARGE_SERVER: Final = {"cpu": 128_000, "memory": 1 << 40, "ephemeral-storage": 16 << 40}
_LARGE_SERVER_DEVICES: Final = 16


class WrongUnit(NamedTuple):
    """One resource of one container, or of WHOLE_POD."""

    container: str
    resource: str
    # The corrected quantities, or "" for one that stays as it is.
    request: str
    limit: str
    # Whether the request fits no node. Otherwise a quantity is too small, which leaves the pod schedulable.
    is_too_large: bool
    # Such as "Container web's cpu request of 500 is more than any node has, and probably means 500m."
    sentence: str

    def correct(self, spec: core.PodSpec) -> None:
        """Adds no request to a template that leaves it to default to the limit."""
        if (resources := resources_in(spec).get(self.container)) is None:
            return
        for quantities, corrected in ((resources.requests, self.request), (resources.limits, self.limit)):
            if corrected and self.resource in quantities:
                quantities[self.resource].string = corrected


def largest_allocatable(nodes: Iterable[core.Node]) -> dict[str, int]:
    """Returns the largest amount of each resource that any node has."""
    largest: dict[str, int] = {}
    for node in nodes:
        for resource, amount in amounts_of(node.status.allocatable).items():
            largest[resource] = max(amount, largest.get(resource, 0))
    return largest


def find_wrong_units(spec: core.PodSpec, largest: Mapping[str, int]) -> list[WrongUnit]:
    """`spec` is that of a pod, whose requests have their defaults. `largest` is `largest_allocatable`."""
    found = (
        _wrong_unit(name, resource, resources, largest.get(resource, 0))
        for name, resources in resources_in(spec).items()
        for resource in _CORRECTED_MIN
        if resource in resources.requests
    )
    return [each for each in found if each is not None]


def is_absurd(resource: str, amount: int, largest: Mapping[str, int]) -> bool:
    """Whether a node with this amount would exceed both a large server and twice the largest node."""
    other = _LARGE_SERVER["memory"] if is_bytes(resource) else _LARGE_SERVER_DEVICES
    return amount > max(_LARGE_SERVER.get(resource, other), 2 * largest.get(resource, 0))


def _wrong_unit(
    container: str, resource: str, resources: core.ResourceRequirements, largest: int
) -> WrongUnit | None:
    written = resources.requests[resource].string
    written_limit = resources.limits[resource].string if resource in resources.limits else ""
    plausible = max(largest, min(_PLAUSIBLE_FACTOR * largest, _LARGE_SERVER[resource]))
    is_too_large = 0 < plausible < amount_of(resource, written)
    if is_too_large:
        request = _in_smaller_unit(resource, written, largest)
        limit = written_limit and _in_smaller_unit(resource, written_limit, _PLAUSIBLE_FACTOR * largest)
        why = "is more than any node has"
    elif resource == "memory":
        request = _in_larger_unit(written)
        limit = written_limit and _in_larger_unit(written_limit)
        why = "counts thousandths of a byte" if written.endswith("m") else "counts bytes"
    else:
        return None
    new_limit = limit or written_limit
    if not request or (new_limit and amount_of(resource, request) > amount_of(resource, new_limit)):
        return None
    whose = "The pod's" if container == WHOLE_POD else f"Container {container}'s"
    sentence = f"{whose} {resource} request of {written} {why}, and probably means {request}."
    return WrongUnit(container, resource, request, limit, is_too_large, sentence)


def _in_smaller_unit(resource: str, written: str, amount_max: int) -> str:
    """Returns the same number in the next smaller unit, or "" if that is implausible too."""
    amount = amount_of(resource, written)
    is_binary = written.endswith("i")
    if resource == "cpu" and written.endswith(("M", "Mi")):
        # The suffix stands for `m`.
        amount //= 1000 * (MIB if is_binary else 1_000_000)
    elif resource == "cpu" and not written.endswith("m"):
        amount //= 1000
    elif resource != "cpu":
        amount //= 1024 if is_binary else 1000
    if not _CORRECTED_MIN[resource] <= amount <= amount_max:
        return ""
    return amount_text(resource, amount) if is_binary or resource == "cpu" else canonical(str(amount))


def _in_larger_unit(written: str) -> str:
    """Returns what a tiny memory quantity, such as Docker's 512m, has meant, or "" for any other."""
    quantity = parse_quantity(written)
    if not 0 < quantity.value() < _MEMORY_BYTES_MIN:
        return ""
    number = quantity.milli() if written.endswith("m") else quantity.value()
    return canonical(f"{number}Gi" if number <= _GIB_NUMBER_MAX else f"{number}Mi")
