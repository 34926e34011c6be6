"""The binder: gives claims their volumes, and reclaims the volumes of deleted claims."""

from collections.abc import Iterable

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import NotFound
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
)
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.control.controllers.plans.pods import is_finished
from orchestra.control.controllers.storage.plans.claims import Surroundings, plan_claim
from orchestra.control.controllers.storage.plans.volumes import Step, plan_volume
from orchestra.objects import volumes
from orchestra.objects.kinds import (
    NODE,
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    ApiObject,
    Kind,
    ObjectT,
)
from orchestra.objects.volumes.matching import UNBOUND, claim_key, default_class
from orchestra.pb import core, storage
from orchestra.store.informer import latest
from orchestra.store.volume_caches import VolumeCaches


class VolumesReconciler:
    """Carries out the plans for claims and for volumes.

    Both share one queue: a key with a namespace is that of a claim, and a key without is that of a volume.
    """

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.objects.rng)
        self._objects = context.objects
        self._clock = context.clock
        self._recorder = context.recorder("persistentvolume-controller")
        self._writes: OwnWrites[Key] = OwnWrites(context.objects)
        self._caches = caches = VolumeCaches(context.informers)
        self._nodes = context.informers.of(NODE)
        self.informers = (*caches.informers, self._nodes)
        caches.pods.subscribe(self._pod_changed)
        caches.claims.subscribe(self._claim_changed)
        caches.volumes.subscribe(self._volume_changed)
        caches.classes.subscribe(lambda old, new: self._add(caches.claims.list()))
        self._nodes.subscribe(self._node_changed)

    def all_keys(self) -> list[Key]:
        """Every claim and every volume."""
        return [*map(key_of, self._caches.claims.list()), *map(key_of, self._caches.volumes.list())]

    def _add(self, objects: Iterable[ApiObject]) -> None:
        for obj in objects:
            self.queue.add(key_of(obj))

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        # A claim is reconciled when it is created, with the pods that have named it before.
        if not self._caches.claims:
            return
        if old is None and new is not None:
            for name in volumes.claim_names(new):
                self.queue.add((new.metadata.namespace, name))
        elif _may_open_claims(old) == _may_open_claims(new):
            return
        for key in sorted(_open_claims(old) ^ _open_claims(new)):
            self.queue.add(key)

    def _claim_changed(
        self, old: storage.PersistentVolumeClaim | None, new: storage.PersistentVolumeClaim | None
    ) -> None:
        claim = latest(old, new)
        self._add([claim, *self._caches.volumes_for(claim_key(claim))])

    def _volume_changed(
        self, old: storage.PersistentVolume | None, new: storage.PersistentVolume | None
    ) -> None:
        volume = latest(old, new)
        self._add([volume, *self._caches.claims_for(volume.metadata.name)])
        if volume.spec.claimRef.name:
            self.queue.add((volume.spec.claimRef.namespace, volume.spec.claimRef.name))
        elif new is not None:
            self._add(self._caches.claims_for(UNBOUND))

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if new is None:
            self._add(
                [volume for volume in self._caches.volumes.list() if volumes.is_marked_for_erasure(volume)]
            )
        elif old is None or old.metadata.labels != new.metadata.labels:
            self._add(self._caches.claims_for(UNBOUND))

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Takes one step, and queues the key again if the step wrote something."""
        caches = self._caches
        await self._writes.wait_until_cached(key, caches.claims, caches.volumes)
        if key[0]:
            claim = caches.claims.get(*key)
            if claim is None:
                return DONE
            obj: ApiObject = claim
            step = await self._plan_claim(claim)
        else:
            volume = caches.volumes.get(*key)
            if volume is None:
                return DONE
            obj = volume
            step = await self._plan_volume(volume)
        if step.verb == "create":
            await self._writes.create(key, step.obj)
        elif step.verb == "delete":
            await self._writes.delete(key, step.obj, unchanged=True)
        elif step.verb:
            await self._writes.update(key, step.obj, "status" if step.verb == "status" else "")
        if step.event is not None:
            self._recorder.record(obj, *step.event)
        return ReconcileResult(0) if step.verb else DONE

    async def _plan_claim(self, claim: storage.PersistentVolumeClaim) -> Step:
        caches = self._caches
        name = claim.spec.volumeName
        if claim.metadata.HasField("deletionTimestamp"):
            # The caches must show every pod that was bound, and every volume that was made, before the
            # deletion.
            for informer in (caches.pods, caches.volumes):
                await informer.wait_revision(int(claim.metadata.resourceVersion))
        named = caches.volume_of(claim)
        if name and named is None:
            named = await self._stored(PERSISTENT_VOLUME, "", name)
        pods = caches.pods_using(claim_key(claim))
        users = [pod for pod in pods if _open_claims(pod)]
        # A pod that names its node never passes the scheduler.
        node = users[0].spec.nodeName if users else claim.metadata.annotations.get(volumes.SELECTED_NODE, "")
        around = Surroundings(
            named,
            caches.volumes_for(claim_key(claim)),
            () if name else caches.volumes_for(UNBOUND),
            caches.class_of(claim),
            # A claim that is older than the default class stays as it is until a pod needs it.
            default_class(caches.classes.list()) if pods else "",
            self._nodes.get("", node),
            [pod.metadata.name for pod in users],
        )
        return plan_claim(claim, around)

    async def _plan_volume(self, volume: storage.PersistentVolume) -> Step:
        nodes = [node for node in volumes.holders(volume) if self._nodes.get("", node) is not None]
        return plan_volume(volume, await self._claim_of(volume.spec.claimRef), nodes, self._clock.wall_ns())

    async def _claim_of(self, reference: core.ObjectReference) -> storage.PersistentVolumeClaim | None:
        if not (reference.uid and reference.namespace and reference.name):
            return None
        claim = self._caches.claims.get(reference.namespace, reference.name)
        if claim is None or claim.metadata.uid != reference.uid:
            claim = await self._stored(PERSISTENT_VOLUME_CLAIM, reference.namespace, reference.name)
        return claim if claim is not None and claim.metadata.uid == reference.uid else None

    async def _stored(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        """Asks the store before an object counts as gone: the cache may lag behind."""
        try:
            return await self._objects.get(kind, namespace, name)
        except NotFound:
            return None


def _may_open_claims(pod: core.Pod | None) -> bool:
    return pod is not None and bool(pod.spec.nodeName) and not is_finished(pod)


def _open_claims(pod: core.Pod | None) -> set[Key]:
    """The claims whose volumes a pod may have open."""
    if pod is None or not _may_open_claims(pod):
        return set()
    return {(pod.metadata.namespace, name) for name in volumes.claim_names(pod)}
