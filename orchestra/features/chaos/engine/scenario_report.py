"""The result of a scenario, as text and as JSON. Units: seconds since the first step."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import NamedTuple

from orchestra.features.chaos.engine.probe_plans import commonest_error, describe_target
from orchestra.features.chaos.engine.rehearsal_report import wrapped
from orchestra.features.chaos.engine.weaknesses import Weakness
from orchestra.features.chaos.model.specs import describe
from orchestra.objects.probe_traffic import Traffic
from orchestra.pb.faults_v1_pb2 import Fault, ProbeTarget


class PastFault(NamedTuple):
    fault: Fault
    start: float
    end: float


@dataclass(frozen=True, slots=True)
class ScenarioResult:
    seed: int
    faults: Sequence[PastFault]
    traffic: Sequence[tuple[ProbeTarget, Traffic]]
    longest_recovery: float
    # The expectations that have failed.
    failures: Sequence[str]
    # After a failure, those of the probed applications.
    weaknesses: Sequence[Weakness]


def report_text(result: ScenarioResult) -> str:
    """Returns what each probe has seen, and the overall result with its reasons."""
    lines = []
    for target, traffic in result.traffic:
        error = f" (mostly: {commonest_error(traffic)})" if traffic.failed else ""
        counts = f"{traffic.failed} of {traffic.requests} requests failed{error}"
        lines += wrapped(
            f"{describe_target(target)}: {counts}, longest gap {traffic.longest_gap:.2f} s", rest="  "
        )
    for failure in result.failures:
        lines += wrapped(failure, "FAILED: ", "  ")
    for weakness in result.weaknesses:
        lines += wrapped(str(weakness), "  ", "    ")
    lines.append(
        f"To repeat this run, add --seed={result.seed}."
        if result.failures
        else f"PASSED (seed {result.seed})."
    )
    return "\n".join(lines) + "\n"


def report_json(result: ScenarioResult) -> dict[str, object]:
    """Returns the JSON value of `-o json`."""
    return {
        "passed": not result.failures,
        "seed": result.seed,
        "failures": list(result.failures),
        "weaknesses": [asdict(each) for each in result.weaknesses],
        "longestRecoverySeconds": round(result.longest_recovery, 2),
        "faults": [
            {
                "id": fault.id,
                "description": describe(fault.spec),
                "startSeconds": round(start, 2),
                "endSeconds": round(end, 2),
            }
            for fault, start, end in result.faults
        ],
        "probes": [
            {
                "service": target.service,
                "address": describe_target(target),
                "requests": traffic.requests,
                "failedRequests": traffic.failed,
                "errors": dict(traffic.errors),
                "longestGapSeconds": round(traffic.longest_gap, 2),
            }
            for target, traffic in result.traffic
        ],
    }
