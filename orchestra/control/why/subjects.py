"""Makes the Subject of a pod or a workload: finds its pods, and drafts those that are missing."""

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, cast

from orchestra.base.errors import Forbidden, NotFound
from orchestra.client.revisions import revisions_of
from orchestra.control.controllers.plans.pods import is_active, pod_from_template
from orchestra.control.controllers.workloads.plans import (
    deployment_revisions,
    deployment_scaling,
    stateful_set_claims,
    stateful_sets,
)
from orchestra.control.controllers.workloads.plans.daemon_sets import DaemonSetGeneration, node_of
from orchestra.control.scheduling.advice.commands import spec_of, target_of
from orchestra.control.scheduling.advice.subject import ReplacementOrder, SchedulingSubject, draft_uid
from orchestra.control.why.admission import admitted
from orchestra.control.why.cluster_reader import Reading
from orchestra.objects import kinds
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.pods.placement import pin_to_node
from orchestra.objects.times import ns_of
from orchestra.objects.volumes import claim_names
from orchestra.objects.workloads import jobs
from orchestra.objects.workloads.controller_revisions import REVISION_LABEL, hash_of
from orchestra.objects.workloads.pod_owners import WORKLOADS
from orchestra.objects.workloads.replacements import owner_of
from orchestra.objects.workloads.revisions import owned_replica_sets
from orchestra.objects.workloads.stateful_sets import ordinals_of
from orchestra.objects.workloads.templates import same_template
from orchestra.pb import apps, batch, core, meta

if TYPE_CHECKING:
    from orchestra.objects.kinds.families import ObjectWithSpec, WorkloadObject

# At most this many pods are drafted for a workload.
DRAFTS_MAX: Final = 5000
# Fewer are drafted if they have claims, because each of those costs a pass over all nodes.
DRAFTS_WITH_CLAIMS_MAX: Final = 100
_BY_KIND: Final = {kind.kind: kind for kind in WORKLOADS if kind is not kinds.CRON_JOB}


class Subjects:
    """Makes subjects from one reading. Only with `may_write` does it send dry runs."""

    def __init__(self, reading: Reading, *, may_write: bool) -> None:
        self._reading = reading
        self._may_write = may_write

    async def of(self, obj: Any, file: str = "") -> SchedulingSubject:
        """Returns the subject of a workload, or of a pod. That of a workload's pod is its workload."""
        if kind_of(obj) is not kinds.POD:
            subject = await self._of_workload(obj)
        elif obj.metadata.resourceVersion:
            subject = await self._of_pod(obj, alone=bool(file))
        else:
            pods = await self._reading.pods(obj.metadata.namespace)
            old = [pod for pod in pods if pod.metadata.name == obj.metadata.name and is_active(pod)]
            subject = await self._completed(
                SchedulingSubject(obj, outdated=old, order=ReplacementOrder.BY_NAME, unavailable=1), [obj]
            )
        if any(map(claim_names, (*subject.waiting[:1], *subject.placed[:1]))):
            storage = await self._reading.read_storage(obj.metadata.namespace)
            source = subject.source
            for template in source.spec.volumeClaimTemplates if kind_of(source) is kinds.STATEFUL_SET else ():
                for pod in subject.waiting:
                    storage.add_claim(
                        stateful_set_claims.new_claim(
                            cast("apps.StatefulSet", source), template, pod.metadata.name
                        )
                    )
        flags = self._reading.session.cluster_flags
        return replace(subject, file=file, is_autoscaled=await self._is_autoscaled(subject), flags=flags)

    async def _is_autoscaled(self, subject: SchedulingSubject) -> bool:
        kind = kind_of(subject.source)
        its = subject.source.metadata
        if not kind.scalable or not subject.waiting:
            return False
        autoscalers = await self._reading.written(kinds.HORIZONTAL_POD_AUTOSCALER, its.namespace)
        targets = (each.spec.scaleTargetRef for each in autoscalers)
        return any((each.kind, each.name) == (kind.kind, its.name) for each in targets)

    async def _of_pod(self, pod: core.Pod, *, alone: bool) -> SchedulingSubject:
        top: ApiObject = pod
        uid = pod.metadata.uid
        with suppress(NotFound, Forbidden):
            # A pod has at most two controllers above it: a ReplicaSet, and its Deployment.
            for _ in range(0 if alone else 2):
                owner = owner_of(top)
                if owner and owner.kind in _BY_KIND:
                    top = await self._reading.session.client.get(
                        _BY_KIND[owner.kind], owner.namespace, owner.name
                    )
        if top is not pod:
            subject = await self._of_workload(top)
            if any(each.metadata.uid == uid for each in (*subject.placed, *subject.waiting)):
                return subject
        return _with_pods(SchedulingSubject(pod), [pod])

    async def _of_workload(self, obj: Any) -> SchedulingSubject:
        kind = kind_of(obj)
        if kind is kinds.DEPLOYMENT:
            return await self._of_deployment(obj)
        if kind is kinds.STATEFUL_SET:
            return await self._of_stateful_set(obj)
        if kind is kinds.DAEMON_SET:
            return await self._of_daemon_set(obj)
        owner = jobs.job_from(obj, obj.metadata.name) if kind is kinds.CRON_JOB else obj
        wanted = _parallel_pods(owner) if isinstance(owner, batch.Job) else owner.spec.replicas
        return await self._replicated(SchedulingSubject(obj), owner, wanted)

    async def _owned(self, owners: Sequence[ApiObject], namespace: str) -> list[core.Pod]:
        """Returns the active pods of some controllers, the youngest first, as they would be deleted."""
        uids = {each.metadata.uid for each in owners}
        pods = await self._reading.pods(namespace)
        found = [pod for pod in pods if (owner := owner_of(pod)) and owner.uid in uids and is_active(pod)]
        return sorted(found, key=lambda pod: -ns_of(pod.metadata.creationTimestamp))

    async def _replicated(
        self, subject: SchedulingSubject, owner: "WorkloadObject", wanted: int
    ) -> SchedulingSubject:
        pods = await self._owned([owner], owner.metadata.namespace)
        if not wanted and not pods:
            self._reading.note(
                f"{target_of(subject.source)} wants no pod now. The answer is for one new pod."
            )
        # A controller with too many pods deletes those without a node first.
        pods = sorted(pods, key=lambda pod: not pod.spec.nodeName)[: wanted or None]
        drafts = []
        for number in self._limited(range(len(pods) + 1, max(1, wanted) + 1), subject.source):
            drafts.append(pod_from_template(owner))
            drafts[-1].metadata.name = f"{subject.source.metadata.name}-new-{number}"
        return await self._completed(_with_pods(subject, pods), drafts)

    def _limited(self, numbers: Iterable[int], source: "ObjectWithSpec") -> list[int]:
        """Returns the numbers of as many missing pods as are drafted."""
        has_templates = kind_of(source) is kinds.STATEFUL_SET and source.spec.volumeClaimTemplates
        has_claims = has_templates or claim_names(core.Pod(spec=spec_of(source)))
        most = DRAFTS_WITH_CLAIMS_MAX if has_claims else DRAFTS_MAX
        found = list(islice(numbers, most + 1))
        if len(found) > most:
            self._reading.note(
                f"{target_of(source)} wants more pods. The answer covers only {most} new ones."
            )
        return found[:most]

    async def _of_deployment(self, obj: apps.Deployment) -> SchedulingSubject:
        sets = owned_replica_sets(obj, await self._reading.stored(kinds.REPLICA_SET, obj.metadata.namespace))
        new = deployment_revisions.find_new(obj, sets)
        if new is None:
            new = deployment_revisions.new_set(obj, 0)
            new.metadata.uid = f"new/{kinds.name_of(new)}"
        old = await self._owned([each for each in sets if each is not new], obj.metadata.namespace)
        unavailable = (
            deployment_scaling.max_unavailable(obj)
            if deployment_scaling.is_rolling(obj)
            else max(1, obj.spec.replicas)
        )
        subject = SchedulingSubject(obj, outdated=old, unavailable=unavailable, rolls=True)
        if obj.spec.paused:
            self._reading.note(f"{target_of(obj)} is paused. The answer assumes that it is resumed.")
        return await self._replicated(subject, new, obj.spec.replicas)

    async def _by_revision(
        self, obj: apps.StatefulSet | apps.DaemonSet, subject: SchedulingSubject
    ) -> tuple[SchedulingSubject, str]:
        """Adds the pods of a StatefulSet or a DaemonSet. Also returns the revision of its template."""
        pods = await self._owned([obj], obj.metadata.namespace)
        revision = "new"
        if not pods or not subject.rolls:
            return _with_pods(subject, pods), revision
        try:
            history = await revisions_of(self._reading.session.client, obj)
        except Forbidden:
            self._reading.note("You may not list controllerrevisions, so all pods count as up to date.")
            return _with_pods(subject, pods), revision
        for each in history:
            if same_template(each.template, obj.spec.template):
                revision = (
                    hash_of(cast("apps.ControllerRevision", each.holder))
                    if subject.order is ReplacementOrder.BY_NODE
                    else each.holder.metadata.name
                )
        old = [pod for pod in pods if pod.metadata.labels.get(REVISION_LABEL) != revision]
        current = [pod for pod in pods if pod.metadata.labels.get(REVISION_LABEL) == revision]
        return _with_pods(replace(subject, outdated=old), current), revision

    async def _of_stateful_set(self, obj: apps.StatefulSet) -> SchedulingSubject:
        strategy = obj.spec.updateStrategy
        rolls = strategy.type == "RollingUpdate" and not strategy.rollingUpdate.partition
        subject, revision = await self._by_revision(
            obj, SchedulingSubject(obj, order=ReplacementOrder.BY_NAME, unavailable=1, rolls=rolls)
        )
        observed = stateful_sets.StatefulSetObserved(
            obj, (), [apps.ControllerRevision(metadata=meta.ObjectMeta(name=revision))]
        )
        names = {pod.metadata.name for pod in (*subject.placed, *subject.waiting)}
        ordinals = ordinals_of(obj)
        if not ordinals and not names:
            self._reading.note(f"{target_of(obj)} wants no pod now. The answer is for one new pod.")
            ordinals = range(ordinals.start, ordinals.start + 1)
        missing = self._limited((n for n in ordinals if f"{obj.metadata.name}-{n}" not in names), obj)
        return await self._completed(subject, [stateful_sets.new_pod(observed, n) for n in missing])

    async def _of_daemon_set(self, obj: apps.DaemonSet) -> SchedulingSubject:
        daemon = DaemonSetGeneration(obj, "")
        subject = SchedulingSubject(
            obj,
            order=ReplacementOrder.BY_NODE,
            unavailable=int(not daemon.uses_surge),
            rolls=daemon.is_rolling_update,
        )
        subject, revision = await self._by_revision(obj, subject)
        daemon = DaemonSetGeneration(obj, revision)
        served = {node_of(pod) for pod in (*subject.placed, *subject.waiting)}
        nodes = [
            node.metadata.name for node in await self._reading.stored(kinds.NODE) if daemon.may_start_on(node)
        ]
        drafts = []
        for node in nodes:
            if node not in served:
                drafts.append(daemon.pod_for(node))
                drafts[-1].metadata.name = f"{obj.metadata.name}-new-{node}"
        if not nodes and not served:
            self._reading.note(f"{target_of(obj)} wants a pod on no node. The answer is for one new pod.")
            drafts.append(daemon.pod_for(""))
            drafts[0].metadata.name = f"{obj.metadata.name}-new"
            drafts[0].spec.affinity.CopyFrom(spec_of(obj).affinity)
        return await self._completed(subject, drafts)

    async def _completed(self, subject: SchedulingSubject, drafts: Sequence[core.Pod]) -> SchedulingSubject:
        """Adds pods that do not exist yet. All get what admission gives the first one."""
        if not drafts:
            return subject
        first, refusal = await admitted(self._reading, drafts[0], may_write=self._may_write)
        pods = []
        for draft in drafts:
            pod = copy_of(first)
            its = pod.metadata
            its.name, its.uid = (
                draft.metadata.name,
                draft_uid(f"{target_of(subject.source)}/{kinds.name_of(draft)}"),
            )
            its.ownerReferences.extend(draft.metadata.ownerReferences)
            its.labels.update(draft.metadata.labels)
            del pod.spec.volumes[:]
            pod.spec.volumes.extend(draft.spec.volumes)
            if subject.order is ReplacementOrder.BY_NODE:
                pod.spec.affinity.nodeAffinity.CopyFrom(draft.spec.affinity.nodeAffinity)
            if pod.spec.nodeName:
                self._reading.note(
                    "The pod names its node, so no scheduler sees it. That node's agent decides."
                )
                _as_agent_checks(pod.spec)
            pods.append(pod)
        return replace(subject, waiting=[*subject.waiting, *pods], refusal=refusal)


def _with_pods(subject: SchedulingSubject, pods: Sequence[core.Pod]) -> SchedulingSubject:
    pods = sorted(pods, key=lambda pod: (len(pod.metadata.name), pod.metadata.name))
    placed = [pod for pod in pods if pod.spec.nodeName]
    return replace(subject, placed=placed, waiting=[pod for pod in pods if not pod.spec.nodeName])


def _parallel_pods(job: batch.Job) -> int:
    spec = job.spec
    wanted = spec.parallelism if spec.HasField("parallelism") else 1
    if spec.HasField("completions"):
        wanted = min(wanted, spec.completions - job.status.succeeded)
    return 0 if spec.suspend or jobs.finished_condition(job) else max(0, wanted)


def _as_agent_checks(spec: core.PodSpec) -> None:
    """Turns a pod with a nodeName into one that the filters judge as that node's agent would."""
    pin_to_node(spec, spec.nodeName)
    spec.affinity.podAffinity.Clear()
    spec.affinity.podAntiAffinity.Clear()
    del spec.topologySpreadConstraints[:]
    spec.nodeName = spec.schedulerName = ""
    spec.tolerations.add(operator="Exists", effect="NoSchedule")
    spec.preemptionPolicy = "Never"
