"""The taints of devices (dynamic resource allocation), and the tolerations of ResourceClaims.

A device gets taints from its driver, in its ResourceSlice, and from DeviceTaintRules.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from orchestra.pb import resource

NO_EXECUTE: Final = "NoExecute"
# A taint with any other effect, such as "None", only informs.
_BLOCKING_EFFECTS: Final = ("NoSchedule", NO_EXECUTE)


class DeviceId(NamedTuple):
    """The identity of a device in the cluster."""

    driver: str
    pool: str
    name: str

    def __str__(self) -> str:
        return "/".join(self)


def allocated_id(result: resource.DeviceRequestAllocationResult) -> DeviceId:
    """Returns the device of one result of an allocation."""
    return DeviceId(result.driver, result.pool, result.device)


def rule_taints(rules: Iterable[resource.DeviceTaintRule], device: DeviceId) -> list[resource.DeviceTaint]:
    """Returns the taints that the rules add to a device."""
    return [rule.spec.taint for rule in rules if _selects(rule, device)]


def _selects(rule: resource.DeviceTaintRule, device: DeviceId) -> bool:
    # As in Kubernetes, a rule without a selector selects nothing, and an empty selector selects everything.
    if not rule.spec.HasField("deviceSelector"):
        return False
    selector = rule.spec.deviceSelector
    return (
        (not selector.HasField("driver") or selector.driver == device.driver)
        and (not selector.HasField("pool") or selector.pool == device.pool)
        and (not selector.HasField("device") or selector.device == device.name)
    )


def _tolerates(toleration: resource.DeviceToleration, taint: resource.DeviceTaint) -> bool:
    if toleration.effect not in ("", taint.effect) or toleration.key not in ("", taint.key):
        return False
    return toleration.operator == "Exists" or toleration.value == taint.value


def allows_allocation(
    taints: Iterable[resource.DeviceTaint], tolerations: Sequence[resource.DeviceToleration]
) -> bool:
    """Whether a request with these tolerations may get a device with these taints."""
    return all(
        taint.effect not in _BLOCKING_EFFECTS or any(_tolerates(each, taint) for each in tolerations)
        for taint in taints
    )


def eviction_time(
    taints: Iterable[resource.DeviceTaint], tolerations: Sequence[resource.DeviceToleration]
) -> int | None:
    """Returns the Unix time at which a device's pods must be evicted: 0 for at once, None for never."""
    times = []
    for taint in taints:
        if taint.effect != NO_EXECUTE:
            continue
        matching = [each for each in tolerations if _tolerates(each, taint)]
        if not matching:
            return 0
        # As in Kubernetes, a toleration without a time limit takes precedence over all others.
        if all(each.HasField("tolerationSeconds") for each in matching):
            limit = min(each.tolerationSeconds for each in matching)
            times.append(taint.timeAdded.seconds + max(0, limit))
    return min(times, default=None)
