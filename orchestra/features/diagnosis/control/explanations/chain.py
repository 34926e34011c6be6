"""Explains an unhealthy object by following it down to the causes, such as from a Deployment to a container.

This module covers workloads (including Jobs and CronJobs), pods, nodes and PersistentVolumeClaims, and reads
the leader's informers.

An explanation is a tree, stored as a list of "steps" with their depth. A step has one object's state, some
sentences, advice, and its Events. "The caller" is the API user who has asked for the explanation.
"""

from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from itertools import islice
from typing import Any, Final

from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver import ObjectStore
from orchestra.base.errors import ApiError
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.scheduling.formatting import count_text
from orchestra.features.diagnosis.control import health
from orchestra.features.diagnosis.control.explanations import csi_volumes
from orchestra.features.diagnosis.control.explanations.containers import (
    container_steps,
    may_lack_port,
    shared_ports_advice,
)
from orchestra.features.diagnosis.control.formatting import command, sentence
from orchestra.features.diagnosis.control.history.recorder import timeline_entry_of
from orchestra.features.diagnosis.control.permissions import CallerPermissions
from orchestra.features.diagnosis.control.placement.sentences import RESTORE_COMMAND
from orchestra.features.diagnosis.model.guard import CheckGuard
from orchestra.features.diagnosis.model.nodes import not_ready_text
from orchestra.informers import BY_CONTROLLER, Informers
from orchestra.informers.attachment_caches import AttachmentCaches
from orchestra.objects import kinds, volumes
from orchestra.objects.field_selectors import FieldRequirement, FieldSelector
from orchestra.objects.kinds import ApiObject, Kind, ObjectT, kind_of
from orchestra.objects.kinds.families import WorkloadOrCronJob
from orchestra.objects.nodes.disk_failure import disk_failure
from orchestra.objects.pods.fencing import is_pinned
from orchestra.objects.pods.phases import FINISHED
from orchestra.objects.pods.placement import NEAREST_NODE_EVENT_REASON, unscheduled_message
from orchestra.objects.pods.readiness import (
    RESTARTING,
    is_marked_cut_off,
    is_marked_node_lost,
    is_ready,
    readiness_gate_statuses,
)
from orchestra.objects.pods.start_order import SERVICE_LABEL, has_start_order_gate
from orchestra.objects.problems.problem import SEE_LEADERS_LOG
from orchestra.objects.temporary_replicas import is_silent_original
from orchestra.objects.volumes import csi, matching, snapshots
from orchestra.objects.volumes.matching import claim_key
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.applications import ObjectName, application_of_pod
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.objects.workloads.revisions import current_replica_set, revision_of
from orchestra.objects.workloads.rollouts import progress_of
from orchestra.pb import apps, batch, core, storage
from orchestra.pb import insight_v1_pb2 as pb

# The most groups of unhealthy pods to explain for a workload.
_POD_GROUPS_MAX: Final = 3
# The most PersistentVolumeClaims to check for a pod.
_CLAIMS_MAX: Final = 3
# Once an explanation has this many steps, no further ReplicaSet or Job is explained.
_ENOUGH_STEPS: Final = 12
# At most this many Events are shown for each object.
_EVENTS_MAX: Final = 3
# The time limits of a whole explanation, and of a part of it.
WHOLE_SECONDS: Final = 25.0
_PART_SECONDS: Final = 15.0
# The states that need an explanation, the worst first.
_UNHEALTHY: Final = (pb.BAD, pb.BUSY, pb.FAILED)

# Returns the scheduler's reasons and advice for a pod without a node, or None if they are unavailable.
SchedulingAdvisor = Callable[[core.Pod], Awaitable[pb.Step | None]]
PodsWithHealth = list[tuple[core.Pod, health.Health]]


class CauseChain:
    """Builds one explanation. It does not descend into objects that the caller may not list."""

    def __init__(
        self,
        objects: ObjectStore,
        informers: Informers,
        permissions: CallerPermissions,
        advise: SchedulingAdvisor,
    ) -> None:
        self._objects = objects
        self._informers = informers
        # It does not check the caller's permissions.
        self._find = informers.find
        self._permissions = permissions
        self._advise = advise
        self._now_ns = objects.clock.wall_ns()
        self._steps: list[pb.Step] = []
        self._checks = CheckGuard(passes=(ApiError,))

    @asynccontextmanager
    async def _checking(
        self, name: str, ref: pb.Ref, depth: int, seconds: float = _PART_SECONDS
    ) -> AsyncIterator[None]:
        """Runs a part of the explanation. If that raises an error or hangs, a step says so."""
        async with self._checks.within(name, seconds):
            yield
        if failure := self._checks.failures.pop(name, ""):
            if self._steps and self._steps[0].state == pb.WELL:
                self._steps[0].state = pb.BUSY
            depth = min(depth, self._steps[-1].depth + 1) if self._steps else 0
            step = pb.Step(depth=depth, ref=ref, state=pb.BUSY, text=f"The check of {name} {failure}.")
            step.advice.add(text=sentence(SEE_LEADERS_LOG))
            self._steps.append(step)

    async def explain(self, obj: ApiObject) -> pb.Explanation:
        """Returns the steps for an object. There are none if its kind has no explanation."""
        explainers: dict[Kind, Callable[[Any, int], Awaitable[None]]] = {
            **dict.fromkeys(WORKLOADS, self._explain_workload),
            kinds.POD: self._explain_pod,
            kinds.NODE: self._explain_node,
            kinds.PERSISTENT_VOLUME_CLAIM: self._explain_claim,
        }
        if (explainer := explainers.get(kind_of(obj))) is not None:
            await explainer(obj, 0)  # The depth of the tree's root is 0.
        return pb.Explanation(steps=self._steps)

    async def _find_if_visible(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        return (
            self._find(kind, namespace, name) if await self._permissions.may_list(kind, namespace) else None
        )

    async def _controlled_by(self, owner: ApiObject, kind: Kind[ObjectT]) -> list[ObjectT]:
        """Returns the objects whose controller reference names `owner`, if the caller may list them."""
        if not await self._permissions.may_list(kind, owner.metadata.namespace):
            return []
        return [
            each
            async for each in self._informers.of(kind).iterate_by_index(BY_CONTROLLER, owner.metadata.uid)
        ]

    async def _events(self, obj: ApiObject) -> list[pb.Mark]:
        """Returns an object's warnings and its NearestNode Events, the newest first.

        NearestNode is Orchestra's own Event. It names the node that comes closest to fitting a pending pod.
        """
        namespace = obj.metadata.namespace or "default"
        if not await self._permissions.may_list(kinds.EVENT, namespace):
            return []
        about = FieldSelector((FieldRequirement("involvedObject.uid", obj.metadata.uid),))
        found = (await self._objects.list(kinds.EVENT, namespace, fields=about, limit=500)).items
        entries = (timeline_entry_of(each, self._now_ns / NS_PER_SECOND) for each in found)
        return sorted(
            (entry for entry in entries if entry.warning or entry.reason == NEAREST_NODE_EVENT_REASON),
            key=lambda entry: -entry.time,
        )

    async def _add_step(self, obj: ApiObject, depth: int, state: pb.State.ValueType, text: str) -> pb.Step:
        step = pb.Step(depth=depth, ref=ObjectName.of(obj).ref, state=state, text=text.strip())
        self._steps.append(step)
        if state in _UNHEALTHY:
            # Skip a pod's BackOff Events, because the failing container gets its own, more detailed step.
            # Missing data is a problem while it lasts, and afterwards its Event's advice would erase it.
            events = (
                entry
                for entry in await self._events(obj)
                if (entry.reason, entry.subject.kind) != ("BackOff", "Pod") and entry.reason != "DataMissing"
            )
            step.events.extend(islice(events, _EVENTS_MAX))
        return step

    async def _evaluate_pods(self, pods: Iterable[core.Pod]) -> PodsWithHealth:
        evaluated = []
        for pod in pods:
            await yield_if_due(for_response=True)
            evaluated.append((pod, health.of_pod(pod, self._now_ns)))
        return evaluated

    async def _explain_workload(self, obj: WorkloadOrCronJob, depth: int) -> None:
        kind = kind_of(obj)
        child_kinds: dict[Kind, Kind[Any]] = {kinds.DEPLOYMENT: kinds.REPLICA_SET, kinds.CRON_JOB: kinds.JOB}
        child_kind = child_kinds.get(kind)
        # The workloads that control the pods directly.
        direct_owners: list[Any] = await self._controlled_by(obj, child_kind) if child_kind else [obj]
        pods = {
            each.metadata.uid: await self._evaluate_pods(await self._controlled_by(each, kinds.POD))
            for each in direct_owners
        }
        pods_per_state: Counter[int] = Counter(
            pod_health.state for evaluated in pods.values() for _, pod_health in evaluated
        )
        if not isinstance(obj, (batch.Job, batch.CronJob)) and not any(pods.values()):
            # The caller may lack the permission to list pods, so the workload's status is used instead.
            pods_per_state[pb.WELL] = progress_of(obj).available
        child_jobs = direct_owners if kind is kinds.CRON_JOB else ()
        object_health = health.of_workload(obj, pods_per_state, self._now_ns, child_jobs)
        step = await self._add_step(
            obj, depth, object_health.state, _workload_text(obj, object_health, pods_per_state[pb.WELL])
        )
        if object_health.state not in _UNHEALTHY:
            return
        if object_health.status == jobs.INTERRUPTED:
            service = obj.metadata.labels.get(SERVICE_LABEL, "")
            step.advice.add(text=f"To run it again, run `orchestra compose up -d {service}` in its folder.")
        if child_kind is None:
            await self._explain_pods(pods[obj.metadata.uid], depth + 1)
            return
        # The child that is explained first, even if none of its pods is BAD.
        newest = (
            current_replica_set(obj, direct_owners)
            if isinstance(obj, apps.Deployment)
            else health.job_to_explain(direct_owners)
        )
        has_outdated_pods = kind is kinds.DEPLOYMENT and health.updated_pods(obj) is not None
        if isinstance(obj, apps.Deployment) and obj.spec.paused:
            step.advice.add(text="Resume it.", commands=[command("rollout resume", ObjectName.of(obj))])
        elif isinstance(newest, batch.Job) and jobs.finished_condition(newest) is None:
            text = "A run keeps the template with which it began. To end it, delete it."
            step.advice.add(text=text, commands=[command("delete", ObjectName.of(newest))])
        elif object_health.state == pb.BAD and has_outdated_pods:
            text = "If the new revision is at fault, go back to the one before."
            step.advice.add(text=text, commands=[command("rollout undo", ObjectName.of(obj))])
        for each in sorted(direct_owners, key=lambda each: each is not newest):
            is_stuck = any(pod_health.state == pb.BAD for _, pod_health in pods[each.metadata.uid])
            if (each is newest or is_stuck) and len(self._steps) < _ENOUGH_STEPS:
                await self._explain_workload(each, depth + 1)

    async def _explain_pods(self, evaluated: PodsWithHealth, depth: int) -> None:
        """Groups the unhealthy pods by state and status, and explains one pod of each of the worst groups."""
        alike: defaultdict[tuple[int, str], list[core.Pod]] = defaultdict(list)
        for pod, object_health in evaluated:
            if object_health.state in _UNHEALTHY:
                alike[_UNHEALTHY.index(object_health.state), object_health.status].append(pod)
        for _, pods in sorted(alike.items())[:_POD_GROUPS_MAX]:
            await self._explain_pod(min(pods, key=lambda pod: pod.metadata.name), depth, len(pods) - 1)

    async def _explain_pod(self, pod: core.Pod, depth: int, others: int = 0) -> None:
        """Adds the steps for a pod. `others` is the number of further pods with the same problem."""
        state, status, _ = health.of_pod(pod, self._now_ns)
        if pod.metadata.HasField("deletionTimestamp"):
            # The deletion has ended its containers, so the question is why the pod is still there.
            state = pb.LEAVING
        step = await self._add_step(pod, depth, state, _pod_text(pod, state, status))
        if state not in (pb.WELL, pb.IDLE):
            async with self._checking("its causes", step.ref, depth + 1):
                await self._explain_pod_causes(pod, step, depth)
        if others:
            step.text += f" The same holds for {count_text(others, 'other pod')}."

    async def _explain_pod_causes(self, pod: core.Pod, step: pb.Step, depth: int) -> None:
        events = await self._events(pod)
        unmount_failures = [each for each in events if each.reason == "FailedUnMount"]
        if step.state == pb.LEAVING and unmount_failures:
            step.text += f" It stays until {pod.spec.nodeName} has unmounted its volumes."
            step.events.extend(unmount_failures[:_EVENTS_MAX])
        if not pod.spec.nodeName:
            await self._explain_unscheduled(pod, step, events)
        # The node may be the cause if the pod is terminating, or if the control plane has set the pod to
        # not ready because the node has stopped answering.
        elif is_marked_node_lost(pod) or step.state == pb.LEAVING:
            node = await self._find_if_visible(kinds.NODE, "", pod.spec.nodeName)
            if node is not None and health.of_node(node).state == pb.BAD:
                await self._explain_node(node, depth + 1)
            elif node is None and await self._permissions.may_list(kinds.NODE):
                _add_lost_node(step, pod)
        else:
            workload = application_of_pod(pod, self._find)
            for each in container_steps(pod, workload, events):
                each.depth = depth + 1
                if may_lack_port(pod, each) and await self._permissions.may_list(kinds.NODE):
                    each.advice.extend(shared_ports_advice(pod, self._informers.of(kinds.NODE).list()))
                self._steps.append(each)
            node = await self._find_if_visible(kinds.NODE, "", pod.spec.nodeName)
            if node is not None and disk_failure(node):
                await self._explain_node(node, depth + 1)
        await self._explain_claims(pod, depth + 1)
        if _waits_on_node(pod):
            for driver in sorted({each.volumeSource.csi.driver for each in pod.spec.volumes} - {""}):
                if inline_step := await self._driver_step(pod, driver):
                    step.text += f" {inline_step.text}"
                    step.advice.extend(inline_step.advice)

    async def _explain_unscheduled(self, pod: core.Pod, step: pb.Step, events: Sequence[pb.Mark]) -> None:
        message = unscheduled_message(pod)
        if not message and not pod.spec.schedulingGates:
            return
        if message and has_start_order_gate(pod):
            step.text = sentence(message)
            return
        if (advice := await self._advise(pod)) is None:
            nearest = next((each.text for each in events if each.reason == NEAREST_NODE_EVENT_REASON), "")
            # Cut off the Event's ending, " See: orchestra why ...". The advice below gives that command.
            why = nearest.partition(" See: ")[0] or message or "it has scheduling gates"
            advice = pb.Step(text=sentence(f"no node takes it: {why}"))
            advice.advice.add(text="See it node by node.", commands=[command("why", ObjectName.of(pod))])
        step.text = advice.text
        step.advice.extend(advice.advice)

    async def _explain_claims(self, pod: core.Pod, depth: int) -> None:
        kind = kinds.PERSISTENT_VOLUME_CLAIM
        namespace = pod.metadata.namespace
        if not await self._permissions.may_list(kind, namespace):
            return
        for name in volumes.claim_names(pod)[:_CLAIMS_MAX]:
            if (claim := self._find(kind, namespace, name)) is None:
                self._add_missing(ObjectName(namespace, name, kind.kind), depth)
            elif health.of_claim(claim, self._volume_of(claim)).state != pb.WELL:
                await self._explain_claim(claim, depth)
            elif _waits_on_node(pod):
                step = await self._csi_volume_step(pod, claim)
                if step is not None:
                    step.depth = depth
                    step.ref.CopyFrom(ObjectName.of(claim).ref)
                    self._steps.append(step)

    async def _driver_step(self, pod: core.Pod, driver: str) -> pb.Step | None:
        """Explains that a pod's node lacks a CSI driver, if the caller may see that."""
        node = await self._find_if_visible(kinds.NODE, "", pod.spec.nodeName)
        if node is None or not await self._permissions.may_list(kinds.CSI_NODE):
            return None
        return csi_volumes.driver_step(driver, node, self._find(kinds.CSI_NODE, "", pod.spec.nodeName))

    async def _csi_volume_step(self, pod: core.Pod, claim: storage.PersistentVolumeClaim) -> pb.Step | None:
        """Explains that a bound claim's CSI volume waits for its driver or its attachment on a pod's node."""
        volume = await self._find_if_visible(kinds.PERSISTENT_VOLUME, "", claim.spec.volumeName)
        if volume is None or not csi.is_csi(volume):
            return None
        driver = volume.spec.persistentVolumeSource.csi.driver
        if step := await self._driver_step(pod, driver):
            return step
        is_attachable = csi.needs_attachment(self._find(kinds.CSI_DRIVER, "", driver))
        if not is_attachable or not await self._permissions.may_list(kinds.VOLUME_ATTACHMENT):
            return None
        caches = AttachmentCaches(self._informers)
        attachments = caches.attachments_of(csi.unique_name_of(volume))
        users = [each for each in caches.pods_using(claim_key(claim)) if each.status.phase not in FINISHED]
        nodes = {each.spec.nodeName: self._find(kinds.NODE, "", each.spec.nodeName) for each in attachments}
        return csi_volumes.attachment_step(
            pod,
            volume,
            attachments,
            self._now_ns,
            nodes_with_users={each.spec.nodeName for each in users},
            nodes=nodes,
        )

    def _add_missing(self, name: ObjectName, depth: int) -> None:
        self._steps.append(pb.Step(depth=depth, ref=name.ref, state=pb.BAD, text="It does not exist."))

    def _volume_of(self, claim: storage.PersistentVolumeClaim) -> storage.PersistentVolume | None:
        return self._find(kinds.PERSISTENT_VOLUME, "", claim.spec.volumeName)

    async def _explain_claim(self, claim: storage.PersistentVolumeClaim, depth: int) -> None:
        volume = self._volume_of(claim)
        state, status, _ = health.of_claim(claim, volume)
        awaited: pb.Step | None
        if state == pb.IDLE and snapshots.awaits_copy(claim):
            unfilled = self._find(kinds.PERSISTENT_VOLUME, "", volumes.name_for(claim))
            awaited = csi_volumes.copy_step(claim, unfilled)
        elif state == pb.IDLE and matching.awaited_program(claim) and not claim.spec.volumeName:
            source = claim.spec.dataSourceRef
            is_kind_served = self._objects.kinds.in_group(source.apiGroup, source.kind) is not None
            awaited = csi_volumes.populator_step(claim, is_kind_served=is_kind_served)
        elif state == pb.IDLE:
            awaited = csi_volumes.provisioning_step(claim, self._now_ns)
        elif state == pb.WELL and volume is not None and csi.is_csi(volume):
            awaited = csi_volumes.change_step(claim, volume.spec.persistentVolumeSource.csi.driver)
        else:
            awaited = None
        if awaited is not None:
            step = await self._add_step(claim, depth, awaited.state, awaited.text)
            step.advice.extend(awaited.advice)
            return
        # A claim is IDLE while it is not bound to a volume. With warning Events, it is shown as BAD.
        if state == pb.IDLE:
            events = await self._events(claim)
            text = "It has no volume yet."
            if not events:
                text += " It gets one with its first pod."
            await self._add_step(claim, depth, pb.BAD if events else state, text)
            return
        await self._add_step(claim, depth, state, "It has its volume." if state == pb.WELL else f"{status}.")

    async def _explain_node(self, node: core.Node, depth: int) -> None:
        text = "It is ready." if is_ready(node) else sentence(not_ready_text(node))
        if is_ready(node) and disk_failure(node):
            text = "It takes no new pods, because its disk is failing."
        await self._add_step(node, depth, health.of_node(node).state, text)


def _waits_on_node(pod: core.Pod) -> bool:
    """Whether a pod has a node and has not started yet, so that it may be waiting for its volumes."""
    return bool(pod.spec.nodeName) and pod.status.phase == "Pending"


def _add_lost_node(step: pb.Step, pod: core.Pod) -> None:
    step.text += f" Its node {pod.spec.nodeName} no longer exists."
    if any(volumes.claim_name(pod, each) or each.volumeSource.hostPath.path for each in pod.spec.volumes):
        text = "If its data was on that node, restore it. That also replaces the pod."
        step.advice.add(text=text, commands=[RESTORE_COMMAND])
    if is_pinned(pod):
        text = "To replace only the pod, make sure that the machine is off, and remove the pod."
        step.advice.add(text=text, commands=[f"{command('delete', ObjectName.of(pod))} --force"])


def _workload_text(obj: WorkloadOrCronJob, object_health: health.Health, ready: int) -> str:
    if isinstance(obj, batch.Job) and object_health.state == pb.BAD:
        end = jobs.finished_condition(obj)
        if end is not None and SERVICE_LABEL in obj.metadata.labels:
            cause = end.message if end.reason == jobs.INTERRUPTED else "It has exited with an error"
            return f"{cause}, and its Compose file's `restart` does not start it again."
        if end is not None:
            return f"It has failed. {sentence(end.message or end.reason)}"
    if isinstance(obj, (batch.Job, batch.CronJob)) or object_health.state in (pb.IDLE, pb.LEAVING):
        return f"{object_health.status}."
    wanted = progress_of(obj).wanted
    updated = health.updated_pods(obj)
    subject = (
        f"Revision {revision_of(obj)}" if isinstance(obj, apps.ReplicaSet) and revision_of(obj) else "It"
    )
    verb = "are" if ready > 1 else "is"
    sentences = [f"{subject} wants {count_text(wanted, 'pod')}, and {ready or 'none'} {verb} ready."]
    if updated is not None:
        sentences.append(f"A rollout has updated {updated}.")
    if isinstance(obj, apps.Deployment) and obj.spec.paused:
        sentences.append("It is paused.")
    return " ".join((*sentences, sentence(health.failure_message(obj))))


def _pod_text(pod: core.Pod, state: pb.State.ValueType, status: str) -> str:
    node = pod.spec.nodeName
    if state in (pb.WELL, pb.IDLE):
        return f"It is ready, on {node}." if state == pb.WELL else "It has completed."
    if state == pb.FAILED:
        return f"It has failed. {sentence(pod.status.message)}"
    if pod.metadata.HasField("deletionTimestamp"):
        if finalizers := ", ".join(pod.metadata.finalizers):
            return f"It is being deleted, and waits for the finalizers {finalizers}."
        return "It is being deleted."
    if not node:
        return "It has no node."
    if is_marked_cut_off(pod):
        return f"Its node {node} is cut off from the masters. It probably still runs there, so it is kept."
    if is_marked_node_lost(pod):
        if is_silent_original(pod):
            return f"Its node {node} does not answer, so it gets a temporary replica."
        return f"Its node {node} does not answer. It may still run there, so it has not been replaced."
    if status == RESTARTING:
        return f"It is ready on {node} for now, but keeps restarting."
    gates = dict(readiness_gate_statuses(pod))
    unmet_gates = [
        each.conditionType for each in pod.spec.readinessGates if gates.get(each.conditionType) != "True"
    ]
    text = f"It is not ready, on {node}."
    return f"{text} It waits for the gates {', '.join(unmet_gates)}." if unmet_gates else text
