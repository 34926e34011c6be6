"""The annotations by which a workload goes to zero replicas while it is unused, and wakes at a connection."""

from collections.abc import Iterable, Sequence
from typing import Any, Final

# On a workload: the idle time after which it goes to zero, such as "10m".
SLEEP_AFTER: Final = "orchestra.dev/sleep-after"
# On a workload that was put to sleep: the number of replicas with which it wakes.
ASLEEP: Final = "orchestra.dev/asleep"
# A write sets ASLEEP to this when its user asks for 0 replicas. It is never stored.
STAYS_DOWN: Final = "0"
# "true" on each EndpointSlice of a Service whose pods may sleep, whether they run or not. Agents watch the
# use of such a Service, and hold its connections while it has no ready endpoint.
WAKES: Final = "orchestra.dev/wakes"
# An agent holds a connection for at most this long.
HOLD_SECONDS: Final = 120


def replicas_in(text: str) -> int:
    """The number in a value of ASLEEP, or 0 if it is no number of replicas."""
    return int(text) if text.isascii() and text.isdecimal() and len(text) < 10 else 0


def waking_replicas(workload: Any) -> int:
    """The number of replicas with which a sleeping workload wakes, or 0 if it does not sleep."""
    replicas = replicas_in(workload.metadata.annotations.get(ASLEEP, ""))
    return replicas if replicas and not workload.spec.replicas else 0


def sleep_text(workload: Any) -> str:
    """Says that a workload sleeps and how it wakes, or is "" if it does not sleep."""
    replicas = waking_replicas(workload)
    return (
        f"asleep, and wakes with {replicas} replica{'s' * (replicas > 1)} at a connection" if replicas else ""
    )


def wakes(slices: Iterable[Any]) -> bool:
    """Whether these are the EndpointSlices of a Service whose pods may sleep."""
    return any(each.metadata.annotations.get(WAKES) == "true" for each in slices)


def is_waiting(slices: Sequence[Any]) -> bool:
    """Whether a connection to the Service of these slices would be held: its pods sleep, or are waking."""
    return wakes(slices) and not any(it.conditions.ready for each in slices for it in each.endpoints)


def wake(workload: Any) -> bool:
    """Gives a sleeping workload its replicas back, in place. Returns whether it slept."""
    replicas = waking_replicas(workload)
    if replicas:
        workload.spec.replicas = replicas
        del workload.metadata.annotations[ASLEEP]
    return bool(replicas)
