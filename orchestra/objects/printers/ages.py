"""Formats ages and durations as kubectl does.

A duration is printed with one or two units. For example, seconds are left out from 10 minutes on.
"""

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.times import ns_of
from orchestra.pb import meta


def human_duration(seconds: int) -> str:
    """Formats a duration like Kubernetes' HumanDuration, from which the thresholds are taken.

    Examples: `5s`, `119s`, `2m1s`, `12m`, `3h7m`, `26h`, `2d3h`, `9d`, `2y40d`.
    """
    # -1 is shown as 0s, to tolerate a little clock skew between machines.
    if seconds < -1:
        return "<invalid>"
    if seconds < 0:
        return "0s"
    if seconds < 120:
        return f"{seconds}s"
    minutes = seconds // 60
    hours = seconds // 3600
    if minutes < 10:
        return _two_units(minutes, "m", seconds % 60, "s")
    if minutes < 180:
        return f"{minutes}m"
    if hours < 8:
        return _two_units(hours, "h", minutes % 60, "m")
    if hours < 48:
        return f"{hours}h"
    if hours < 192:
        return _two_units(hours // 24, "d", hours % 24, "h")
    if hours < 24 * 365 * 2:
        return f"{hours // 24}d"
    if hours < 24 * 365 * 8:
        return _two_units(hours // 24 // 365, "y", hours // 24 % 365, "d")
    return f"{hours // 24 // 365}y"


def _two_units(large: int, large_unit: str, small: int, small_unit: str) -> str:
    return f"{large}{large_unit}{small}{small_unit}" if small else f"{large}{large_unit}"


def time_since(time: meta.Time | meta.MicroTime, now_ns: int) -> str:
    """Formats the time that has passed since a timestamp, or returns `<unknown>` if it is unset."""
    return time_since_ns(ns_of(time), now_ns)


def time_since_ns(then_ns: int, now_ns: int) -> str:
    """Formats the time that has passed since `then_ns`, or returns `<unknown>` if that is 0."""
    if not then_ns:
        return "<unknown>"
    elapsed_ns = now_ns - then_ns
    # Round toward zero, as Go's integer division does.
    return human_duration(elapsed_ns // NS_PER_SECOND if elapsed_ns >= 0 else -(-elapsed_ns // NS_PER_SECOND))


def age(metadata: meta.ObjectMeta, now_ns: int) -> str:
    """Formats the time that has passed since the object was created."""
    return time_since(metadata.creationTimestamp, now_ns)
