"""The scale-to-zero controller: scales idle workloads to zero replicas, and back up for a connection.

Kubernetes has no such feature. A workload opts in with the annotation SLEEP_AFTER, whose value is an idle
time such as "10m". While it sleeps, its former number of replicas is saved in the annotation ASLEEP. A
workload is *settled* while all its replicas are available and no rollout is in progress.

This module collects the state of a workload, lets `plans.plan` decide, and carries out the decision. `plans`
describes the steps of going to sleep.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver.options import WriteOptions
from orchestra.base.errors import BadRequest, Conflict, Forbidden, InternalError, Invalid
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    cooldown_ns_for,
    requeue_at,
)
from orchestra.control.controllers.framework.runner import Controller
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.control.controllers.network.endpoint_slices import BY_SERVICE, service_of
from orchestra.control.controllers.network.plans.service_selectors import ServiceSelectorIndex
from orchestra.control.controllers.network.service_use import ServiceUse
from orchestra.control.controllers.network.sleeping_workloads import (
    ScaleToZeroEntry,
    ScaleToZeroIndex,
    idle_ns_of,
)
from orchestra.control.controllers.plans.pods import is_active
from orchestra.features.scale_to_zero import plans
from orchestra.features.scale_to_zero.idle_surveys import IdleSurveys
from orchestra.features.scale_to_zero.plans import SleepAction, SleepObserved, SleepState
from orchestra.informers import BY_CONTROLLER, Informer, latest
from orchestra.objects.kinds import (
    ENDPOINT_SLICE,
    HORIZONTAL_POD_AUTOSCALER,
    MUTATING_WEBHOOK_CONFIGURATION,
    NAMESPACE,
    NODE,
    POD,
    REPLICA_SET,
    SERVICE,
    VALIDATING_WEBHOOK_CONFIGURATION,
    kind_of,
)
from orchestra.objects.kinds.families import ScalableObject, WebhookConfigurationLike
from orchestra.objects.nodes.agent_failure import AGENT_RESTARTING
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.temporary_replicas import is_silent_original
from orchestra.objects.workloads.scale_to_zero import ASLEEP, SLEEP_AFTER, wake, waking_replicas
from orchestra.pb import apps, core, discovery
from orchestra.pb import autoscaling_v2 as v2

# After admission has refused to scale a workload to zero, the controller waits this long before it retries.
_RETRY_AFTER_REFUSAL_NS: Final = 600 * NS_PER_SECOND
# A workload's namespace, kind and name.
_Target = tuple[str, str, str]


@dataclass(slots=True)
class _TrackedWorkload:
    """The state that the controller keeps for a workload between two reconciles."""

    state: SleepState
    # The names of its Services and the uids of its pods, or empty while it is not settled. When this set
    # changes while the workload is awake, its idle time is counted from zero again.
    services_and_pods: frozenset[str] = field(default_factory=frozenset)
    # The reason why it cannot sleep that was last reported in an event, or "".
    obstacle: str = ""


async def run(
    context: ControllerContext, scale_to_zero_index: ScaleToZeroIndex, service_use: ServiceUse
) -> None:
    """Runs the controller and its surveys until cancelled."""
    reconciler = ScaleToZeroReconciler(context, scale_to_zero_index, service_use)
    try:
        async with Supervisor(name="sleep", rng=context.rng) as tasks:
            tasks.start("surveys", reconciler.surveys.run)
            controller = Controller(name="sleep", reconciler=reconciler, workers=context.settings.workers)
            tasks.start("controller", controller)
            await tasks.wait_for_failure()
    finally:
        for unsubscribe in reconciler.unsubscribers:
            unsubscribe()


class ScaleToZeroReconciler:
    """Carries out the plan of each workload that may sleep. The keys are the workloads' uids."""

    def __init__(
        self, context: ControllerContext, scale_to_zero_index: ScaleToZeroIndex, service_use: ServiceUse
    ) -> None:
        self._scale_to_zero_index = scale_to_zero_index
        # The index adds a workload's uid to this queue when the workload or the set of its Services changes,
        # and when a node or the API server reports a client's connection to the workload.
        self.queue = scale_to_zero_index.queue
        self._service_use = service_use
        self._objects = context.objects
        self._clock = context.clock
        self._recorder = context.recorder("sleep-controller")
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._tracked: dict[str, _TrackedWorkload] = {}
        # The nodes that are ready or whose agent is restarting. All of them must answer a survey.
        self._serving_nodes: set[str] = set()
        # The names of the autoscalers that keep a workload awake, for each such workload.
        self._needed_by: dict[_Target, set[str]] = {}
        self._service_index = ServiceSelectorIndex()
        self.surveys = IdleSurveys(service_use, self._serving_nodes, self.queue.add)
        informers = context.informers
        self._pods = informers.of(POD)
        self._replica_sets = informers.of(REPLICA_SET)
        self._slices = informers.of(ENDPOINT_SLICE)
        self._namespaces = informers.of(NAMESPACE)
        self._webhook_configurations = (
            informers.of(MUTATING_WEBHOOK_CONFIGURATION),
            informers.of(VALIDATING_WEBHOOK_CONFIGURATION),
        )
        self.informers: tuple[Informer, ...] = (
            *scale_to_zero_index.informers,
            *self._webhook_configurations,
            self._pods,
            self._slices,
            self._namespaces,
            informers.of(NODE),
            informers.of(HORIZONTAL_POD_AUTOSCALER),
        )
        self.unsubscribers = [
            *(cache.subscribe(self._webhooks_changed) for cache in self._webhook_configurations),
            informers.of(NODE).subscribe(self._node_changed),
            informers.of(HORIZONTAL_POD_AUTOSCALER).subscribe(self._autoscaler_changed),
            informers.of(SERVICE).subscribe(self._service_index.service_changed),
            self._pods.subscribe(self._pod_changed, replays=False),
            self._slices.subscribe(self._slice_changed),
        ]

    def all_keys(self) -> list[str]:
        return list(self._scale_to_zero_index.by_uid)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        name = latest(old, new).metadata.name
        self._serving_nodes.discard(name)
        # While its agent restarts, a node is not ready, but its kernel goes on carrying connections.
        if new is not None and (
            is_ready(new) or any(condition.reason == AGENT_RESTARTING for condition in new.status.conditions)
        ):
            self._serving_nodes.add(name)

    def _autoscaler_changed(
        self, old: v2.HorizontalPodAutoscaler | None, new: v2.HorizontalPodAutoscaler | None
    ) -> None:
        before = _needed_target(old)
        after = _needed_target(new)
        if before == after:
            return
        name = latest(old, new).metadata.name
        if before is not None:
            self._needed_by[before].discard(name)
            if not self._needed_by[before]:
                del self._needed_by[before]
        if after is not None:
            self._needed_by.setdefault(after, set()).add(name)
        for uid, entry in self._scale_to_zero_index.by_uid.items():
            if _target_of(entry) in (before, after):
                self.queue.add(uid)

    def _webhooks_changed(
        self, old: WebhookConfigurationLike | None, new: WebhookConfigurationLike | None
    ) -> None:
        for hook in (hook for each in (old, new) if each is not None for hook in each.webhooks):
            service = hook.clientConfig.service
            for entry in self._scale_to_zero_index.selected_by((service.namespace, service.name)):
                self.queue.add(entry.workload.metadata.uid)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if (entry := self._scale_to_zero_index.owner_of_pod(latest(old, new))) is not None:
            self.queue.add(entry.workload.metadata.uid)

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        changed = latest(old, new)
        for service in service_of(changed):
            for entry in self._scale_to_zero_index.selected_by(
                (changed.metadata.namespace, service.partition("/")[2])
            ):
                if entry.are_endpoints_withdrawn:
                    self.queue.add(entry.workload.metadata.uid)
        # A Service may select a workload's pods by a label that the pod template lacks. Such a Service could
        # not wake the workload, so the workload must stay awake. The index does not track those Services. So
        # when a slice is created or deleted, reconcile the workloads of all its pods.
        if old is None or new is None:
            for endpoint in changed.endpoints:
                pod = self._pods.get(changed.metadata.namespace, endpoint.targetRef.name)
                if pod is not None:
                    self._pod_changed(None, pod)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Takes the next step of a workload's plan."""
        await self._writes.wait_until_cached(key, *self.informers)
        entry = self._scale_to_zero_index.by_uid.get(key)
        now_ns = self._clock.monotonic_ns()
        if entry is None:
            self._tracked.pop(key, None)
            self.surveys.cancel(key)
            return DONE
        tracked = self._tracked.setdefault(key, _TrackedWorkload(SleepState(now_ns)))
        workload = entry.workload
        pods = self._pods_of(entry)
        observed = self._observe(entry, pods)
        services_and_pods = frozenset(
            (*entry.services, *(pod.metadata.uid for pod in pods)) if observed.is_settled else ()
        )
        if services_and_pods != tracked.services_and_pods and not observed.is_asleep:
            tracked.state = SleepState(now_ns)
            tracked.services_and_pods = services_and_pods
        plan = plans.plan(observed, tracked.state, now_ns)
        tracked.state = plan.state
        if not observed.is_asleep:
            # For a sleeping workload this stays set, so that a delayed or failed wake is retried.
            entry.has_pending_use = False
        was_found_idle = plan.state.idle_surveys > 0
        self._scale_to_zero_index.set_endpoints_withdrawn(entry, was_found_idle)
        if plan.obstacle and plan.obstacle != tracked.obstacle:
            self._recorder.record(workload, "Warning", "CannotSleep", f"It stays awake: {plan.obstacle}")
        tracked.obstacle = plan.obstacle
        if plan.action is SleepAction.SURVEY:
            self.surveys.request(key, self._cluster_ip_services(entry))
        elif not plan.state.is_survey_pending:
            self.surveys.cancel(key)
        try:
            if plan.action is SleepAction.SLEEP:
                await self._put_to_sleep(workload)
            elif plan.action is SleepAction.WAKE:
                await self._wake(workload, observed)
        except (BadRequest, Forbidden, InternalError, Invalid) as error:
            if plan.action is SleepAction.WAKE:
                self._recorder.record(workload, "Warning", "FailedWake", f"It cannot be scaled up: {error}")
                raise
            self._recorder.record(workload, "Warning", "CannotSleep", f"It cannot be scaled to 0: {error}")
            tracked.state = SleepState(now_ns, retry_at_ns=now_ns + _RETRY_AFTER_REFUSAL_NS)
            # Reconcile again at once, to restore the endpoints.
            return ReconcileResult(requeue_after_ns=0)
        # The cooldown applies only while pods start. Otherwise it would delay a wake or the restoring of
        # endpoints.
        is_starting = not observed.is_asleep and not observed.is_settled
        cooldown_ns = cooldown_ns_for(len(pods)) if is_starting else 0
        return requeue_at(plan.replan_at_ns, self._clock.monotonic_ns(), cooldown_ns=cooldown_ns)

    def _pods_of(self, entry: ScaleToZeroEntry) -> list[core.Pod]:
        """Returns the workload's pods that count as its replicas."""
        uid = entry.workload.metadata.uid
        owners = [uid, *(each.metadata.uid for each in self._replica_sets.by_index(BY_CONTROLLER, uid))]
        return [
            pod
            for owner in owners
            for pod in self._pods.by_index(BY_CONTROLLER, owner)
            if is_active(pod) and not is_silent_original(pod)
        ]

    def _cluster_ip_services(self, entry: ScaleToZeroEntry) -> list[str]:
        """Returns `NAMESPACE/NAME` of each of the workload's Services that is not headless."""
        namespace = entry.workload.metadata.namespace
        return [f"{namespace}/{name}" for name, has_cluster_ip in entry.services.items() if has_cluster_ip]

    def _blocking_webhooks(self, entry: ScaleToZeroEntry) -> list[str]:
        """Returns the admission webhooks that the workload serves, and that its own wake would call.

        An example is a webhook for the creation of pods, which a sleeping workload cannot answer. A workload
        with such a webhook is kept awake, since it could never be scaled up again.
        """
        namespace = self._namespaces.get("", entry.workload.metadata.namespace)
        return sorted(
            hook.name
            for cache in self._webhook_configurations
            for configuration in cache.list()
            for hook in configuration.webhooks
            if namespace is not None
            and hook.clientConfig.service.namespace == namespace.metadata.name
            and hook.clientConfig.service.name in entry.services
            and plans.is_wake_intercepted(hook, entry.kind, namespace.metadata.labels)
        )

    def _observe(self, entry: ScaleToZeroEntry, pods: Sequence[core.Pod]) -> SleepObserved:
        workload = entry.workload
        uid = workload.metadata.uid
        namespace = workload.metadata.namespace
        services = [f"{namespace}/{name}" for name in entry.services]
        selecting = {name for pod in pods for _, name in self._service_index.services_of(pod)}
        slices = [
            each
            for name in self._cluster_ip_services(entry)
            for each in self._slices.by_index(BY_SERVICE, name)
        ]
        is_settled = _is_settled(entry, pods)
        return SleepObserved(
            idle_ns=idle_ns_of(entry.kind, workload),
            # Only a sleeping workload has a number of replicas to wake with.
            is_asleep=bool(waking_replicas(workload)),
            is_reachable=any(entry.services.values()),
            # Partial Services do not count during a rollout, because a Service may still select the pods of
            # an earlier template.
            partial_services=sorted(selecting - entry.services.keys()) if is_settled else (),
            webhooks=self._blocking_webhooks(entry),
            is_settled=is_settled,
            is_needed=_target_of(entry) in self._needed_by,
            is_used=entry.has_pending_use or any(map(self._service_use.has_open_request, (uid, *services))),
            has_pods=bool(pods),
            is_listed=not entry.are_endpoints_withdrawn or _has_ready_endpoint(slices, pods),
            survey_result=self.surveys.take_result(uid),
        )

    async def _scale(self, workload: ScalableObject, change: Callable[[ScalableObject], bool]) -> None:
        """Applies a change of the replicas to the stored workload.

        `keeps_managers` leaves metadata.managedFields unchanged. If this controller became the manager of
        spec.replicas, the user's next server-side apply of that field would get a conflict.
        """
        metadata = workload.metadata
        options = WriteOptions(keeps_managers=True)
        changed = await self._objects.mutate(
            kind_of(workload),
            metadata.namespace,
            metadata.name,
            change,
            uid=metadata.uid,
            write_options=options,
        )
        self._writes.expect(metadata.uid, changed)

    async def _put_to_sleep(self, workload: ScalableObject) -> None:
        idle_time = workload.metadata.annotations[SLEEP_AFTER]

        def change(live: ScalableObject) -> bool:
            if live.spec != workload.spec or live.metadata.annotations.get(SLEEP_AFTER) != idle_time:
                raise Conflict(f'"{live.metadata.name}" has changed since it was found idle')
            live.metadata.annotations[ASLEEP] = str(live.spec.replicas)
            live.spec.replicas = 0
            return True

        await self._scale(workload, change)
        self._recorder.record(
            workload, "Normal", "FellAsleep", f"Scaled to 0 after {idle_time} without a connection"
        )

    async def _wake(self, workload: ScalableObject, observed: SleepObserved) -> None:
        await self._scale(workload, wake)
        cause = "for a connection" if observed.is_used else "because it may not sleep any more"
        self._recorder.record(workload, "Normal", "Woke", f"Scaled to {waking_replicas(workload)} {cause}")


def _target_of(entry: ScaleToZeroEntry) -> _Target:
    return entry.workload.metadata.namespace, entry.kind.kind, entry.workload.metadata.name


def _needed_target(autoscaler: v2.HorizontalPodAutoscaler | None) -> _Target | None:
    """Returns the workload that an autoscaler keeps awake, if it does."""
    if autoscaler is None or not plans.needs_replicas(autoscaler):
        return None
    target = autoscaler.spec.scaleTargetRef
    return autoscaler.metadata.namespace, target.kind, target.name


def _is_settled(entry: ScaleToZeroEntry, pods: Sequence[core.Pod]) -> bool:
    """Whether all replicas are available, and no rollout is under way."""
    workload = entry.workload
    status = workload.status
    replicas = workload.spec.replicas
    return bool(
        status.observedGeneration >= workload.metadata.generation
        and 0 < replicas == len(pods) == status.availableReplicas
        # A StatefulSet with a partition never updates all its pods.
        and (not isinstance(workload, apps.Deployment) or workload.status.updatedReplicas == replicas)
        and all(map(is_ready, pods))
    )


def _has_ready_endpoint(slices: Sequence[discovery.EndpointSlice], pods: Sequence[core.Pod]) -> bool:
    """Whether one of the slices lists one of the pods as a ready endpoint."""
    uids = {pod.metadata.uid for pod in pods}
    return any(
        endpoint.conditions.ready and endpoint.targetRef.uid in uids
        for each in slices
        for endpoint in each.endpoints
    )
