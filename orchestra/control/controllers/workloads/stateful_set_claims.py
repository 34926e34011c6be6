"""Manages the PersistentVolumeClaims ("claims") of StatefulSets' pods.

It creates a pod's claims from the volumeClaimTemplates, and gives each claim the owner references that the
persistentVolumeClaimRetentionPolicy asks for.

A claim is named TEMPLATE-STATEFULSET-ORDINAL, such as `data-db-2`. Its *stem* is its namespace and its name
without the ordinal: `default/data-db`.
"""

from collections.abc import Collection, Iterable

from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver.recorder import Recorder
from orchestra.base.errors import AlreadyExists, ApiError, Conflict
from orchestra.control.controllers.framework.contract import ControllerContext, Key, key_of
from orchestra.control.controllers.framework.failover import ClaimReader
from orchestra.control.controllers.framework.writes import OwnWrites, is_namespace_terminating, unless_gone
from orchestra.control.controllers.plans.failover import ClaimUse
from orchestra.control.controllers.plans.pods import PodActions
from orchestra.control.controllers.workloads.plans.stateful_set_claims import (
    VolumeClaim,
    has_other_controller,
    is_about_to_be_deleted,
    new_claim,
    owners_of,
    replica_claim,
)
from orchestra.control.controllers.workloads.pod_control import failure_message, success_message
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM, STATEFUL_SET
from orchestra.objects.workloads.replica_claims import replica_claims_of
from orchestra.objects.workloads.stateful_sets import claim_name, split_ordinal
from orchestra.pb import apps, core, meta

# The name of the index of claims, and of the index of StatefulSets, by stem.
_STEM = "claim-stem"


def _stem_of_claim(claim: VolumeClaim) -> str:
    return f"{claim.metadata.namespace}/{split_ordinal(claim.metadata.name)[0]}"


def _stems_of_set(owner: apps.StatefulSet) -> Iterable[str]:
    namespace, name = key_of(owner)
    return [f"{namespace}/{claim_name(template, name)}" for template in owner.spec.volumeClaimTemplates]


def _watched_stems(owner: apps.StatefulSet) -> Iterable[str]:
    firsts = (f"{owner.metadata.namespace}/{first}" for first in replica_claims_of(owner.metadata))
    return {*_stems_of_set(owner), *firsts}


class StatefulSetClaims:
    """The claims of all StatefulSets. It queues a StatefulSet when one of its claims changes."""

    def __init__(
        self, context: ControllerContext, queue: WorkQueue[Key], writes: OwnWrites[Key], recorder: Recorder
    ) -> None:
        self._queue = queue
        self._writes = writes
        self._recorder = recorder
        self._sets = context.informers.of(STATEFUL_SET)
        self._claims = context.informers.of(PERSISTENT_VOLUME_CLAIM)
        self._reader = ClaimReader(context)
        self.informers = self._reader.informers
        self._sets.add_index(_STEM, _watched_stems)
        self._claims.add_index(_STEM, lambda claim: (_stem_of_claim(claim),))
        self._claims.subscribe(self._claim_changed)
        # The uids of the existing claims for which the event ConflictingController was already recorded.
        self._conflicting: set[str] = set()

    def _claim_changed(self, old: VolumeClaim | None, new: VolumeClaim | None) -> None:
        if old is not None and new is None:
            self._conflicting.discard(old.metadata.uid)
        if (claim := new or old) is not None:
            for owner in self._sets.by_index(_STEM, _stem_of_claim(claim)):
                self._queue.add(key_of(owner))

    def blocking_claim(self, owner: apps.StatefulSet, pod_name: str) -> str:
        """Returns the name of an old claim that must be deleted before the pod is created, or "" if none.

        Such a claim is being deleted, or is about to be garbage-collected because its owner was an earlier
        pod or StatefulSet of the same name.
        """
        for template in owner.spec.volumeClaimTemplates:
            claim = self._claims.get(owner.metadata.namespace, claim_name(template, pod_name))
            if claim is not None and is_about_to_be_deleted(owner, claim):
                return str(claim.metadata.name)
        return ""

    def uses(self, owner: apps.StatefulSet, pod: core.Pod) -> list[ClaimUse]:
        """Describes the claims of a new pod, including those that are not cached yet."""
        templates = {claim_name(each, pod.metadata.name): each for each in owner.spec.volumeClaimTemplates}
        templates.update((claim.metadata.name, claim) for _, claim in self._unlisted_claims(owner, pod))
        return self._reader.uses(pod, templates)

    def _unlisted_claims(
        self, owner: apps.StatefulSet, pod: core.Pod
    ) -> list[tuple[core.PersistentVolumeClaimVolumeSource, VolumeClaim]]:
        """Returns the anonymous volumes of a replica that `compose up` has not seen, with their claims."""
        namespace = owner.metadata.namespace
        ordinal = split_ordinal(pod.metadata.name)[1]
        listed = replica_claims_of(owner.metadata)
        unlisted = {first for first, others in listed.items() if len(others) < ordinal}
        if not unlisted:
            return []
        existing = [each for each in self._claims.list() if each.metadata.namespace == namespace]
        sources = {each.name: each.volumeSource.persistentVolumeClaim for each in pod.spec.volumes}
        found = []
        for volume in owner.spec.template.spec.volumes:
            name = volume.volumeSource.persistentVolumeClaim.claimName
            first = self._claims.get(namespace, name)
            if name in unlisted and first is not None and volume.name in sources:
                source = sources[volume.name]
                if claim := replica_claim(first, ordinal, source.claimName, existing):
                    found.append((source, claim))
        return found

    async def create(self, owner: apps.StatefulSet, pod: core.Pod) -> None:
        """Creates the claims that a pod lacks, and names them in a new pod. Raises: ApiError."""
        claims = [new_claim(owner, each, pod.metadata.name) for each in owner.spec.volumeClaimTemplates]
        for source, claim in self._unlisted_claims(owner, pod):
            if not pod.metadata.uid:
                source.claimName = claim.metadata.name
            claims.append(claim)
        for claim in claims:
            name = claim.metadata.name
            if self._claims.get(owner.metadata.namespace, name) is not None:
                continue
            try:
                await self._writes.create(key_of(owner), claim, made_from=owner)
            except ApiError as error:
                if not isinstance(error, AlreadyExists) and not is_namespace_terminating(error):
                    where = f"for Pod {pod.metadata.name} in StatefulSet {owner.metadata.name}"
                    failed = f"Create Claim {name} {where} failed error: {error}"
                    self._recorder.record(owner, "Warning", "FailedCreate", failed)
                raise
            done = f"Create Claim {name} Pod {pod.metadata.name} in StatefulSet {owner.metadata.name} success"
            self._recorder.record(owner, "Normal", "SuccessfulCreate", done)

    async def apply_retention_policy(
        self, owner: apps.StatefulSet, actions: PodActions, waiting: Collection[int]
    ) -> None:
        """Updates the claims' owner references according to the retention policy.

        `actions` are the planned changes to the pods. Call this before performing them: with whenScaled set
        to Delete, a pod must own its claims before it is deleted, so that they are garbage-collected.

        `waiting` has the ordinals of the pods that the controller does not handle yet, because
        podManagementPolicy is OrderedReady and another pod is unavailable. Such a pod does not become the
        owner of its claims yet, so that they survive if it is evicted meanwhile. Nor does the StatefulSet
        become the owner of those that have no owner.

        Raises: Conflict when a claim has changed.
        """
        # `owned` has the StatefulSet's pods, including orphans that it is about to adopt.
        pods = {split_ordinal(pod.metadata.name)[1]: pod for pod in actions.ownership.owned}
        for claim in [each for stem in _stems_of_set(owner) for each in self._claims.by_index(_STEM, stem)]:
            ordinal = split_ordinal(claim.metadata.name)[1]
            pod = pods.get(ordinal)
            if pod is not None:
                self._report_conflict(owner, claim)
            references = owners_of(owner, claim, pod, is_waiting=ordinal in waiting)
            if references != list(claim.metadata.ownerReferences):
                await self._set_owners(owner, claim, pod, references)

    def _report_conflict(self, owner: apps.StatefulSet, claim: VolumeClaim) -> None:
        """Records one event when another controller keeps the retention policy from applying to a claim."""
        if not has_other_controller(owner, claim):
            self._conflicting.discard(claim.metadata.uid)
        elif claim.metadata.uid not in self._conflicting:
            self._conflicting.add(claim.metadata.uid)
            message = (
                f"PersistentVolumeClaim {claim.metadata.name} has another controller among its owners, "
                "so the retention policy is ignored for this claim"
            )
            self._recorder.record(owner, "Warning", "ConflictingController", message)

    async def _set_owners(
        self,
        owner: apps.StatefulSet,
        claim: VolumeClaim,
        pod: core.Pod | None,
        owners: list[meta.OwnerReference],
    ) -> None:
        changed = VolumeClaim()
        changed.CopyFrom(claim)
        del changed.metadata.ownerReferences[:]
        changed.metadata.ownerReferences.extend(owners)
        try:
            if await unless_gone(self._writes.update(key_of(owner), changed)) is None:
                return
        except ApiError as error:
            # A conflict only means that the cache is out of date, so it needs no event.
            if pod is not None and not isinstance(error, Conflict):
                message = failure_message("update", owner, pod, error)
                self._recorder.record(owner, "Warning", "FailedUpdate", message)
            raise
        if pod is not None:
            self._recorder.record(owner, "Normal", "SuccessfulUpdate", success_message("update", owner, pod))
        names = " and ".join(f"{each.kind} {each.name}" for each in owners)
        consequence = f"will be deleted with {names}" if owners else "will be kept"
        self._recorder.record(owner, "Normal", "ClaimRetention", f"Claim {claim.metadata.name} {consequence}")
