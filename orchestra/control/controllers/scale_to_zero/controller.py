"""The controller of sleep: scales unused workloads to zero, and back when a connection waits for them."""

from collections.abc import Callable, Sequence
from dataclasses import field
from typing import Final

from orchestra.aio.supervisor import Supervisor
from orchestra.base.errors import BadRequest, Conflict, Forbidden, InternalError, Invalid
from orchestra.base.records import dataclass
from orchestra.base.units import NS_PER_SECOND
from orchestra.base.versions import orchestra_version_of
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
from orchestra.control.controllers.network.plans.service_selectors import Selections
from orchestra.control.controllers.network.sleeping_workloads import Sleeper, Sleepers, idle_ns_of
from orchestra.control.controllers.node.plans.lifecycle import RESTARTING
from orchestra.control.controllers.plans.pods import is_active, is_ready
from orchestra.control.controllers.scale_to_zero import plans
from orchestra.control.controllers.scale_to_zero.idle_surveys import Surveys
from orchestra.control.controllers.scale_to_zero.plans import Action, Memory, SleepObserved
from orchestra.control.controllers.scale_to_zero.service_use import ServiceUse
from orchestra.objects.kinds import (
    ENDPOINT_SLICE,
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
from orchestra.objects.workloads.scale_to_zero import ASLEEP, SLEEP_AFTER, wake, waking_replicas
from orchestra.pb import apps, core, discovery
from orchestra.store.informer import BY_CONTROLLER, Informer, latest
from orchestra.store.objects.options import WriteOptions

# After a webhook or a policy has refused the write, an unused workload tries to sleep again this much later.
_REFUSED_NS: Final = 600 * NS_PER_SECOND


@dataclass(slots=True)
class _Known:
    """What the controller keeps of a workload between two reconciles."""

    memory: Memory
    # Its Services and its pods when it was last settled. A change of either begins the idle time again.
    parts: frozenset[str] = field(default_factory=frozenset)
    # The obstacle that an event has told of.
    obstacle: str = ""


async def run(context: ControllerContext, sleepers: Sleepers, use: ServiceUse) -> None:
    """Works until it is cancelled."""
    reconciler = SleepReconciler(context, sleepers, use)
    try:
        async with Supervisor("sleep", rng=context.objects.rng) as tasks:
            tasks.start("surveys", reconciler.surveys.run)
            tasks.start("controller", Controller("sleep", reconciler, context.settings.workers).run)
            await tasks.wait_for_failure()
    finally:
        for unsubscribe in reconciler.subscriptions:
            unsubscribe()


class SleepReconciler:
    """Carries out the plan of each workload that may sleep. Its keys are uids."""

    def __init__(self, context: ControllerContext, sleepers: Sleepers, use: ServiceUse) -> None:
        self.queue = sleepers.queue
        self._sleepers = sleepers
        self._use = use
        self._objects = context.objects
        self._clock = context.clock
        self._recorder = context.recorder("sleep-controller")
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._known: dict[str, _Known] = {}
        self._serving_nodes: set[str] = set()
        self._old_nodes: set[str] = set()
        self._selections = Selections()
        self.surveys = Surveys(use, self._serving_nodes, self.queue.add)
        of = context.informers.of
        self._pods = of(POD)
        self._sets = of(REPLICA_SET)
        self._slices = of(ENDPOINT_SLICE)
        self._namespaces = of(NAMESPACE)
        self._configurations = (of(MUTATING_WEBHOOK_CONFIGURATION), of(VALIDATING_WEBHOOK_CONFIGURATION))
        others = (self._pods, self._slices, self._namespaces, of(NODE))
        self.informers: tuple[Informer, ...] = (*sleepers.informers, *self._configurations, *others)
        self.subscriptions = [
            *(cache.subscribe(self._configuration_changed) for cache in self._configurations),
            of(NODE).subscribe(self._node_changed),
            of(SERVICE).subscribe(self._selections.service_changed),
            self._pods.subscribe(self._pod_changed, replays=False),
            self._slices.subscribe(self._slice_changed),
        ]

    def all_keys(self) -> list[str]:
        """Every workload that may sleep."""
        return list(self._sleepers.by_uid)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        name = latest(old, new).metadata.name
        had_old = bool(self._old_nodes)
        self._serving_nodes.discard(name)
        self._old_nodes.discard(name)
        # While its agent restarts, a node is not ready, but its kernel goes on carrying connections.
        if new is not None and (
            is_ready(new) or any(it.reason == RESTARTING for it in new.status.conditions)
        ):
            self._serving_nodes.add(name)
            if orchestra_version_of(new.status.nodeInfo.kubeletVersion).startswith(("0.3.", "0.4.")):
                self._old_nodes.add(name)
        if had_old != bool(self._old_nodes):
            for uid in self.all_keys():
                self.queue.add(uid)

    def _configuration_changed(
        self, old: WebhookConfigurationLike | None, new: WebhookConfigurationLike | None
    ) -> None:
        for hook in (hook for each in (old, new) if each is not None for hook in each.webhooks):
            service = hook.clientConfig.service
            for sleeper in self._sleepers.behind((service.namespace, service.name)):
                self.queue.add(sleeper.workload.metadata.uid)

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        if (sleeper := self._sleepers.of_pod(latest(old, new))) is not None:
            self.queue.add(sleeper.workload.metadata.uid)

    def _slice_changed(
        self, old: discovery.EndpointSlice | None, new: discovery.EndpointSlice | None
    ) -> None:
        changed = latest(old, new)
        for service in service_of(changed):
            for sleeper in self._sleepers.behind((changed.metadata.namespace, service.partition("/")[2])):
                if sleeper.is_dozing:
                    self.queue.add(sleeper.workload.metadata.uid)
        # A Service that selects only some of a sleeper's pods shows itself here.
        for endpoint in changed.endpoints if (old is None) != (new is None) else ():
            if (pod := self._pods.get(changed.metadata.namespace, endpoint.targetRef.name)) is not None:
                self._pod_changed(None, pod)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Takes the next step of a workload's plan."""
        await self._writes.wait_until_cached(key, *self.informers)
        sleeper = self._sleepers.by_uid.get(key)
        now_ns = self._clock.monotonic_ns()
        if sleeper is None:
            self._known.pop(key, None)
            self.surveys.cancel(key)
            return DONE
        known = self._known.setdefault(key, _Known(Memory(now_ns)))
        workload = sleeper.workload
        pods = self._pods_of(sleeper)
        observed = self._observe(sleeper, pods)
        parts = frozenset(
            (*sleeper.services, *(pod.metadata.uid for pod in pods)) if observed.is_settled else ()
        )
        if parts != known.parts and not observed.is_asleep:
            known.memory = Memory(now_ns)
            known.parts = parts
        plan = plans.plan(observed, known.memory, now_ns)
        known.memory = plan.memory
        if not observed.is_asleep:
            sleeper.is_wanted = False
        self._sleepers.set_dozing(sleeper, plan.memory.idle_answers > 0)
        if plan.obstacle and plan.obstacle != known.obstacle:
            self._recorder.record(workload, "Warning", "CannotSleep", f"It stays awake: {plan.obstacle}")
        known.obstacle = plan.obstacle
        if plan.action is Action.ASK:
            self.surveys.ask(key, self._addressed(sleeper))
        elif not plan.memory.is_asking:
            self.surveys.cancel(key)
        try:
            if plan.action is Action.SLEEP:
                await self._put_to_sleep(workload)
            elif plan.action is Action.WAKE:
                await self._wake(workload, observed)
        except (BadRequest, Forbidden, InternalError, Invalid) as error:
            if plan.action is Action.WAKE:
                self._recorder.record(workload, "Warning", "FailedWake", f"It cannot be scaled up: {error}")
                raise
            self._recorder.record(workload, "Warning", "CannotSleep", f"It cannot be scaled to 0: {error}")
            known.memory = Memory(now_ns, retry_ns=now_ns + _REFUSED_NS)
            return ReconcileResult(0)
        # A cooldown would delay a wake, or the return of withdrawn endpoints.
        is_starting = not observed.is_asleep and not observed.is_settled
        cooldown_ns = cooldown_ns_for(len(pods)) if is_starting else 0
        return requeue_at(plan.again_ns, self._clock.monotonic_ns(), cooldown_ns=cooldown_ns)

    def _pods_of(self, sleeper: Sleeper) -> list[core.Pod]:
        """The workload's pods that have neither ended nor are being deleted."""
        uid = sleeper.workload.metadata.uid
        owners = [uid, *(each.metadata.uid for each in self._sets.by_index(BY_CONTROLLER, uid))]
        return [
            pod for owner in owners for pod in self._pods.by_index(BY_CONTROLLER, owner) if is_active(pod)
        ]

    def _addressed(self, sleeper: Sleeper) -> list[str]:
        namespace = sleeper.workload.metadata.namespace
        return [f"{namespace}/{name}" for name, has_address in sleeper.services.items() if has_address]

    def _blocking_webhooks(self, sleeper: Sleeper) -> list[str]:
        """The sleeper's own admission webhooks that would be asked to admit its wake."""
        namespace = self._namespaces.get("", sleeper.workload.metadata.namespace)
        return sorted(
            hook.name
            for cache in self._configurations
            for configuration in cache.list()
            for hook in configuration.webhooks
            if namespace is not None
            and hook.clientConfig.service.namespace == namespace.metadata.name
            and hook.clientConfig.service.name in sleeper.services
            and plans.reviews_wake(hook, sleeper.kind, namespace.metadata.labels)
        )

    def _observe(self, sleeper: Sleeper, pods: Sequence[core.Pod]) -> SleepObserved:
        workload = sleeper.workload
        uid = workload.metadata.uid
        namespace = workload.metadata.namespace
        services = [f"{namespace}/{name}" for name in sleeper.services]
        selecting = {name for pod in pods for _, name in self._selections.of(pod)}
        slices = [
            each for name in self._addressed(sleeper) for each in self._slices.by_index(BY_SERVICE, name)
        ]
        is_settled = _is_settled(sleeper, pods)
        return SleepObserved(
            idle_ns_of(sleeper.kind, workload),
            is_asleep=bool(waking_replicas(workload)),
            is_reachable=any(sleeper.services.values()),
            # During a rollout, a Service may still select the pods of an earlier template.
            partial_services=sorted(selecting - sleeper.services.keys()) if is_settled else (),
            webhooks=self._blocking_webhooks(sleeper),
            old_nodes=tuple(self._old_nodes),
            is_settled=is_settled,
            is_used=sleeper.is_wanted or any(map(self._use.is_open, (uid, *services))),
            has_pods=bool(pods),
            is_listed=not sleeper.is_dozing or _lists_any(slices, pods),
            answer=self.surveys.take(uid),
        )

    async def _scale(self, workload: ScalableObject, change: Callable[[ScalableObject], bool]) -> None:
        """Keeps the manager of spec.replicas, whose next server-side apply would otherwise conflict."""
        its = workload.metadata
        how = WriteOptions(keeps_managers=True)
        changed = await self._objects.mutate(
            kind_of(workload), its.namespace, its.name, change, uid=its.uid, write_options=how
        )
        self._writes.expect(its.uid, changed)

    async def _put_to_sleep(self, workload: ScalableObject) -> None:
        idle = workload.metadata.annotations[SLEEP_AFTER]

        def change(live: ScalableObject) -> bool:
            if live.spec != workload.spec or live.metadata.annotations.get(SLEEP_AFTER) != idle:
                raise Conflict(f'"{live.metadata.name}" has changed since it was found idle')
            live.metadata.annotations[ASLEEP] = str(live.spec.replicas)
            live.spec.replicas = 0
            return True

        await self._scale(workload, change)
        self._recorder.record(
            workload, "Normal", "FellAsleep", f"Scaled to 0 after {idle} without a connection"
        )

    async def _wake(self, workload: ScalableObject, observed: SleepObserved) -> None:
        await self._scale(workload, wake)
        cause = "for a connection" if observed.is_used else "because it may not sleep any more"
        self._recorder.record(workload, "Normal", "Woke", f"Scaled to {waking_replicas(workload)} {cause}")


def _is_settled(sleeper: Sleeper, pods: Sequence[core.Pod]) -> bool:
    """Whether all replicas are available, and no rollout is under way."""
    workload = sleeper.workload
    status = workload.status
    replicas = workload.spec.replicas
    return bool(
        status.observedGeneration >= workload.metadata.generation
        and 0 < replicas == len(pods) == status.availableReplicas
        # A StatefulSet with a partition never updates all its pods.
        and (not isinstance(workload, apps.Deployment) or workload.status.updatedReplicas == replicas)
        and all(map(is_ready, pods))
    )


def _lists_any(slices: Sequence[discovery.EndpointSlice], pods: Sequence[core.Pod]) -> bool:
    uids = {pod.metadata.uid for pod in pods}
    return any(it.conditions.ready and it.targetRef.uid in uids for each in slices for it in each.endpoints)
