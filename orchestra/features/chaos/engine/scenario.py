"""A chaos scenario, and the evaluation of its expectations. Units: seconds."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple, TypeAlias

from orchestra.features.chaos.engine.targets import Target
from orchestra.objects.probe_traffic import Traffic
from orchestra.pb.faults_v1_pb2 import FaultSpec

FAULT_SECONDS_DEFAULT: Final = 30.0
RECOVERY_SECONDS_DEFAULT: Final = 120.0


@dataclass(frozen=True, slots=True)
class FaultStep:
    line: int
    target: Target
    # Without a target.
    spec: FaultSpec
    seconds: float
    # Whether the next step begins as soon as the fault has taken effect.
    background: bool = False
    spare_master: bool = False


@dataclass(frozen=True, slots=True)
class Wait:
    seconds: float


@dataclass(frozen=True, slots=True)
class Repeat:
    times: int
    steps: "tuple[Step, ...]"


Step: TypeAlias = FaultStep | Wait | Repeat


class Limits(NamedTuple):
    """What is expected of a Service. None means no limit."""

    longest_gap: float | None = None
    failed_requests: int | None = None
    # From 0 to 1.
    failed_share: float | None = None


class ServiceProbe(NamedTuple):
    line: int
    service: str
    # 0 and None leave the choice to the Service and its pods. The path "" asks for TCP connections.
    port: int = 0
    path: str | None = None
    limits: Limits = Limits()


@dataclass(frozen=True, slots=True)
class Scenario:
    # The file's name, for messages.
    source: str
    steps: tuple[Step, ...]
    probes: tuple[ServiceProbe, ...] = ()
    seed: int | None = None
    namespace: str = ""
    recovery: float = RECOVERY_SECONDS_DEFAULT


def unrolled(steps: Sequence[Step]) -> Iterator[FaultStep | Wait]:
    """Yields the steps in the order in which they run."""
    for step in steps:
        if isinstance(step, Repeat):
            for _ in range(step.times):
                yield from unrolled(step.steps)
        else:
            yield step


def count_steps(steps: Sequence[Step]) -> int:
    """Returns how many steps `unrolled` would yield."""
    return sum(each.times * count_steps(each.steps) if isinstance(each, Repeat) else 1 for each in steps)


def violations(limits: Limits, traffic: Traffic, *, is_final: bool) -> Iterator[str]:
    """Yields the expectations that the traffic has failed. A share can still fall until the run's end."""
    if limits.longest_gap is not None and traffic.longest_gap > limits.longest_gap:
        extent = "" if is_final else "at least "
        gap = f"no request succeeded for {extent}{traffic.longest_gap:.2f} s"
        yield f"{gap}; longest-gap is {limits.longest_gap:g} s"
    failed = f"{traffic.failed} of {traffic.requests} requests failed"
    if limits.failed_requests is not None and traffic.failed > limits.failed_requests:
        yield f"{failed}; failed-requests is {limits.failed_requests}"
    share = limits.failed_share
    if is_final and share is not None and traffic.failed > share * traffic.requests:
        yield f"{failed} ({traffic.failed / traffic.requests:.1%}); failed-requests is {share * 100:g}%"
