"""A `Clock` that a test moves itself."""

from orchestra.base.units import NS_PER_SECOND


class ManualClock:
    """Ignores the event loop's time, and moves only when `advance` is called."""

    def __init__(self, wall_ns: int = 1_700_000_000 * NS_PER_SECOND, monotonic_ns: int = 0) -> None:
        self._wall_ns = wall_ns
        self._monotonic_ns = monotonic_ns

    def wall_ns(self) -> int:
        return self._wall_ns

    def monotonic_ns(self) -> int:
        return self._monotonic_ns

    def advance(self, seconds: float) -> None:
        """Moves the wall time and the monotonic time forward."""
        step = int(seconds * NS_PER_SECOND)
        self._wall_ns += step
        self._monotonic_ns += step
