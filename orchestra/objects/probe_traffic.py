"""Counts the requests of a traffic probe, and finds the times in which none succeeded."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from orchestra.pb import faults_v1_pb2 as pb

# A shorter gap between two successful requests is not listed as an outage: TCP needs a second to retransmit a
# lost SYN, and the requests after it succeed meanwhile.
OUTAGE_SECONDS_MIN: Final = 1.0
_OUTAGES_MAX: Final = 1000
# Further kinds of errors are counted together.
_ERRORS_MAX: Final = 20


class Outage(NamedTuple):
    """A time in which no request succeeded. Units: seconds since the probe's start."""

    start: float
    end: float


@dataclass(frozen=True, slots=True, repr=False)
class Traffic:
    """What a probe has seen of one Service. Units: seconds."""

    duration: float
    requests: int
    # How many requests have failed with each error.
    errors: Mapping[str, int]
    # The longest time in which no request succeeded, counting from the probe's start and until its end.
    longest_gap: float
    outages: tuple[Outage, ...]

    @property
    def failed(self) -> int:
        """The number of failed requests."""
        return sum(self.errors.values())

    def __repr__(self) -> str:
        text = f"{self.failed} of {self.requests} requests failed, longest gap {self.longest_gap:.2f} s"
        errors = ", ".join(f"{count} × {error}" for error, count in Counter(self.errors).most_common(3))
        return f"<{text}: {errors}>" if errors else f"<{text}>"

    def to_message(self) -> pb.ProbeResult:
        """Converts the results to a protobuf message."""
        return pb.ProbeResult(
            duration_ms=round(self.duration * 1000),
            requests=self.requests,
            errors=self.errors,
            longest_gap_ms=round(self.longest_gap * 1000),
            outages=[
                pb.Outage(start_ms=round(start * 1000), end_ms=round(end * 1000))
                for start, end in self.outages
            ],
        )

    @classmethod
    def from_message(cls, result: pb.ProbeResult) -> "Traffic":
        """The inverse of `to_message`."""
        outages = tuple(Outage(each.start_ms / 1000, each.end_ms / 1000) for each in result.outages)
        return cls(
            result.duration_ms / 1000,
            result.requests,
            dict(result.errors),
            result.longest_gap_ms / 1000,
            outages,
        )


class TrafficCounter:
    """Adds up requests in the order of their ends, in bounded memory. Units: seconds since the start."""

    def __init__(self) -> None:
        self._requests = 0
        self._errors: Counter[str] = Counter()
        self._last_success = 0.0
        self._longest_gap = 0.0
        self._outages: list[Outage] = []

    def succeed(self, now: float) -> None:
        """Counts a request that has just succeeded."""
        self._requests += 1
        gap = now - self._last_success
        self._longest_gap = max(self._longest_gap, gap)
        if gap >= OUTAGE_SECONDS_MIN and len(self._outages) < _OUTAGES_MAX:
            self._outages.append(Outage(self._last_success, now))
        self._last_success = now

    def fail(self, error: str) -> None:
        """Counts a failed request."""
        self._requests += 1
        has_room = error in self._errors or len(self._errors) < _ERRORS_MAX
        self._errors[error if has_room else "other errors"] += 1

    def traffic(self, now: float) -> Traffic:
        """Returns the results so far. The time since the last success counts as a gap."""
        gap = max(0.0, now - self._last_success)
        ongoing = [Outage(self._last_success, now)] if gap >= OUTAGE_SECONDS_MIN else []
        longest_gap = max(self._longest_gap, gap)
        return Traffic(now, self._requests, dict(self._errors), longest_gap, (*self._outages, *ongoing))
