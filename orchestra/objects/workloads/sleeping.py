"""The annotations by which a workload goes to zero replicas while it is unused, and wakes at a connection."""

from typing import Any, Final

# On a workload: the idle time after which it goes to zero, such as "10m".
SLEEP_AFTER: Final = "orchestra.dev/sleep-after"
# On a workload that was put to sleep: the number of replicas with which it wakes.
ASLEEP: Final = "orchestra.dev/asleep"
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


def wake(workload: Any) -> bool:
    """Gives a sleeping workload its replicas back, in place. Returns whether it slept."""
    replicas = waking_replicas(workload)
    if replicas:
        workload.spec.replicas = replicas
        del workload.metadata.annotations[ASLEEP]
    return bool(replicas)
