"""Reduces the problems to what a caller may read, and converts them for the API."""

from collections.abc import Iterable
from dataclasses import replace

from orchestra.aio.time_slicing import yield_if_due
from orchestra.features.diagnosis.control.formatting import sentence
from orchestra.features.diagnosis.control.permissions import CallerPermissions
from orchestra.objects.problems.problem import Problem, Right, Severity
from orchestra.pb import insight_v1_pb2 as pb
from orchestra.security.auth.model import Attributes


async def visible(
    problems: Iterable[Problem], permissions: CallerPermissions, namespace: str
) -> list[Problem]:
    """Returns those of a namespace and those of the cluster itself. With "", it returns those of all."""

    async def is_granted(right: Right) -> bool:
        # A request for all namespaces needs the right in all of them, so that the checks stay few.
        is_in_scope = not right.namespace or namespace in ("", right.namespace)
        scope = right.namespace and namespace
        return is_in_scope and await permissions.has(Attributes("list", right.group, right.resource, scope))

    shown = []
    for problem in problems:
        await yield_if_due(for_response=True)
        is_relevant = problem.severity and (not problem.namespace or namespace in ("", problem.namespace))
        if is_relevant and all([await is_granted(each) for each in problem.needs]):
            lacking = [each for each in problem.quotes if not await is_granted(each)]
            shown.append(_redacted(problem, lacking[0]) if lacking else problem)
    return shown


def _redacted(problem: Problem, lacking: Right) -> Problem:
    where = f" in the namespace {lacking.namespace}" if lacking.namespace else ""
    remedy = f"to see more, you need the right to list {lacking.resource}{where}"
    return replace(problem, cause=problem.redacted, remedy=remedy)


def message_of(problem: Problem) -> pb.Problem:
    return pb.Problem(
        id=problem.id,
        state=pb.BAD if problem.severity >= Severity.PROBLEM else pb.BUSY,
        is_fatal=problem.is_fatal,
        text=sentence(problem.cause),
        remedy=sentence(problem.remedy),
        subject=problem.subject.ref if problem.subject else None,
        since=problem.since,
        is_quiet=problem.is_quiet,
    )
