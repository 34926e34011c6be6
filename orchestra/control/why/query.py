"""Answers the question for some pods and workloads: reads the cluster, rehearses, measures and advises."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from orchestra.base.records import dataclass
from orchestra.control.scheduling.advice.explanation import SchedulingExplanation, advise, examine
from orchestra.control.scheduling.advice.model import SimulatedCluster
from orchestra.control.scheduling.advice.simulation import simulate
from orchestra.control.scheduling.advice.subject import SchedulingSubject
from orchestra.control.why.cluster_reader import Reading
from orchestra.control.why.subjects import Subjects
from orchestra.objects.kinds import POD, ApiObject, kind_of
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.strategies.strategy import strategy_of

# Only a workload with at most this many running pods is measured, because each of their nodes is asked.
_MEASURED_MAX: Final = 500


@dataclass(frozen=True, slots=True)
class Result:
    """The answer for one object that the user has named."""

    asked: ApiObject
    answer: SchedulingExplanation
    # What the user may not list, so that the rehearsal has seen less than the scheduler does.
    hidden: Sequence[str]
    # For such a user, the scheduler's event about the nearest node.
    event: str = ""

    @property
    def is_about_pod(self) -> bool:
        """Whether the question is about one pod, and not about a workload."""
        return kind_of(self.asked) is POD

    @property
    def fits(self) -> bool | None:
        """Whether each pod in question has a node or would get one. None means that this cannot be told."""
        answer = self.answer
        waiting = (
            [answer.pod] * (not answer.pod.spec.nodeName) if self.is_about_pod else answer.subject.waiting
        )
        if not waiting:
            return True
        if any(each.kind == "scheduler" for each in answer.holds):
            return None
        if not self.hidden:
            return not (answer.is_stuck if self.is_about_pod else answer.outcome.stuck)
        return False if answer.holds or any(map(unscheduled_message, waiting)) else None


async def _at_once(work: Callable[[], Any]) -> Any:
    return work()


async def ask(
    reading: Reading,
    objects: Sequence[ApiObject],
    files: Mapping[int, str],
    *,
    may_write: bool,
    compute: Callable[[Callable[[], Any]], Awaitable[Any]] = _at_once,
) -> list[Result]:
    """Answers for each object. `files` has the file of each manifest, by the object's id().

    The pods of a manifest keep their nodes while the later manifests are rehearsed. `compute` runs each
    long step, which a master does in a thread.
    """
    subjects = Subjects(reading, may_write=may_write)
    made = [await subjects.of(obj, files.get(id(obj), "")) for obj in objects]
    facts = await reading.facts(sorted({obj.metadata.namespace for obj in objects}))
    model: SimulatedCluster = await compute(partial(SimulatedCluster, facts))
    results = []
    for obj, subject in zip(objects, made, strict=True):
        uid = obj.metadata.uid if kind_of(obj) is POD else ""
        answer: SchedulingExplanation = await compute(partial(examine, model, subject, uid))
        if answer.is_stuck and not model.snapshot.hidden:
            short = [
                node for node, reasons in answer.nearest.items() if any(r.kind == "resource" for r in reasons)
            ]
            usages = await reading.usages(obj.metadata.namespace, _selector(subject), short) if short else {}
            await compute(partial(advise, model, answer, usages))
        if subject.file:
            simulate(model, subject)
        results.append(Result(obj, answer, model.snapshot.hidden))
    return results


def _selector(subject: SchedulingSubject) -> str:
    """Returns the label selector of a workload whose running pods are worth measuring, or ""."""
    source = subject.source
    running = len(subject.placed) + len(subject.outdated)
    if kind_of(source) is POD or not 0 < running <= _MEASURED_MAX:
        return ""
    return strategy_of(kind_of(source)).pod_selector(source) or ""
