"""The entry point of `orchestra why`: explains where pods are scheduled, or why they get no node.

For each pod or workload, it reads the cluster, and simulates the scheduler with `control/advice`.
If a pod is stuck, it measures the CPU and memory usage of running pods, and searches for changes that would
help.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from orchestra.features.diagnosis.control.advice.explanation import SchedulingExplanation, advise, examine
from orchestra.features.diagnosis.control.advice.model import SimulatedCluster
from orchestra.features.diagnosis.control.advice.request_sizing import Usages
from orchestra.features.diagnosis.control.advice.simulation import simulate
from orchestra.features.diagnosis.control.advice.subject import SchedulingSubject
from orchestra.features.diagnosis.control.placement.cluster_reader import ClusterReader
from orchestra.features.diagnosis.control.placement.subjects import SubjectBuilder
from orchestra.objects.kinds import POD, ApiObject, kind_of
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.strategies.strategy import strategy_of

# A workload's usage is measured only if it has at most this many running pods, because measuring takes a
# request to each of their nodes.
_MEASURED_MAX: Final = 500


@dataclass(frozen=True, slots=True)
class SchedulingResult:
    """The answer for one object that the user has named."""

    # The pod or workload in question.
    asked: ApiObject
    answer: SchedulingExplanation
    # The plural names of the kinds that the user may not list. Each makes the simulation incomplete.
    hidden: Sequence[str]
    # If the simulation is incomplete, the CLI sets this to the message of the real scheduler's Event about
    # the pending pod, which names the node that comes closest to fitting it. This module leaves it empty.
    event: str = ""

    @property
    def is_about_pod(self) -> bool:
        """Whether the question is about one pod, and not about a workload."""
        return kind_of(self.asked) is POD

    @property
    def fits(self) -> bool | None:
        """Whether each pod in question has a node or would get one. None means that this is unknown."""
        answer = self.answer
        # If the user has named a pod, that is `answer.pod`.
        waiting = answer.subject.waiting
        if self.is_about_pod:
            waiting = [] if answer.pod.spec.nodeName else [answer.pod]
        if not waiting:
            return True
        # The kind "scheduler" means that the pod's schedulerName is that of another scheduler.
        if any(each.kind == "scheduler" for each in answer.holds):
            return None
        if not self.hidden:
            return not (answer.is_stuck if self.is_about_pod else answer.outcome.stuck)
        # The simulation is incomplete, so only the holds and the real scheduler's verdict can be trusted.
        return False if answer.holds or any(map(unscheduled_message, waiting)) else None


async def _compute_inline(work: Callable[[], Any]) -> Any:
    return work()


async def explain_scheduling(
    reader: ClusterReader,
    objects: Sequence[ApiObject],
    files: Mapping[int, str],
    *,
    may_write: bool,
    compute: Callable[[Callable[[], Any]], Awaitable[Any]] = _compute_inline,
) -> list[SchedulingResult]:
    """Returns a result for each pod or workload.

    Args:
        files: maps Python's `id(obj)` to a file name, for each object that comes from a manifest. Such an
            object is simulated as if it were applied, so its pods leave less room for later objects.
        may_write: allows dry-run creates, which show what admission does to new pods.
        compute: runs each CPU-intensive step. A master passes a function that uses a thread.
    """
    builder = SubjectBuilder(reader, may_write=may_write)
    subjects = [await builder.build(obj, files.get(id(obj), "")) for obj in objects]
    snapshot = await reader.snapshot(sorted({obj.metadata.namespace for obj in objects}))
    model: SimulatedCluster = await compute(partial(SimulatedCluster, snapshot))
    results = []
    for obj, subject in zip(objects, subjects, strict=True):
        uid = obj.metadata.uid if kind_of(obj) is POD else ""
        answer: SchedulingExplanation = await compute(partial(examine, model, subject, uid))
        unreadable_kinds = model.snapshot.hidden
        if answer.is_stuck and not unreadable_kinds:
            full_nodes = [
                node
                for node, reasons in answer.nearest.items()
                if any(reason.kind == "resource" for reason in reasons)
            ]
            usages: Usages = {}
            if full_nodes:
                usages = await reader.usages(obj.metadata.namespace, _selector(subject), full_nodes)
            await compute(partial(advise, model, answer, usages))
        if subject.file:
            # The subject comes from a manifest. Add its pods to `model`, which `examine` has left unchanged.
            simulate(model, subject)
        results.append(SchedulingResult(obj, answer, model.snapshot.hidden))
    return results


def _selector(subject: SchedulingSubject) -> str:
    """Returns the label selector of a workload whose running pods are worth measuring, or ""."""
    source = subject.source
    running = len(subject.placed) + len(subject.outdated)
    if kind_of(source) is POD or not 0 < running <= _MEASURED_MAX:
        return ""
    return strategy_of(kind_of(source)).pod_selector(source) or ""
