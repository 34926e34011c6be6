"""The pace of a kind of writes: none has to wait until there are more than a rate allows."""

from orchestra.base.units import NS_PER_SECOND


class Pace:
    """A token bucket that may go into debt. Times are monotonic nanoseconds.

    It allows `per_second` writes, and at once those of `burst_seconds`. `debt_limit_ns` bounds the debt, for
    a caller that would rather exceed the rate than wait any longer.
    """

    def __init__(self, per_second: int, burst_seconds: int, debt_limit_ns: int | None = None) -> None:
        self._each_ns = NS_PER_SECOND // per_second
        self._burst_ns = burst_seconds * NS_PER_SECOND
        self._debt_limit_ns = debt_limit_ns
        # The time at which all writes so far are paid for.
        self._paid_ns: int | None = None

    def spend(self, now_ns: int, writes: int = 1) -> int:
        """Counts writes, and returns how long it takes until they are paid for."""
        full_ns = now_ns - self._burst_ns
        paid_ns = (full_ns if self._paid_ns is None else max(self._paid_ns, full_ns)) + writes * self._each_ns
        if self._debt_limit_ns is not None:
            paid_ns = min(paid_ns, now_ns + self._debt_limit_ns)
        self._paid_ns = paid_ns
        return max(0, paid_ns - now_ns)
