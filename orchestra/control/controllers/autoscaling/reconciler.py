"""The controller of HorizontalPodAutoscalers: gathers what a plan needs, and carries the plan out."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import field
from typing import Final, cast

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import (
    ApiError,
    BadRequest,
    Conflict,
    DeadlineExceeded,
    PreconditionFailed,
    Unavailable,
)
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.aggregation.apis import AggregatedApis
from orchestra.control.controllers.autoscaling.adapters import Adapters, Question
from orchestra.control.controllers.autoscaling.plans import decision
from orchestra.control.controllers.autoscaling.plans.behavior import SYNC_SECONDS, Why
from orchestra.control.controllers.autoscaling.plans.history import History
from orchestra.control.controllers.autoscaling.plans.model import Load, Observed, Reading, is_from_agents
from orchestra.control.controllers.autoscaling.plans.status import Report, gist
from orchestra.control.controllers.autoscaling.targets import Targets, group_of
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
)
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.controllers.framework.selector_index import ControllerSelectors
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.control.controllers.plans.pods import is_active, is_relevant_pod_change
from orchestra.objects.kinds import HORIZONTAL_POD_AUTOSCALER, POD, ApiObject, kind_of
from orchestra.objects.selectors import NOTHING, parse_label_selector
from orchestra.objects.workloads.scale_to_zero import ASLEEP
from orchestra.pb import autoscaling, core
from orchestra.pb import autoscaling_v2 as v2
from orchestra.store.informer import latest

_BY_TARGET: Final = "target"
# A decision looks at every pod, so the next one waits this long for each, and at most a second.
_COOLDOWN_NS_EACH: Final = 1_000_000


def _target_of(autoscaler: v2.HorizontalPodAutoscaler) -> tuple[str]:
    target = autoscaler.spec.scaleTargetRef
    return (f"{autoscaler.metadata.namespace}/{target.kind}/{target.name}",)


@dataclass(slots=True)
class _Memory:
    """What the leader keeps of one autoscaler."""

    spec: v2.HorizontalPodAutoscalerSpec
    uid: str
    history: History = field(default_factory=History)
    # The warnings of the last decision. One that lasts is recorded only once.
    warned: frozenset[Why] = frozenset()


class AutoscalersReconciler:
    """Decides every 15 s, and at once after a sharp rise or a change of the target or its pods."""

    def __init__(self, context: ControllerContext, apis: AggregatedApis) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(retry_limit_ms=SYNC_SECONDS * 1000, rng=context.objects.rng)
        self.controller = Controller("horizontal-pod-autoscaler", self, context.settings.workers)
        self._context = context
        self._recorder = context.recorder("horizontal-pod-autoscaler")
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._memories: dict[Key, _Memory] = {}
        self._targets = Targets(context.objects, apis)
        self._adapters = Adapters(context, self._targets, self.queue.add)
        self._autoscalers = context.informers.of(HORIZONTAL_POD_AUTOSCALER)
        self._autoscalers.add_index(_BY_TARGET, _target_of)
        self._autoscalers.subscribe(self._autoscaler_changed)
        pods = context.informers.of(POD)
        self._selections = ControllerSelectors(context.selections, self._pod_changed)
        self._caches = context.informers.subscribe_all(
            lambda kind: kind.scalable or not kind.is_built_in, self._target_changed
        )
        context.loads.subscribe(lambda key: self.queue.add(cast("Key", key)))
        self.informers = (self._autoscalers, pods, self._adapters.services)

    async def run(self) -> None:
        """Works until it is cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._adapters.run())
            group.create_task(self.controller.run())

    def all_keys(self) -> list[Key]:
        """Every autoscaler."""
        return [key_of(each) for each in self._autoscalers.list()]

    def _autoscaler_changed(
        self, old: v2.HorizontalPodAutoscaler | None, new: v2.HorizontalPodAutoscaler | None
    ) -> None:
        if old is None or new is None or old.spec != new.spec:
            self.queue.add(key_of(latest(old, new)))

    def _pod_changed(self, key: Key, old: core.Pod | None, new: core.Pod | None) -> None:
        if is_relevant_pod_change(old, new) or (old and new and old.spec.nodeName != new.spec.nodeName):
            self.queue.add(key)

    def _target_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if old is None or new is None or old.metadata.generation != new.metadata.generation:
            namespace, name = key_of(latest(old, new))
            place = f"{namespace}/{kind_of(latest(old, new)).kind}/{name}"
            for autoscaler in self._autoscalers.by_index(_BY_TARGET, place):
                self.queue.add(key_of(autoscaler))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Sets the target's replicas and the autoscaler's status, as far as they have to change."""
        await self._writes.wait_until_cached(key, self._autoscalers)
        autoscaler = self._autoscalers.get(*key)
        if autoscaler is None:
            self._memories.pop(key, None)
            self._follow(key, (), "")
            return DONE
        spec = autoscaler.spec
        memory = self._memories.get(key)
        if memory is None or (memory.uid, memory.spec.scaleTargetRef) != (
            autoscaler.metadata.uid,
            spec.scaleTargetRef,
        ):
            memory = self._memories[key] = _Memory(spec, autoscaler.metadata.uid)
            # The new history does not know how many pods served when an earlier answer was given.
            self._adapters.follow(key, {})
        try:
            scale = await self._targets.scale(autoscaler)
        except ApiError as error:
            if self._is_of_store(error, spec):
                raise
            self._follow(key, (), "")
            memory.history = History()
            report = Report(autoscaler, self._context.clock.wall_ns())
            report.without_scale(str(error))
            await self._tell(autoscaler, memory, report)
            return ReconcileResult(SYNC_SECONDS * NS_PER_SECOND)
        seen = self._observe(autoscaler, scale)
        plan = decision.plan(seen, memory.history)
        memory.history = plan.history
        if plan.replicas != scale.spec.replicas:
            await self._rescale(seen, memory, plan)
        await self._tell(autoscaler, memory, plan.report)
        cooldown_ns = min(len(seen.pods) * _COOLDOWN_NS_EACH, NS_PER_SECOND)
        return ReconcileResult(plan.again_seconds * NS_PER_SECOND, cooldown_ns)

    def _is_of_store(self, error: ApiError, spec: v2.HorizontalPodAutoscalerSpec) -> bool:
        """Whether the masters have a fault, which says nothing about the target."""
        target = spec.scaleTargetRef
        is_stored = self._context.objects.kinds.in_group(group_of(target), target.kind) is not None
        return is_stored and isinstance(error, Unavailable | DeadlineExceeded)

    def _follow(
        self, key: Key, metrics: Sequence[v2.MetricSpec], selector: str
    ) -> tuple[list[core.Pod], dict[int, Reading]]:
        """Says what is to be measured for an autoscaler. Returns its pods, and the adapters' answers."""
        chosen = NOTHING
        # The plan reports a selector that is missing or wrong.
        with suppress(BadRequest):
            chosen = NOTHING if (parsed := parse_label_selector(selector)).everything else parsed
        self._selections.set(key, chosen)
        pods = sorted(filter(is_active, self._selections.pods(key)), key=lambda pod: pod.metadata.name)
        self._context.loads.follow(key, pods if any(map(is_from_agents, metrics)) else ())
        questions = {
            index: Question(key[0], metric.SerializeToString(deterministic=True), selector)
            for index, metric in enumerate(metrics)
            if not is_from_agents(metric) and not chosen.nothing
        }
        return pods, self._adapters.follow(key, questions)

    def _observe(self, autoscaler: v2.HorizontalPodAutoscaler, scale: autoscaling.Scale) -> Observed:
        key = key_of(autoscaler)
        context = self._context
        target = autoscaler.spec.scaleTargetRef
        selector = scale.status.selector if scale.spec.replicas else ""
        pods, readings = self._follow(key, autoscaler.spec.metrics, selector)
        now_ns = context.clock.monotonic_ns()
        wall_ns = context.clock.wall_ns()
        loads = {
            uid: Load(now_ns - max(0, wall_ns - load.at_ns) - load.window_ns, load.window_ns, load.containers)
            for pod in pods
            if (load := context.loads.load_of(uid := pod.metadata.uid)) is not None
        }
        rivals = {name for _, name in self._selections.overlapping_keys(key, is_active)}
        kind = context.objects.kinds.in_group(group_of(target), target.kind)
        cached = self._caches[kind].get(key[0], target.name) if kind and kind in self._caches else None
        is_asleep = cached is not None and ASLEEP in cached.metadata.annotations
        return Observed(autoscaler, scale, now_ns, wall_ns, pods, loads, readings, sorted(rivals), is_asleep)

    async def _rescale(self, seen: Observed, memory: _Memory, plan: decision.Plan) -> None:
        autoscaler = seen.autoscaler
        event = f"New size: {plan.replicas}; reason: {plan.reason}"
        try:
            await self._targets.rescale(autoscaler, seen.scale, plan.replicas)
        except (Conflict, PreconditionFailed):
            raise
        except ApiError as error:
            if self._is_of_store(error, autoscaler.spec):
                raise
            plan.report.not_rescaled(event, str(error))
        else:
            memory.history = memory.history.with_change(plan.replicas - seen.scale.spec.replicas, seen.now_ns)
            plan.report.rescaled(plan.replicas)
            self._recorder.record(autoscaler, "Normal", "SuccessfulRescale", event)

    async def _tell(self, autoscaler: v2.HorizontalPodAutoscaler, memory: _Memory, report: Report) -> None:
        """Records the new warnings, and writes the status if it has news or the spec was edited."""
        for warning in report.warnings:
            if gist(warning) not in memory.warned:
                self._recorder.record(autoscaler, "Warning", *warning)
        memory.warned = frozenset(map(gist, report.warnings))
        if report.status != autoscaler.status and (memory.spec != autoscaler.spec or report.is_news()):
            await self._writes.write_status(key_of(autoscaler), autoscaler, report.status)
        memory.spec = autoscaler.spec
