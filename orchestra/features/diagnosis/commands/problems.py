"""Fetches the leader's problems and prints them, in the same words for `status`, `why` and `doctor`."""

import re
import shlex
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Final

from orchestra.base.units import NS_PER_SECOND
from orchestra.cli.printing.tabs import printable
from orchestra.cli.session import Session
from orchestra.objects.printers.ages import human_duration
from orchestra.objects.times import format_seconds
from orchestra.pb import insight_v1_pb2 as pb

# The longest lists that the leader returns.
ITEMS_MAX: Final = 200
# The overview reports the static pods of one name, such as the proxy for Ingresses, as one application.
STATIC_PODS: Final = "StaticPods"
_LINES_MAX: Final = 6
# A younger problem may only have been seen for the first time.
_AGE_SECONDS_MIN: Final = 60
# The commands that are to be run on another machine get no flags.
_COMMAND: Final = re.compile(r"`(orchestra (?!doctor|agent)[^`]*)`")


async def own_overview(
    session: Session, fetch: Callable[[str], Awaitable[pb.OverviewUpdate]]
) -> pb.OverviewUpdate:
    """Fetches that of all namespaces, unless -n names one or the user may see only their own."""
    if not session.settings.is_namespace_explicit:
        overview = await fetch("")
        if "pods" not in overview.summary.hidden:
            return overview
    return await fetch(session.settings.namespace)


def name_of(ref: pb.Ref) -> str:
    return ref.name if ref.kind == STATIC_PODS else f"{ref.kind.lower()}/{ref.name}"


def cause_of(problem: pb.Problem) -> str:
    """Returns the subject and the cause."""
    subject = problem.subject
    where = f" in {subject.namespace}" if subject.namespace else ""
    return printable(f"{name_of(subject)}{where}: {problem.text}" if subject.name else problem.text)


def remedy_of(problem: pb.Problem, flags: Sequence[str]) -> str:
    """Returns the remedy, with flags such as --context in its commands."""
    return printable(
        _COMMAND.sub(lambda found: f"`{found[1]} {shlex.join(flags)}".rstrip() + "`", problem.remedy)
    )


def problem_lines(problems: Sequence[pb.Problem], session: Session) -> Iterator[str]:
    """Yields the first problems and warnings, each with its remedy."""
    for problem in problems[:_LINES_MAX]:
        age = int(session.now_ns() / NS_PER_SECOND - problem.since) if problem.since else 0
        since = f" (first seen {human_duration(age)} ago)" if age >= _AGE_SECONDS_MIN else ""
        yield f"{'Problem' if problem.state == pb.BAD else 'Warning'}: {cause_of(problem)}{since}"
        if problem.remedy:
            yield f"  {remedy_of(problem, session.cluster_flags)}"
    if len(problems) > _LINES_MAX:
        yield f"... and more: {shlex.join(['orchestra', 'doctor', *session.cluster_flags])}"


def problem_data(problem: pb.Problem) -> dict[str, object]:
    """Returns a problem for `-o json` and `-o yaml`."""
    return {
        "id": problem.id,
        "severity": "problem" if problem.state == pb.BAD else "warning",
        **ref_data(problem.subject),
        "text": problem.text,
        "remedy": problem.remedy,
        "since": format_seconds(int(problem.since)) if problem.since else None,
    }


def ref_data(ref: pb.Ref) -> dict[str, str]:
    return {"kind": ref.kind, "namespace": ref.namespace, "name": ref.name}
