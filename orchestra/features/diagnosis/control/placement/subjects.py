"""Collects the pods whose scheduling `orchestra why` simulates into a `SchedulingSubject`.

The pods that the workload's controller has yet to create are built in memory as drafts, and count as waiting.
"""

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
from orchestra.control.controllers.workloads.plans.daemon_sets import DaemonSetGeneration
from orchestra.features.diagnosis.control.advice.commands import spec_of, target_of
from orchestra.features.diagnosis.control.advice.subject import ReplacementOrder, SchedulingSubject, draft_uid
from orchestra.features.diagnosis.control.placement.admission import admit_draft, is_excused
from orchestra.features.diagnosis.control.placement.cluster_reader import ClusterReader
from orchestra.objects import kinds
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject, kind_of
from orchestra.objects.pods.placement import node_of, pin_to_node
from orchestra.objects.pods.resources import may_need_claims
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
# A smaller limit for pods with PersistentVolumeClaims or ResourceClaims, which are checked on every node.
DRAFTS_WITH_CLAIMS_MAX: Final = 100
# The kinds that can control a pod or a ReplicaSet, by name. A CronJob controls only Jobs.
_BY_KIND: Final = {kind.kind: kind for kind in WORKLOADS if kind is not kinds.CRON_JOB}


class SubjectBuilder:
    """Builds subjects. `may_write` allows dry-run creates, which show what admission does to drafts."""

    def __init__(self, reader: ClusterReader, *, may_write: bool) -> None:
        self._reader = reader
        self._may_write = may_write

    async def build(self, obj: Any, file: str = "") -> SchedulingSubject:
        """Returns the subject for a workload or a pod. The subject of a workload's pod is that workload.

        `file` names the manifest that the object comes from, or is "" for an object from the cluster. For a
        manifest's pod that is already in the cluster unchanged, the caller passes the stored pod. That pod is
        examined without its workload.
        """
        if kind_of(obj) is not kinds.POD:
            subject = await self._of_workload(obj)
        elif obj.metadata.resourceVersion:
            # Only a stored pod has a resourceVersion.
            subject = await self._of_pod(obj, alone=bool(file))
        else:
            # The pod is only in a manifest. If a stored pod has the same name, this one would replace it.
            pods = await self._reader.pods(obj.metadata.namespace)
            old = [pod for pod in pods if pod.metadata.name == obj.metadata.name and is_active(pod)]
            subject = await self._add_drafts(
                SchedulingSubject(obj, outdated=old, order=ReplacementOrder.BY_NAME, unavailable=1), [obj]
            )
        # Either all pods of a subject use claims or none does, so it is enough to check the first.
        if any(map(claim_names, (*subject.waiting[:1], *subject.placed[:1]))):
            # The simulation later gets this same `storage` from the reader, with the claims added below.
            storage = await self._reader.read_storage(obj.metadata.namespace)
            if kind_of(subject.source) is kinds.STATEFUL_SET:
                stateful_set = cast("apps.StatefulSet", subject.source)
                for template in stateful_set.spec.volumeClaimTemplates:
                    for pod in subject.waiting:
                        storage.add_claim(
                            stateful_set_claims.new_claim(stateful_set, template, pod.metadata.name)
                        )
        if any(may_need_claims(pod) for pod in (*subject.waiting[:1], *subject.placed[:1])):
            self._reader.device_namespaces.add(obj.metadata.namespace)
        flags = self._reader.access.cluster_flags
        return replace(subject, file=file, is_autoscaled=await self._is_autoscaled(subject), flags=flags)

    async def _is_autoscaled(self, subject: SchedulingSubject) -> bool:
        """Whether an autoscaler sets the replicas. If so, the answer does not suggest scaling by hand."""
        kind = kind_of(subject.source)
        metadata = subject.source.metadata
        if not kind.scalable or not subject.waiting:
            return False
        autoscalers = await self._reader.with_manifests(kinds.HORIZONTAL_POD_AUTOSCALER, metadata.namespace)
        targets = (each.spec.scaleTargetRef for each in autoscalers)
        return any((each.kind, each.name) == (kind.kind, metadata.name) for each in targets)

    async def _of_pod(self, pod: core.Pod, *, alone: bool) -> SchedulingSubject:
        """Returns the subject of an existing pod's workload, or of only the pod if `alone` or it has none."""
        top: ApiObject = pod
        uid = pod.metadata.uid
        with suppress(NotFound, Forbidden):
            # A pod has at most two controllers above it: a ReplicaSet, and its Deployment.
            for _ in range(0 if alone else 2):
                owner = owner_of(top)
                if owner and owner.kind in _BY_KIND:
                    top = await self._reader.access.client.get(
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
        # A CronJob is represented by the Job that it would create.
        owner = jobs.job_from(obj, obj.metadata.name) if kind is kinds.CRON_JOB else obj
        wanted = _parallel_pods(owner) if isinstance(owner, batch.Job) else owner.spec.replicas
        return await self._add_replicas(SchedulingSubject(obj), owner, wanted)

    async def _owned_pods(self, owners: Sequence[ApiObject], namespace: str) -> list[core.Pod]:
        """Returns the active pods of the given controllers, newest first, as a scale-down deletes them."""
        uids = {each.metadata.uid for each in owners}
        owned = []
        for pod in await self._reader.pods(namespace):
            owner = owner_of(pod)
            if owner and owner.uid in uids and is_active(pod):
                owned.append(pod)
        return sorted(owned, key=lambda pod: -ns_of(pod.metadata.creationTimestamp))

    async def _add_replicas(
        self, subject: SchedulingSubject, owner: "WorkloadObject", wanted: int
    ) -> SchedulingSubject:
        """Adds the pods of a controller with interchangeable replicas, and drafts up to `wanted` replicas."""
        pods = await self._owned_pods([owner], owner.metadata.namespace)
        if not wanted and not pods:
            self._reader.note(f"{target_of(subject.source)} wants no pod now. The answer is for one new pod.")
        # A controller with too many pods deletes those without a node first.
        pods = sorted(pods, key=lambda pod: not pod.spec.nodeName)[: wanted or None]
        drafts = []
        for number in self._limit_drafts(range(len(pods) + 1, max(1, wanted) + 1), subject.source):
            drafts.append(pod_from_template(owner))
            drafts[-1].metadata.name = f"{subject.source.metadata.name}-new-{number}"
        return await self._add_drafts(_with_pods(subject, pods), drafts)

    def _limit_drafts(self, numbers: Iterable[int], source: "ObjectWithSpec") -> list[int]:
        """Truncates the numbers of the missing pods to the limit of drafts, with a caveat if it drops any."""
        has_templates = kind_of(source) is kinds.STATEFUL_SET and source.spec.volumeClaimTemplates
        spec = spec_of(source)
        has_claims = has_templates or spec.resourceClaims or claim_names(core.Pod(spec=spec))
        limit = DRAFTS_WITH_CLAIMS_MAX if has_claims else DRAFTS_MAX
        first_numbers = list(islice(numbers, limit + 1))
        if len(first_numbers) > limit:
            self._reader.note(
                f"{target_of(source)} wants more pods. The answer covers only {limit} new ones."
            )
        return first_numbers[:limit]

    async def _of_deployment(self, obj: apps.Deployment) -> SchedulingSubject:
        sets = owned_replica_sets(obj, await self._reader.stored(kinds.REPLICA_SET, obj.metadata.namespace))
        # `new` is the ReplicaSet with the current template. If there is none yet, it is built in memory, with
        # a made-up uid that no existing pod has as its owner.
        new = deployment_revisions.find_new(obj, sets)
        if new is None:
            new = deployment_revisions.new_set(obj, replicas=0)
            new.metadata.uid = f"new/{kinds.name_of(new)}"
        old = await self._owned_pods([each for each in sets if each is not new], obj.metadata.namespace)
        # The strategy Recreate deletes all old pods at once.
        unavailable = (
            deployment_scaling.max_unavailable(obj)
            if deployment_scaling.is_rolling(obj)
            else max(1, obj.spec.replicas)
        )
        subject = SchedulingSubject(obj, outdated=old, unavailable=unavailable, rolls=True)
        if obj.spec.paused:
            self._reader.note(f"{target_of(obj)} is paused. The answer assumes that it is resumed.")
        return await self._add_replicas(subject, new, obj.spec.replicas)

    async def _add_pods_by_revision(
        self, obj: apps.StatefulSet | apps.DaemonSet, subject: SchedulingSubject
    ) -> tuple[SchedulingSubject, str]:
        """Adds the pods of a StatefulSet or a DaemonSet to its subject, as current or outdated.

        Also returns the revision label of the current template, which is "new" if no revision has that
        template.
        """
        pods = await self._owned_pods([obj], obj.metadata.namespace)
        revision = "new"
        if not pods or not subject.rolls:
            return _with_pods(subject, pods), revision
        try:
            history = await revisions_of(self._reader.access.client, obj)
        except Forbidden:
            self._reader.note("You may not list controllerrevisions, so all pods count as up to date.")
            return _with_pods(subject, pods), revision
        for each in history:
            if same_template(each.template, obj.spec.template):
                # A DaemonSet (BY_NODE) labels its pods with the ControllerRevision's hash, and a StatefulSet
                # with its name.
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
        subject, revision = await self._add_pods_by_revision(
            obj, SchedulingSubject(obj, order=ReplacementOrder.BY_NAME, unavailable=1, rolls=rolls)
        )
        # `new_pod` needs the StatefulSet and its revisions. It does not need the existing pods, hence `()`.
        observed = stateful_sets.StatefulSetObserved(
            obj, (), [apps.ControllerRevision(metadata=meta.ObjectMeta(name=revision))]
        )
        names = {pod.metadata.name for pod in (*subject.placed, *subject.waiting)}
        ordinals = ordinals_of(obj)
        if not ordinals and not names:
            self._reader.note(f"{target_of(obj)} wants no pod now. The answer is for one new pod.")
            ordinals = range(ordinals.start, ordinals.start + 1)
        missing = self._limit_drafts((n for n in ordinals if f"{obj.metadata.name}-{n}" not in names), obj)
        return await self._add_drafts(subject, [stateful_sets.new_pod(observed, n) for n in missing])

    async def _of_daemon_set(self, obj: apps.DaemonSet) -> SchedulingSubject:
        # This first generation serves only to read the update strategy. The second, which knows the revision,
        # chooses the nodes and builds the pods.
        daemon = DaemonSetGeneration(obj, revision="")
        subject = SchedulingSubject(
            obj,
            order=ReplacementOrder.BY_NODE,
            unavailable=0 if daemon.uses_surge else 1,
            rolls=daemon.is_rolling_update,
        )
        subject, revision = await self._add_pods_by_revision(obj, subject)
        daemon = DaemonSetGeneration(obj, revision)
        nodes_with_pod = {node_of(pod) for pod in (*subject.placed, *subject.waiting)}
        nodes = [
            node.metadata.name for node in await self._reader.stored(kinds.NODE) if daemon.may_start_on(node)
        ]
        drafts = []
        for node in nodes:
            if node not in nodes_with_pod:
                drafts.append(daemon.pod_for(node))
                drafts[-1].metadata.name = f"{obj.metadata.name}-new-{node}"
        if not nodes and not nodes_with_pod:
            self._reader.note(f"{target_of(obj)} wants a pod on no node. The answer is for one new pod.")
            drafts.append(daemon.pod_for(node=""))
            drafts[0].metadata.name = f"{obj.metadata.name}-new"
            # `pod_for` has pinned the pod to a node by its affinity. Restore the template's affinity.
            drafts[0].spec.affinity.CopyFrom(spec_of(obj).affinity)
        return await self._add_drafts(subject, drafts)

    async def _add_drafts(self, subject: SchedulingSubject, drafts: Sequence[core.Pod]) -> SchedulingSubject:
        """Adds drafts to the waiting pods. Only the first goes through admission; all reuse that result."""
        if not drafts:
            return subject
        first, refusal = await admit_draft(
            self._reader, drafts[0], may_write=self._may_write, is_of_excused=is_excused(subject.source)
        )
        pods = []
        for draft in drafts:
            pod = copy_of(first)
            metadata = pod.metadata
            metadata.name = draft.metadata.name
            metadata.uid = draft_uid(f"{target_of(subject.source)}/{kinds.name_of(draft)}")
            metadata.ownerReferences.extend(draft.metadata.ownerReferences)
            metadata.labels.update(draft.metadata.labels)
            del pod.spec.volumes[:]
            pod.spec.volumes.extend(draft.spec.volumes)
            if subject.order is ReplacementOrder.BY_NODE:
                pod.spec.affinity.nodeAffinity.CopyFrom(draft.spec.affinity.nodeAffinity)
            if pod.spec.nodeName:
                self._reader.note(
                    "The pod names its node, so no scheduler sees it. That node's agent decides."
                )
                _reduce_to_agent_checks(pod.spec)
            pods.append(pod)
        return replace(subject, waiting=[*subject.waiting, *pods], refusal=refusal)


def _with_pods(subject: SchedulingSubject, pods: Sequence[core.Pod]) -> SchedulingSubject:
    """Sets the placed and the waiting pods. Shorter names sort first, so that web-9 precedes web-10."""
    pods = sorted(pods, key=lambda pod: (len(pod.metadata.name), pod.metadata.name))
    placed = [pod for pod in pods if pod.spec.nodeName]
    return replace(subject, placed=placed, waiting=[pod for pod in pods if not pod.spec.nodeName])


def _parallel_pods(job: batch.Job) -> int:
    """Returns how many pods a Job should have running now."""
    spec = job.spec
    wanted = spec.parallelism if spec.HasField("parallelism") else 1
    if spec.HasField("completions"):
        wanted = min(wanted, spec.completions - job.status.succeeded)
    return 0 if spec.suspend or jobs.finished_condition(job) else max(0, wanted)


def _reduce_to_agent_checks(spec: core.PodSpec) -> None:
    """Rewrites a spec with a nodeName, so that scheduling it checks only what a kubelet would check."""
    pin_to_node(spec, spec.nodeName)
    spec.affinity.podAffinity.Clear()
    spec.affinity.podAntiAffinity.Clear()
    del spec.topologySpreadConstraints[:]
    spec.nodeName = ""
    spec.schedulerName = ""
    spec.tolerations.add(operator="Exists", effect="NoSchedule")
    spec.preemptionPolicy = "Never"
