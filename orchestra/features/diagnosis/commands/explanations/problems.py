"""Collects the problems of the cluster's workloads, Ingresses, Gateways and Services for `orchestra doctor`.

It asks the leader first for an overview, which lists the problems, and then for each problem's chain of
causes.
"""

import re
import shlex
from collections.abc import Callable
from typing import Final

from orchestra.base.errors import ApiError, DeadlineExceeded, Unavailable
from orchestra.cli.printing.tabs import printable
from orchestra.cli.session import Session
from orchestra.features.diagnosis.commands.explanations.diagnosis import diagnosis_lines, with_logs
from orchestra.features.diagnosis.commands.print_status import problem_lines
from orchestra.objects.findings.finding import Finding
from orchestra.pb import insight_v1_pb2 as pb

# The most problems that an overview returns. Only the first _EXPLAINED_MAX get their chain of causes.
_PROBLEMS_MAX: Final = 200
_EXPLAINED_MAX: Final = 20
_SUMMARY_SECONDS: Final = 5.0
# The doctor has its own findings for the other problems outside of namespaces.
_KNOWN_ONLY_TO_LEADER: Final = re.compile("node/.+/disk(/.*)?|notification/.+|check/.+|data/.+|network/.+")
# The overview reports static pods with the same name on different nodes as one subject of this made-up kind.
_STATIC_PODS: Final = "StaticPods"


async def problem_findings(session: Session, on_skipped: Callable[[str], None]) -> list[Finding]:
    """Returns a finding for each problem. Calls `on_skipped` with what was not checked. Raises: ApiError."""
    try:
        summary = await session.client.summary(problems=_PROBLEMS_MAX)
    except (Unavailable, DeadlineExceeded) as error:
        # This happens during a leader election, for example. The doctor still prints its other findings.
        on_skipped(f"applications and routes ({error.message})")
        return []
    # A user who may not list the pods of all namespaces may still be allowed to list those of the current
    # namespace.
    if "pods" in summary.hidden:
        namespace = session.settings.namespace
        summary = await session.client.summary(namespace, problems=_PROBLEMS_MAX)
        where = "" if "pods" in summary.hidden else f" outside the namespace {namespace}"
        on_skipped(f"applications and routes{where} (your role does not allow it)")
    if len(summary.problems) == _PROBLEMS_MAX:
        on_skipped(f"further applications and routes (only the first {_PROBLEMS_MAX} problems are listed)")
    of_leader = [
        Finding(
            printable(_as_clause(each.text)), printable(_as_clause(each.remedy)), is_fatal=False, id=each.id
        )
        for each in summary.problems
        if not each.subject.name and _KNOWN_ONLY_TO_LEADER.fullmatch(each.id)
    ]
    problems = [each for each in summary.problems if each.subject.namespace]
    return of_leader + await session.gather(
        _finding(session, each, is_explained=index < _EXPLAINED_MAX) for index, each in enumerate(problems)
    )


def _as_clause(sentence: str) -> str:
    return sentence[:1].lower() + sentence[1:].removesuffix(".")


async def other_problem_lines(session: Session, namespace: str) -> list[str]:
    """Returns the problems that no chain of causes leads to, such as a failed backup or a filling disk."""
    try:
        summary = await session.client.summary(namespace, problems=_PROBLEMS_MAX, timeout=_SUMMARY_SECONDS)
    except ApiError as error:
        return [f"The cluster's other problems were not checked: {error.message}"]
    problems = [each for each in summary.problems if not each.subject.name and not each.is_quiet]
    return (
        ["", "The cluster also reports:", *problem_lines(problems, session.cluster_flags)] if problems else []
    )


async def _finding(session: Session, problem: pb.Problem, *, is_explained: bool) -> Finding:
    subject = problem.subject
    kind = subject.kind.lower()
    words = ["get", "pods"] if subject.kind == _STATIC_PODS else ["why", f"{kind}/{subject.name}"]
    remedy = f"see `{shlex.join(['orchestra', *words, '-n', subject.namespace, *session.cluster_flags])}`"
    if problem.remedy:
        remedy = _as_clause(problem.remedy)
        if remedy.endswith("`") and session.cluster_flags:
            # The remedy ends with a command in backticks. Append the flags to that command.
            remedy = f"{remedy[:-1]} {shlex.join(session.cluster_flags)}`"
    details: list[str] = []
    if is_explained:
        try:
            diagnosis = await with_logs(session, await session.client.explain(subject))
        except ApiError as error:
            details = [f"It cannot be explained: {error.message}"]
        else:
            # A chain with neither a pod nor a warning Event would only repeat the finding's text, so it is
            # not shown.
            if any(step.ref.kind == "Pod" or step.events for step in diagnosis.steps):
                details = diagnosis_lines(diagnosis, subject.namespace, session.cluster_flags)
    text = f"{kind} {subject.namespace}/{subject.name}: {problem.text.removesuffix('.')}"
    # An object's content could otherwise control the terminal.
    return Finding(printable(text), printable(remedy), is_fatal=False, details=tuple(details))
