"""Carries out the steps of drains, for users and for the reboot controller. It keeps no state."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import cache
from typing import Final

from orchestra.base.errors import BadRequest, Conflict, TooManyRequests, not_found
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import ControllerContext, WhyUnplaced, key_of
from orchestra.control.controllers.framework.writes import delete_options, unless_gone
from orchestra.control.controllers.plans.pods import is_deleting, is_finished
from orchestra.features.maintenance.control.plans import drains, mobility
from orchestra.features.maintenance.control.plans.drain_blockers import (
    LOCAL_DATA,
    UNMANAGED,
    drain_blocker,
    drain_blocker_lines,
)
from orchestra.features.maintenance.control.plans.model import ClusterObserved, controller_uid
from orchestra.features.volume_copies.control.inputs import VolumeObserver
from orchestra.informers import BY_CONTROLLER, BY_NODE, Informer
from orchestra.objects import kinds
from orchestra.objects.kinds import NODE, POD, name_of
from orchestra.objects.nodes.out_of_service import OUT_OF_SERVICE_TAINT
from orchestra.objects.pods.fencing import is_fenced
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.pods.readiness import is_marked_node_lost
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.selectors import parse_label_selector
from orchestra.objects.times import ns_of
from orchestra.objects.workloads.replacements import Workload, is_daemon
from orchestra.pb import core, storage
from orchestra.pb.drains_v1_pb2 import DrainedPod, DrainProgress, DrainRequest

# The index of workloads by their uid.
_BY_UID: Final = "drain-uid"
_LOSSES: Final = {UNMANAGED: "Is not replaced", LOCAL_DATA: "Loses its emptyDir"}


class Drainer:
    """`volumes` is the observer of the volume copy controller, which knows how current the replicas are."""

    def __init__(
        self, context: ControllerContext, volumes: VolumeObserver, why_unplaced: WhyUnplaced
    ) -> None:
        self._context = context
        self._volumes = volumes
        self._scheduler_refusal = why_unplaced
        informers = context.informers
        self._nodes = informers.of(NODE)
        self._pods = informers.of(POD)
        self._budgets = informers.of(kinds.POD_DISRUPTION_BUDGET)
        self._owners = (
            informers.of(kinds.REPLICA_SET),
            informers.of(kinds.REPLICATION_CONTROLLER),
            informers.of(kinds.STATEFUL_SET),
        )
        for informer in self._owners:
            informer.add_index(_BY_UID, lambda obj: (obj.metadata.uid,))
        self.informers: tuple[Informer, ...] = (
            self._nodes, volumes.jobs, self._budgets, *self._owners, *volumes.caches.informers,
        )  # fmt: skip

    async def catch_up(self) -> None:
        """Brings the caches up to date, also with a write that timed out. Raises: ApiError if deposed."""
        objects = self._context.objects
        # This commits an empty transaction, which updates `store.revision`.
        await objects.check_guards()
        revision = objects.store.revision
        for informer in self.informers:
            await informer.wait_revision(revision)

    def observe(self) -> ClusterObserved:
        """Returns a view of the caches, which is valid until the next `await`."""
        return ClusterObserved(
            now=self._context.clock.wall_ns() // NS_PER_SECOND,
            nodes=self._nodes.list(),
            pods_on=lambda node: self._pods.by_index(BY_NODE, node),
            workload=cache(self._workload),
            job_of=self._volumes.job_of,
            volumes=self._volumes.caches.volumes.list,
            volume_of=self._volume_of,
            observe=self._volumes.observe,
            why_unplaced=self._why_unplaced,
            budgets=self._budgets.list,
        )

    def _workload(self, uid: str) -> Workload | None:
        for informer in self._owners:
            for owner in informer.by_index(_BY_UID, uid):
                return Workload(owner, self._pods.by_index(BY_CONTROLLER, uid))
        return None

    def _volume_of(self, key: str) -> storage.PersistentVolume | None:
        claim = self._volumes.caches.claim(key)
        return None if claim is None else self._volumes.caches.volume_of(claim)

    def _why_unplaced(self, pod: core.Pod, node: core.Node, present: Sequence[core.Pod]) -> str:
        home = self._context.home
        if home is not None and home.refuses_copy([pod], pod.spec.nodeName, name_of(node)):
            return f'pod "{pod.metadata.name}" (it stays at home)'
        return self._scheduler_refusal([pod], node, present)

    async def step(
        self, request: DrainRequest, authorize: Callable[[core.Pod], Awaitable[None]]
    ) -> DrainProgress:
        """Takes one step of a user's drain. `authorize` precedes each eviction. Raises: ApiError."""
        selector = parse_label_selector(request.pod_selector)
        if request.mode not in DrainRequest.Mode.values() or any(
            "/" not in each for each in request.state.claims
        ):
            raise BadRequest("the mode or the state of the drain is not valid")
        await self.catch_up()
        node = self._nodes.get("", request.node)
        if node is None:
            raise not_found(NODE.resource, request.node)
        if request.state.was_cordoned and not node.spec.unschedulable:
            return DrainProgress(failures=["the node was uncordoned"])
        cluster = self.observe()
        selected = [
            pod
            for pod in sorted(cluster.pods_on(request.node), key=name_of)
            if selector.matches(pod.metadata.labels)
            and not mirrored_hash(pod)
            and not 0 < ns_of(pod.metadata.deletionTimestamp) < request.skip_deleted_before_ns
        ]
        pods = [pod for pod in selected if not is_daemon(pod)]
        state = request.state if request.state.began else drains.begin(cluster, pods)
        state.was_cordoned = node.spec.unschedulable
        patience = request.patience_seconds if request.HasField("patience_seconds") else None
        step = drains.plan(
            cluster, request.node, pods, state, patience, accepts_single_copies=request.accepts_single_copies
        )
        daemons = list(filter(is_daemon, selected))
        progress = DrainProgress(
            state=step.state,
            pods=[_describe(pod, step.held.get(pod.metadata.uid, "")) for pod in step.pods],
            failures=drain_blocker_lines([*step.pods, *daemons], request),
        )
        for pod in step.pods:
            progress.failures.extend(str(each) for _, each in self._volumes.caches.pending_erasures(pod))
        if daemons and request.ignore_daemonsets:
            progress.warnings.append(f"ignoring DaemonSet-managed Pods: {', '.join(map(name_of, daemons))}")
        if request.mode != DrainRequest.EVICT:
            running = [pod for pod in pods if not is_finished(pod)]
            running = [pod for pod in running if not self._volumes.caches.pending_erasures(pod)]
            progress.immovable.update(
                mobility.immovable_applications(cluster, running, obeys_budgets=not request.disable_eviction)
            )
            if not request.pod_selector:
                progress.immovable.update(mobility.immovable_idle_claims(cluster, request.node))
            with_files = {
                mobility.application_of(cluster, pod)
                for pod in running
                if DOCKER_OPTIONS in pod.metadata.annotations and controller_uid(pod)
            }
            if with_files:
                names = ", ".join(sorted(with_files))
                progress.warnings.append(f"containers lose the files outside their volumes: {names}")
        if progress.failures:
            return progress
        if request.mode == DrainRequest.DRY_RUN:
            step = replace(step, evict=step.pods)
        else:
            progress.waits.update(step.waits)
            progress.warnings.extend(step.warnings)
            if not step.pods and not step.volume_waits:
                progress.failures.extend(step.failures)
                progress.is_drained = not step.failures and not step.waits
        if request.mode == DrainRequest.PREVIEW:
            return progress
        described = {each.uid: each for each in progress.pods}
        for pod in step.evict:
            await authorize(pod)
            described[pod.metadata.uid].reason = await self._evict(pod, request)
        return progress

    async def _evict(self, pod: core.Pod, request: DrainRequest) -> str:
        """Evicts a pod. Returns why it has to wait, or ""."""
        objects = self._context.objects
        options = delete_options(pod)
        if request.HasField("grace_seconds"):
            # With 0, a fenced pod's object would go before its containers have certainly stopped.
            options.gracePeriodSeconds = request.grace_seconds or (1 if is_fenced(pod) else 0)
        if request.mode == DrainRequest.DRY_RUN:
            options.dryRun.append("All")
        try:
            if request.disable_eviction:
                await unless_gone(objects.delete(POD, *key_of(pod), options))
            else:
                await unless_gone(objects.evict(*key_of(pod), options))
        except (TooManyRequests, Conflict) as error:
            return error.message
        return ""


def _describe(pod: core.Pod, why_held: str) -> DrainedPod:
    reason = why_held
    if is_deleting(pod) and is_marked_node_lost(pod):
        reason = (
            "its node does not answer, and may still run it. If the machine is off, run "
            f"`orchestra taint node {pod.spec.nodeName} {OUT_OF_SERVICE_TAINT}:NoExecute`"
        )
    return DrainedPod(
        namespace=pod.metadata.namespace,
        name=pod.metadata.name,
        uid=pod.metadata.uid,
        is_evicted=is_deleting(pod),
        reason=reason,
        loss=_LOSSES.get(drain_blocker(pod, DrainRequest()), ""),
    )
