"""The PersistentVolume controller: binds claims to volumes, provisions volumes, and reclaims them.

It also maintains the protection finalizers of both kinds. Unlike in Kubernetes, it provisions the volumes of
Orchestra's own StorageClasses itself; these are directories on a node. `plans.claims` and `plans.volumes`
decide each step, and this module collects their inputs and makes the writes.
"""

from collections.abc import Iterable

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import NotFound
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
)
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.control.controllers.plans.pods import is_finished
from orchestra.control.controllers.storage.plans.claims import CANNOT_MIRROR, ClaimObserved, plan_claim
from orchestra.control.controllers.storage.plans.volumes import BinderStep, plan_inheritance, plan_volume
from orchestra.informers import latest
from orchestra.informers.volume_caches import VolumeCaches
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, PERSISTENT_VOLUME, PERSISTENT_VOLUME_CLAIM, ApiObject, Kind, ObjectT
from orchestra.objects.policies.budgets import disrupted_since_ns
from orchestra.objects.times import ns_of
from orchestra.objects.volumes import links
from orchestra.objects.volumes.drbd_support import why_unsupported
from orchestra.objects.volumes.matching import (
    UNBOUND,
    claim_key,
    default_class,
    needs_populator,
    population_id,
    reservation_key,
)
from orchestra.objects.volumes.snapshots import source_of
from orchestra.pb import core, storage

# The index of the volumes that are being filled with a copy, by the name of their source.
_BY_SOURCE = "copy-source"
# The index of the claims that wait for a populator, and of their prime claims, by `population_id`.
_BY_POPULATION = "population"


class BinderReconciler:
    """Carries out the plans for claims and for volumes.

    Both share one queue: a key with a namespace is that of a claim, and a key without is that of a volume.
    """

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._clock = context.clock
        self._recorder = context.recorder("persistentvolume-controller")
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._caches = caches = VolumeCaches(context.informers)
        self._nodes = context.informers.of(NODE)
        self.informers = (*caches.informers, self._nodes)
        # The uids of the deleted claims with a disrupted pod, which may be gone before they are reconciled.
        self._disrupted: set[str] = set()
        caches.volumes.add_index(_BY_SOURCE, lambda volume: [source_of(volume)] if source_of(volume) else [])
        caches.claims.add_index(_BY_POPULATION, lambda claim: list(filter(None, [population_id(claim)])))
        caches.pods.subscribe(self._pod_changed)
        caches.claims.subscribe(self._claim_changed)
        caches.volumes.subscribe(self._volume_changed)
        caches.classes.subscribe(lambda old, new: self._enqueue(caches.claims.list()))
        self._nodes.subscribe(self._node_changed)

    def all_keys(self) -> list[Key]:
        return [*map(key_of, self._caches.claims.list()), *map(key_of, self._caches.volumes.list())]

    def _enqueue(self, objects: Iterable[ApiObject]) -> None:
        for obj in objects:
            self.queue.add(key_of(obj))

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        # Without claims there is nothing to queue. A claim that is created later is reconciled then, and
        # finds the pods that already refer to it.
        if not self._caches.claims:
            return
        if old is None or new is None or _stage(old) != _stage(new):
            pod = latest(old, new)
            for name in volumes.claim_names(pod):
                self.queue.add((pod.metadata.namespace, name))
                claim = self._caches.claims.get(pod.metadata.namespace, name)
                if claim is not None and _was_disrupted_since_deletion(claim, pod):
                    self._disrupted.add(claim.metadata.uid)

    def _claim_changed(
        self, old: storage.PersistentVolumeClaim | None, new: storage.PersistentVolumeClaim | None
    ) -> None:
        claim = latest(old, new)
        if new is None:
            self._disrupted.discard(claim.metadata.uid)
        self._enqueue([claim, *self._caches.volumes_for(claim_key(claim))])
        self._enqueue(self._caches.claims.by_index(_BY_POPULATION, claim.metadata.uid))

    def _volume_changed(
        self, old: storage.PersistentVolume | None, new: storage.PersistentVolume | None
    ) -> None:
        volume = latest(old, new)
        name = volume.metadata.name
        self._enqueue([volume, *self._caches.claims_for(name), *self._caches.links_to(name)])
        if old is not None and source_of(old):
            self.queue.add(("", source_of(old)))
        if volumes.link_source(volume):
            self.queue.add(("", volumes.link_source(volume)))
        if volume.spec.claimRef.name:
            self.queue.add((volume.spec.claimRef.namespace, volume.spec.claimRef.name))
        elif new is not None:
            self._enqueue(self._caches.claims_for(UNBOUND))

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if new is None:
            # A volume that Orchestra has provisioned is deleted only after the nodes have erased its
            # directory. A volume that is marked for erasure may have been waiting for the deleted node.
            self._enqueue(
                [volume for volume in self._caches.volumes.list() if volumes.is_marked_for_erasure(volume)]
            )
        elif (
            old is None
            or old.metadata.labels != new.metadata.labels
            or why_unsupported(old) != why_unsupported(new)
        ):
            self._enqueue(self._caches.claims_for(UNBOUND))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Takes one step, and queues the key again if the step wrote something."""
        caches = self._caches
        await self._writes.wait_until_cached(key, caches.claims, caches.volumes)
        namespace, _ = key
        if namespace:
            claim = caches.claims.get(*key)
            if claim is None:
                return DONE
            obj: ApiObject = claim
            step = await self._plan_claim(claim)
            if step.event is not None and step.event[1] == CANNOT_MIRROR:
                # A pod that names its node gets no Event from the scheduler.
                for pod in filter(_may_mount_volumes, caches.pods_using(claim_key(claim))):
                    self._recorder.record(pod, *step.event)
        else:
            volume = caches.volumes.get(*key)
            if volume is None:
                return DONE
            obj = volume
            step = await self._plan_volume(volume)
        if step.obj is not None:
            if step.verb == "create":
                await self._writes.create(key, step.obj)
            elif step.verb == "delete":
                await self._writes.delete(key, step.obj, unchanged=True)
            else:
                await self._writes.update(
                    key, step.obj, subresource="status" if step.verb == "status" else ""
                )
        if step.event is not None:
            self._recorder.record(obj, *step.event)
        return ReconcileResult(requeue_after_ns=0) if step.verb else DONE

    async def _plan_claim(self, claim: storage.PersistentVolumeClaim) -> BinderStep:
        caches = self._caches
        name = claim.spec.volumeName
        if claim.metadata.HasField("deletionTimestamp"):
            # The caches must show every pod that was scheduled, and every volume that was provisioned, before
            # the claim was deleted.
            for informer in (caches.pods, caches.volumes):
                await informer.wait_revision(int(claim.metadata.resourceVersion))
        named = caches.volume_of(claim)
        if name and named is None:
            named = await self._read_from_store(PERSISTENT_VOLUME, "", name)
        pods = caches.pods_using(claim_key(claim))
        users = list(filter(_may_mount_volumes, pods))
        # The scheduler puts its chosen node into the claim's annotation SELECTED_NODE. A pod that was created
        # with a nodeName bypasses the scheduler, so the node of a pod that uses the claim takes precedence.
        node = users[0].spec.nodeName if users else claim.metadata.annotations.get(volumes.SELECTED_NODE, "")
        observed = ClaimObserved(
            named_volume=named,
            reserved=caches.volumes_for(claim_key(claim)),
            free=() if name else caches.volumes_for(UNBOUND),
            storage_class=caches.class_of(claim),
            # Unlike in Kubernetes, an existing claim is assigned the default class only once a pod refers to
            # the claim.
            default_class=default_class(caches.classes.list()) if pods else "",
            node=self._nodes.get("", node or self._node_of_populated_claim(claim)),
            users=[pod.metadata.name for pod in users],
            nodes=self._nodes.list,
            is_disrupted=claim.metadata.uid in self._disrupted
            or any(_was_disrupted_since_deletion(claim, pod) for pod in pods),
            is_referenced=any(
                not is_finished(pod) and not volumes.is_foreign_ephemeral_claim(claim, pod) for pod in pods
            ),
            access=_access_of(named, pods),
            now_ns=self._clock.wall_ns(),
        )
        return plan_claim(claim, observed)

    def _node_of_populated_claim(self, prime: storage.PersistentVolumeClaim) -> str:
        """Returns the selected node of the claim that a prime claim is filled for, or "".

        Populators pass that node on only if the class has WaitForFirstConsumer. But the built-in provisioner
        needs a node in either mode, and a prime claim may never get a pod.
        """
        storage_class = self._caches.class_of(prime)
        if storage_class is None or storage_class.provisioner != volumes.PROVISIONER:
            return ""
        related = self._caches.claims.by_index(_BY_POPULATION, population_id(prime))
        populated = next(filter(needs_populator, related), None)
        return "" if populated is None else populated.metadata.annotations.get(volumes.SELECTED_NODE, "")

    async def _plan_volume(self, volume: storage.PersistentVolume) -> BinderStep:
        nodes = [node for node in volumes.holders(volume) if self._nodes.get("", node) is not None]
        claim = await self._claim_of(volume.spec.claimRef)
        source = self._caches.volumes.get("", volumes.link_source(volume))
        if source is not None and volumes.node_of(source) and links.following(volume, source) != volume:
            return BinderStep("update", links.following(volume, source))
        if step := plan_inheritance(volume, claim, self._caches.sharers_of(volume.metadata.name)):
            return step
        copies = self._caches.volumes.by_index(_BY_SOURCE, volume.metadata.name)
        is_being_copied = not all(map(volumes.is_marked_for_erasure, copies))
        linked = set(map(reservation_key, self._caches.links_to(volume.metadata.name)))
        return plan_volume(
            volume, claim, nodes, self._clock.wall_ns(), is_being_copied=is_being_copied, linked_claims=linked
        )

    async def _claim_of(self, reference: core.ObjectReference) -> storage.PersistentVolumeClaim | None:
        if not (reference.uid and reference.namespace and reference.name):
            return None
        claim = self._caches.claims.get(reference.namespace, reference.name)
        if claim is None or claim.metadata.uid != reference.uid:
            claim = await self._read_from_store(PERSISTENT_VOLUME_CLAIM, reference.namespace, reference.name)
        return claim if claim is not None and claim.metadata.uid == reference.uid else None

    async def _read_from_store(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        """Reads an object from the store, or returns None. A stale cache cannot prove that it is gone."""
        try:
            return await self._objects.get(kind, namespace, name)
        except NotFound:
            return None


def _access_of(volume: storage.PersistentVolume | None, pods: Iterable[core.Pod]) -> str:
    if volume is None or volumes.is_provisioned(volume):
        return ""
    from orchestra.objects.volumes.access import access_of

    return access_of(volume, pods)


def _may_mount_volumes(pod: core.Pod) -> bool:
    return bool(pod.spec.nodeName) and not is_finished(pod)


def _was_disrupted_since_deletion(claim: storage.PersistentVolumeClaim, pod: core.Pod) -> bool:
    # The claim of an ephemeral volume is meant to end with its pod.
    names = (each.volumeSource.persistentVolumeClaim.claimName for each in pod.spec.volumes)
    disrupted_ns = disrupted_since_ns(pod)
    # A pod that was being deleted already, as with its namespace, was meant to stop.
    stop_seconds = pod.metadata.deletionTimestamp.seconds - pod.metadata.deletionGracePeriodSeconds
    if 0 < stop_seconds < disrupted_ns // NS_PER_SECOND:
        return False
    return 0 < ns_of(claim.metadata.deletionTimestamp) <= disrupted_ns and claim.metadata.name in names


def _stage(pod: core.Pod) -> tuple[str, bool, int]:
    """Returns the changeable facts about a pod on which the plans of its claims depend."""
    return pod.spec.nodeName, is_finished(pod), disrupted_since_ns(pod)
