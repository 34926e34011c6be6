"""Devices with allowMultipleAllocations, and Kubernetes' rules for the newer fields of a ResourceSlice."""

import pytest

from orchestra.objects.devices.capacity import share_of
from orchestra.objects.validation.device_features import validate_device_features
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import resource
from tests.unit.control.scheduling.devices.making import DRIVER, claim, device, option, slice_of
from tests.unit.control.scheduling.devices.test_allocator import holding, needs_of, outcome


def quantities(**amounts: str) -> dict:
    return {name: {"string": amount} for name, amount in amounts.items()}


def shareable(name: str = "d", total: str = "8", policy: dict | None = None, **fields) -> resource.Device:
    capacity = {"m": {"value": {"string": total}, "requestPolicy": policy}}
    return device(name, {"allowMultipleAllocations": True, "capacity": capacity, **fields})


def part(amount: str, count: int = 1, **fields) -> dict:
    return option(count, capacity={"requests": quantities(m=amount)}, **fields)


def share(name: str, amount: str, of: str = "d") -> resource.ResourceClaim:
    return holding(name, of, shareID=name, consumedCapacity=quantities(m=amount))


def ranged(default: str, **bounds: str) -> dict:
    return {**quantities(default=default), "validRange": quantities(**bounds)}


def listed(default: str, *values: str) -> dict:
    return {**quantities(default=default), "validValues": [{"string": each} for each in values]}


@pytest.mark.parametrize(
    ("policy", "wanted", "expected"),
    [
        (None, "", "8Gi"),
        (None, "3Gi", "3Gi"),
        (None, "9Gi", None),
        (None, "-1", None),
        (None, "much", None),
        (listed("2", "2", "4"), "", "2"),
        (listed("2", "2", "4"), "3", "4"),
        (listed("2", "2", "4"), "5", None),
        (ranged("1Gi", min="1Gi", step="2Gi"), "1", "1Gi"),
        (ranged("1Gi", min="1Gi", step="2Gi"), "3Gi", "3Gi"),
        (ranged("1Gi", min="1Gi", step="2Gi"), "4Gi", "5Gi"),
        (ranged("1Gi", min="1Gi", step="2Gi"), "8Gi", None),
        (ranged("1", min="1", max="4"), "5", None),
        (ranged("200m", min="200m", step="100m", max="1"), "250m", "300m"),
        (ranged("1", min="1", step="0"), "2", "2"),
    ],
)
def test_a_policy_rounds_a_request_up(policy, wanted: str, expected: str | None) -> None:
    requirements = resource.CapacityRequirements(requests=quantities(m=wanted) if wanted else {})
    found = share_of(shareable(total="8Gi", policy=policy), DRIVER, requirements)
    assert (found and str(found["m"])) == expected


@pytest.mark.parametrize(
    ("wanted", "others", "expected"),
    [
        (claim("c", part("4")), [share("o", "4")], "d"),
        (
            claim("c", part("4")),
            [share("o", "4"), share("p", "1")],
            "too little free capacity for request r0",
        ),
        (claim("c"), [share("o", "1")], "too little free capacity for request r0"),
        (claim("c", part("4", adminAccess=True)), [share("o", "8")], "d"),
        (claim("c", part("9")), [], "no matching device for request r0"),
        (
            claim("c", option(capacity={"requests": quantities(x="1")})),
            [],
            "no matching device for request r0",
        ),
        (claim("c", part("4"), part("4")), [], "d d"),
        (claim("c", part("4"), part("5")), [], ""),
        (claim("c", [part("6"), part("3")], part("5")), [], "d d"),
        ([claim("c", part("4")), claim("e", part("4"))], [], "d d"),
        (claim("c", part("1", count=2)), [], "too few devices for request r0"),
        # An earlier release has allocated the whole device.
        (claim("c", part("1")), [holding("o", "d")], "too few free devices for request r0"),
        (claim("c", option(1, "device.allowMultipleAllocations")), [], "d"),
    ],
)
def test_claims_share_a_device_up_to_its_capacity(wanted, others, expected: str) -> None:
    assert outcome(wanted, slice_of("a1", shareable()), *others) == expected


def test_a_device_that_cannot_be_shared_is_taken_whole_if_it_is_large_enough() -> None:
    whole = slice_of("a1", shareable(allowMultipleAllocations=False))
    ((result,),) = (
        each.devices.results for each in needs_of(claim("c", part("4")), whole).allocations_on("a1")
    )
    assert (result.shareID, dict(result.consumedCapacity)) == ("", {})
    assert "no matching" in outcome(claim("c", part("9")), whole)
    assert "too few free" in outcome(claim("c", part("1")), whole, share("o", "1"))


def test_only_the_first_share_of_a_partition_takes_its_counters() -> None:
    counters = {"memory": {"value": {"string": "1"}}}
    consumes = [{"counterSet": "card", "counters": counters}]
    pool = [
        slice_of("a1", name="counters", count=2, sharedCounters=[{"name": "card", "counters": counters}]),
        slice_of("a1", *(shareable(each, consumesCounters=consumes) for each in "de"), count=2),
    ]
    assert outcome(claim("c", part("4"), part("4")), *pool) == "d d"
    assert outcome(claim("c", part("4")), *pool, share("o", "4", of="e")) == "e"
    assert outcome(claim("c", part("5")), *pool, share("o", "4", of="e")) == ""


@pytest.mark.parametrize(
    ("offered", "error"),
    [
        (shareable(policy=ranged("0.5", min="0.25", step="0.25", max="8")), ""),
        (shareable(policy=listed("2", "2", "4")), ""),
        (device("d", {"bindingConditions": ["Up"], "bindingFailureConditions": ["Down"]}), ""),
        (shareable(policy=listed("2", "2"), allowMultipleAllocations=False), "must be true"),
        (shareable(policy=listed("3", "2", "4")), "default value is not valid"),
        (shareable(policy=listed("2", "4", "2")), "ascending"),
        (shareable(policy=listed("2", "2", "9")), "larger than capacity"),
        (shareable(policy={"validRange": quantities(min="1")}), "required when validRange"),
        (shareable(policy=ranged("1", min="2")), "less than min"),
        (shareable(policy=ranged("2", min="1", step="2")), "not a multiple"),
        (shareable(policy=ranged("1", min="1", step="0")), "greater than zero"),
        (shareable(policy=ranged("1", min="one")), "validRange.min"),
        (device("d", {"bindingConditions": ["Up"]}), "bindingFailureConditions are required"),
        (device("d", {"bindingConditions": ["Up"], "bindingFailureConditions": ["Up"]}), "must not overlap"),
        (device("d", {"consumesCounters": [{"counterSet": "card"}]}), "counters: Required"),
    ],
)
def test_a_slice_is_validated_as_in_kubernetes(offered, error: str) -> None:
    errors = FieldErrors()
    validate_device_features(errors, slice_of("a1", offered).spec)
    found = list(map(str, errors.violations))
    assert len(found) == bool(error)
    assert error in "".join(found)
