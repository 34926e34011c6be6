"""The HorizontalPodAutoscaler controller: gathers the inputs of a scaling decision, and applies the decision.

A Key is an autoscaler's (namespace, name).
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, cast

from orchestra.aio.actor import Actor
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import (
    ApiError,
    BadRequest,
    Conflict,
    DeadlineExceeded,
    PreconditionFailed,
    Unavailable,
)
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.aggregation.apis import AggregatedApis
from orchestra.control.controllers.autoscaling.adapters import AdapterPoller, MetricQuery
from orchestra.control.controllers.autoscaling.plans import decision
from orchestra.control.controllers.autoscaling.plans.behavior import SYNC_SECONDS, ReasonAndMessage
from orchestra.control.controllers.autoscaling.plans.history import AutoscalerHistory
from orchestra.control.controllers.autoscaling.plans.model import (
    AutoscalerObserved,
    MetricReading,
    PodUsage,
    is_from_agents,
)
from orchestra.control.controllers.autoscaling.plans.status import AutoscalerReport, without_numbers
from orchestra.control.controllers.autoscaling.targets import ScaleTargets, group_of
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
from orchestra.control.controllers.network.sleeping_workloads import idle_ns_of
from orchestra.control.controllers.plans.pods import is_active, is_relevant_pod_change
from orchestra.informers import latest
from orchestra.objects.kinds import HORIZONTAL_POD_AUTOSCALER, POD, ApiObject, kind_of
from orchestra.objects.kinds.families import ScalableObject
from orchestra.objects.selectors import NOTHING, parse_label_selector
from orchestra.objects.workloads.scale_to_zero import waking_replicas
from orchestra.pb import autoscaling, core
from orchestra.pb import autoscaling_v2 as v2

# The name of the index of autoscalers by "namespace/kind/name" of their target.
_BY_TARGET: Final = "target"
# A decision reads every pod of the target, which is costly for a large one. So the pause before the
# autoscaler's next reconcile is at least this time multiplied by the number of pods, capped at one second.
_COOLDOWN_NS_PER_POD: Final = 1_000_000


def _target_of(autoscaler: v2.HorizontalPodAutoscaler) -> tuple[str]:
    target = autoscaler.spec.scaleTargetRef
    return (f"{autoscaler.metadata.namespace}/{target.kind}/{target.name}",)


@dataclass(slots=True)
class _AutoscalerState:
    """The state of one autoscaler that is only in the leader's memory."""

    # The spec at the last reconcile.
    spec: v2.HorizontalPodAutoscalerSpec
    uid: str
    # The recent recommendations and changes of the replicas.
    history: AutoscalerHistory = field(default_factory=AutoscalerHistory)
    # The warnings of the last decision, so that a lasting one is recorded only once. Numbers such as times
    # and ports are removed from their messages, so that repeated failures compare equal.
    warned: frozenset[ReasonAndMessage] = frozenset()


class AutoscalersReconciler(Actor):
    """Reconciles each autoscaler every 15 s, and at once when usage spikes or its target or pods change."""

    def __init__(self, context: ControllerContext, apis: AggregatedApis) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(retry_limit_ms=SYNC_SECONDS * 1000, rng=context.rng)
        self.mailbox = self.queue
        self.controller = Controller("horizontal-pod-autoscaler", self, context.settings.workers)
        self._context = context
        self._recorder = context.recorder("horizontal-pod-autoscaler")
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._states: dict[Key, _AutoscalerState] = {}
        self._targets = ScaleTargets(context.objects, apis)
        self._adapters = AdapterPoller(context, self._targets, self.queue.add)
        self._autoscalers = context.informers.of(HORIZONTAL_POD_AUTOSCALER)
        self._autoscalers.add_index(_BY_TARGET, _target_of)
        self._autoscalers.subscribe(self._autoscaler_changed)
        pods = context.informers.of(POD)
        self._selectors = ControllerSelectors(context.selections, self._pod_changed)
        # The informers, by kind, of all kinds that may be targets.
        self._caches = context.informers.subscribe_all(
            lambda kind: kind.scalable or not kind.is_built_in, self._target_changed
        )
        # Queue an autoscaler when one of its pods is first measured, or when a pod's usage spikes.
        context.loads.subscribe(lambda key: self.queue.add(cast("Key", key)))
        api_services_informer = self._adapters.services
        self.informers = (self._autoscalers, pods, api_services_informer)

    async def run(self) -> None:
        """Runs the workers and the polling of adapters until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._adapters.run())
            group.create_task(self.controller.run())

    def all_keys(self) -> list[Key]:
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
            index_key = f"{namespace}/{kind_of(latest(old, new)).kind}/{name}"
            for autoscaler in self._autoscalers.by_index(_BY_TARGET, index_key):
                self.queue.add(key_of(autoscaler))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Updates the target's replicas and the autoscaler's status, where they have to change."""
        await self._writes.wait_until_cached(key, self._autoscalers)
        autoscaler = self._autoscalers.get(*key)
        if autoscaler is None:
            self._states.pop(key, None)
            self._follow(key, metrics=(), selector="")
            return DONE
        spec = autoscaler.spec
        state = self._states.get(key)
        if state is None or (state.uid, state.spec.scaleTargetRef) != (
            autoscaler.metadata.uid,
            spec.scaleTargetRef,
        ):
            state = self._states[key] = _AutoscalerState(spec, autoscaler.metadata.uid)
            # Stop polling, which discards the adapters' readings. Using a reading requires the number of pods
            # that were ready when it was fetched. That number was in the history, which has just been reset.
            self._adapters.follow(key, queries={})
        try:
            scale = await self._targets.scale(autoscaler)
        except ApiError as error:
            if self._is_store_outage(error, spec):
                raise
            self._follow(key, metrics=(), selector="")
            state.history = AutoscalerHistory()
            report = AutoscalerReport(autoscaler, self._context.clock.wall_ns())
            report.scale_unreadable(str(error))
            await self._publish(autoscaler, state, report)
            return ReconcileResult(requeue_after_ns=SYNC_SECONDS * NS_PER_SECOND)
        observed = self._observe(autoscaler, scale)
        plan = decision.plan(observed, state.history)
        state.history = plan.history
        if plan.replicas != scale.spec.replicas:
            await self._rescale(observed, state, plan)
        await self._publish(autoscaler, state, plan.report)
        cooldown_ns = min(len(observed.pods) * _COOLDOWN_NS_PER_POD, NS_PER_SECOND)
        return ReconcileResult(requeue_after_ns=plan.requeue_seconds * NS_PER_SECOND, cooldown_ns=cooldown_ns)

    def _is_store_outage(self, error: ApiError, spec: v2.HorizontalPodAutoscalerSpec) -> bool:
        """Whether an error means that the cluster's store is unavailable, rather than the target."""
        target = spec.scaleTargetRef
        # The kinds of aggregated API servers are not in the store, so this lookup does not find them.
        is_stored = self._context.objects.kinds.in_group(group_of(target), target.kind) is not None
        return is_stored and isinstance(error, Unavailable | DeadlineExceeded)

    def _follow(
        self, key: Key, metrics: Sequence[v2.MetricSpec], selector: str
    ) -> tuple[list[core.Pod], dict[int, MetricReading]]:
        """Sets the pods whose usage agents measure, and the metrics to poll from adapters, for an autoscaler.

        Returns its active pods (neither finished nor being deleted), and the adapters' latest readings by the
        metric's index.
        """
        pod_selector = NOTHING
        # An empty selector, which normally matches every pod, selects none here. So does an invalid one.
        # The plan reports both.
        with suppress(BadRequest):
            parsed = parse_label_selector(selector)
            if not parsed.everything:
                pod_selector = parsed
        self._selectors.set(key, pod_selector)
        pods = sorted(filter(is_active, self._selectors.pods(key)), key=lambda pod: pod.metadata.name)
        pods_to_measure = pods if any(map(is_from_agents, metrics)) else ()
        self._context.loads.follow(key, pods_to_measure)
        queries = {
            index: MetricQuery(key[0], metric.SerializeToString(deterministic=True), selector)
            for index, metric in enumerate(metrics)
            if not is_from_agents(metric) and not pod_selector.nothing
        }
        latest_readings = self._adapters.follow(key, queries)
        return pods, latest_readings

    def _observe(
        self, autoscaler: v2.HorizontalPodAutoscaler, scale: autoscaling.Scale
    ) -> AutoscalerObserved:
        key = key_of(autoscaler)
        context = self._context
        target = autoscaler.spec.scaleTargetRef
        kind = context.objects.kinds.in_group(group_of(target), target.kind)
        is_asleep = may_sleep = False
        if kind and kind.is_built_in and kind in self._caches:
            cached = cast("ScalableObject | None", self._caches[kind].get(key[0], target.name))
            is_asleep = cached is not None and not scale.spec.replicas and waking_replicas(cached) > 0
            may_sleep = cached is not None and idle_ns_of(kind, cached) > 0
        is_disabled = decision.is_disabled(autoscaler, scale.spec.replicas, is_asleep=is_asleep)
        selector = "" if is_disabled else scale.status.selector
        pods, readings = self._follow(key, autoscaler.spec.metrics, selector)
        now_ns = context.clock.monotonic_ns()
        wall_ns = context.clock.wall_ns()
        loads = {}
        for pod in pods:
            uid = pod.metadata.uid
            load = context.loads.load_of(uid)
            if load is not None:
                # `load` was measured over `window_ns`, ending at the wall time `at_ns`. The plan needs the
                # start of that window in monotonic time.
                began_ns = now_ns - max(0, wall_ns - load.at_ns) - load.window_ns
                loads[uid] = PodUsage(began_ns, load.window_ns, load.containers)
        # The other autoscalers that select some of the same active pods.
        overlapping_names = {name for _, name in self._selectors.overlapping_keys(key, is_relevant=is_active)}
        return AutoscalerObserved(
            autoscaler,
            scale,
            now_ns,
            wall_ns,
            pods,
            loads,
            readings,
            sorted(overlapping_names),
            is_asleep,
            may_sleep,
        )

    async def _rescale(
        self, observed: AutoscalerObserved, state: _AutoscalerState, plan: decision.AutoscalerPlan
    ) -> None:
        autoscaler = observed.autoscaler
        event = f"New size: {plan.replicas}; reason: {plan.reason}"
        try:
            await self._targets.rescale(autoscaler, observed.scale, plan.replicas)
        except (Conflict, PreconditionFailed):
            raise
        except ApiError as error:
            if self._is_store_outage(error, autoscaler.spec):
                raise
            plan.report.rescale_failed(event, str(error))
        else:
            state.history = state.history.with_change(
                plan.replicas - observed.scale.spec.replicas, observed.now_ns
            )
            plan.report.rescaled(plan.replicas)
            self._recorder.record(autoscaler, "Normal", "SuccessfulRescale", event)

    async def _publish(
        self, autoscaler: v2.HorizontalPodAutoscaler, state: _AutoscalerState, report: AutoscalerReport
    ) -> None:
        """Records new warnings, and writes the status if it has changed.

        If only the metrics' values have changed, and only slightly, the status is written only if the spec
        was edited since the last reconcile.
        """
        for warning in report.warnings:
            if without_numbers(warning) not in state.warned:
                self._recorder.record(autoscaler, "Warning", *warning)
        state.warned = frozenset(map(without_numbers, report.warnings))
        if report.status != autoscaler.status and (
            state.spec != autoscaler.spec or report.is_worth_writing()
        ):
            await self._writes.write_status(key_of(autoscaler), autoscaler, report.status)
        state.spec = autoscaler.spec
