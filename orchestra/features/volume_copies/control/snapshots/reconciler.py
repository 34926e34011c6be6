"""Reconciles VolumeSnapshots, their contents, and claims with a data source, for the built-in provisioner.

It collects each plan's input from the caches, and carries out the plan's step.
"""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import DONE, ControllerContext, ReconcileResult, key_of
from orchestra.control.controllers.framework.writes import OwnWrites
from orchestra.features.volume_copies.control.snapshots.claim_plans import CopyObserved, plan_copy
from orchestra.features.volume_copies.control.snapshots.content_plans import (
    ContentObserved,
    plan_content,
    volume_name,
)
from orchestra.features.volume_copies.control.snapshots.model import (
    Content,
    Snapshot,
    SnapshotClass,
    Step,
    error_change,
)
from orchestra.features.volume_copies.control.snapshots.snapshot_plans import SnapshotObserved, plan_snapshot
from orchestra.informers import Informer, latest
from orchestra.informers.volume_caches import VolumeCaches
from orchestra.objects import volumes
from orchestra.objects.kinds import NODE, ApiObject
from orchestra.objects.times import format_seconds
from orchestra.objects.volumes import snapshots
from orchestra.objects.volumes.snapshots import CLAIM, CONTENT, SNAPSHOT, SNAPSHOT_CLASS
from orchestra.pb import core, custom, storage

# Indexes: snapshots by "NAMESPACE/CLAIM", contents by the names of their volumes, and unbound claims by
# "KIND/NAMESPACE/NAME" of their data source.
_BY_SOURCE: Final = "copy-source"
# The index of snapshots by the name of their content.
_BY_CONTENT: Final = "content"


class ObjectKey(NamedTuple):
    """The queue's key of a claim, a VolumeSnapshot or a VolumeSnapshotContent."""

    kind: str
    namespace: str
    name: str


def _source_keys(claim: storage.PersistentVolumeClaim) -> list[str]:
    kind, name = snapshots.data_source(claim)
    is_waiting = kind and not claim.spec.volumeName and not claim.metadata.HasField("deletionTimestamp")
    return [f"{kind}/{claim.metadata.namespace}/{name}"] if is_waiting else []


def _volume_keys(obj: custom.CustomObject) -> list[str]:
    content = Content.of(obj)
    return [name for name in (volume_name(content), content.source_volume) if name]


class SnapshotsReconciler:
    """`caches` has the informers of the snapshot API's three kinds, by the kind's name."""

    def __init__(
        self, context: ControllerContext, caches: Mapping[str, Informer[custom.CustomObject]]
    ) -> None:
        self.queue: WorkQueue[ObjectKey] = WorkQueue(rng=context.rng)
        self._context = context
        self._recorder = context.recorder("snapshot-controller")
        self._writes: OwnWrites[ObjectKey] = OwnWrites(context.objects)
        # By a snapshot's uid: the `error_change` of the last write to its status.
        self._error_changes: dict[str, tuple[str, str] | None] = {}
        self._custom = caches
        self._snapshots = caches[SNAPSHOT]
        self._contents = caches[CONTENT]
        self._storage = shared = VolumeCaches(context.informers)
        self._nodes = context.informers.of(NODE)
        self.informers: list[Informer] = [
            *caches.values(),
            shared.claims,
            shared.volumes,
            shared.classes,
            self._nodes,
        ]
        shared.claims.add_index(_BY_SOURCE, _source_keys)
        self._contents.add_index(_BY_SOURCE, _volume_keys)
        self._snapshots.add_index(
            _BY_SOURCE, lambda obj: [f"{obj.metadata.namespace}/{Snapshot.of(obj).claim}"]
        )
        self._snapshots.add_index(_BY_CONTENT, lambda obj: [Snapshot.of(obj).content_name])
        self._snapshots.subscribe(self._snapshot_changed)
        self._contents.subscribe(self._content_changed)
        caches[SNAPSHOT_CLASS].subscribe(lambda old, new: self._enqueue(SNAPSHOT, self._snapshots.list()))
        # These informers are shared, and outlive the reconciler.
        self._unsubscribes = (
            shared.claims.subscribe(self._claim_changed),
            shared.volumes.subscribe(self._volume_changed),
            self._nodes.subscribe(self._node_changed, replays=False),
        )

    def close(self) -> None:
        """Stops following the shared informers."""
        for unsubscribe in self._unsubscribes:
            unsubscribe()

    def all_keys(self) -> list[ObjectKey]:
        """Returns the keys of all snapshots and contents, and of the claims that wait for a copy."""
        claims = filter(snapshots.awaits_copy, self._storage.claims.list())
        return [
            *(ObjectKey(SNAPSHOT, *key_of(each)) for each in self._snapshots.list()),
            *(ObjectKey(CONTENT, *key_of(each)) for each in self._contents.list()),
            *(ObjectKey(CLAIM, *key_of(each)) for each in claims),
        ]

    # -- handlers of changes ---------------------------------------------------------------------------

    def _enqueue(self, kind: str, objects: Iterable[ApiObject]) -> None:
        for obj in objects:
            self.queue.add(ObjectKey(kind, *key_of(obj)))

    def _claims_waiting_for(
        self, kind: str, namespace: str, name: str
    ) -> list[storage.PersistentVolumeClaim]:
        return self._storage.claims.by_index(_BY_SOURCE, f"{kind}/{namespace}/{name}")

    def _snapshot_changed(self, old: custom.CustomObject | None, new: custom.CustomObject | None) -> None:
        obj = latest(old, new)
        if new is None:
            self._error_changes.pop(obj.metadata.uid, None)
        self._enqueue(SNAPSHOT, [obj])
        self.queue.add(ObjectKey(CONTENT, "", Snapshot.of(obj).content_name))
        self._enqueue(CLAIM, self._claims_waiting_for(SNAPSHOT, *key_of(obj)))

    def _content_changed(self, old: custom.CustomObject | None, new: custom.CustomObject | None) -> None:
        obj = latest(old, new)
        self._enqueue(CONTENT, [obj])
        for snapshot in self._snapshots.by_index(_BY_CONTENT, obj.metadata.name):
            self._enqueue(SNAPSHOT, [snapshot])
            self._enqueue(CLAIM, self._claims_waiting_for(SNAPSHOT, *key_of(snapshot)))

    def _claim_changed(
        self, old: storage.PersistentVolumeClaim | None, new: storage.PersistentVolumeClaim | None
    ) -> None:
        claim = latest(old, new)
        namespace, name = key_of(claim)
        self._enqueue(SNAPSHOT, self._snapshots.by_index(_BY_SOURCE, f"{namespace}/{name}"))
        self._enqueue(CLAIM, self._claims_waiting_for(CLAIM, namespace, name))
        kind, source = snapshots.data_source(claim)
        if kind:
            self._enqueue(CLAIM, [claim])
        if kind == SNAPSHOT:
            self.queue.add(ObjectKey(SNAPSHOT, namespace, source))

    def _volume_changed(
        self, old: storage.PersistentVolume | None, new: storage.PersistentVolume | None
    ) -> None:
        volume = latest(old, new)
        self._enqueue(CONTENT, self._contents.by_index(_BY_SOURCE, volume.metadata.name))
        claim = self._storage.claims.get(volume.spec.claimRef.namespace, volume.spec.claimRef.name)
        if claim is not None:
            self._claim_changed(claim, claim)

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if old is None or new is None:
            self._enqueue(CONTENT, self._contents.list())

    # -- reconciling -----------------------------------------------------------------------------------

    async def reconcile(self, key: ObjectKey) -> ReconcileResult:
        """Takes one step, and queues the key again if the step wrote something."""
        await self._writes.wait_until_cached(key, *self.informers)
        cache: Informer = self._storage.claims if key.kind == CLAIM else self._custom[key.kind]
        obj = cache.get(key.namespace, key.name)
        if obj is None:
            return DONE
        # A plan takes a missing object as an error, so the other caches must not be older than `obj`.
        for informer in self.informers:
            await informer.wait_revision(int(obj.metadata.resourceVersion))
        if isinstance(obj, storage.PersistentVolumeClaim):
            step = plan_copy(obj, self._observe_claim(obj)) if snapshots.awaits_copy(obj) else Step()
        else:
            assert isinstance(obj, custom.CustomObject)
            step = self._plan_snapshot(obj) if key.kind == SNAPSHOT else self._plan_content(obj)
        try:
            await self._write(key, step)
        except AlreadyExists:
            # Another worker, or Kubernetes' snapshot-controller, was faster. Its write queues the key again.
            return DONE
        if key.kind == SNAPSHOT and step.verb == "status":
            assert isinstance(obj, custom.CustomObject)
            assert isinstance(step.obj, custom.CustomObject)
            change = error_change(Snapshot.of(obj).status, Snapshot.of(step.obj).status)
            self._error_changes[obj.metadata.uid] = change
        if step.event is not None:
            self._recorder.record(obj, *step.event)
        return ReconcileResult(requeue_after_ns=0) if step.verb else DONE

    async def _write(self, key: ObjectKey, step: Step) -> None:
        if step.obj is None:
            return
        if step.verb == "create":
            await self._writes.create(key, step.obj)
        elif step.verb == "delete":
            await self._writes.delete(key, step.obj, unchanged=True)
        else:
            await self._writes.update(key, step.obj, subresource="status" if step.verb == "status" else "")

    def _now(self) -> str:
        return format_seconds(self._context.clock.wall_ns() // NS_PER_SECOND)

    def _snapshot(self, namespace: str, name: str) -> Snapshot | None:
        obj = self._snapshots.get(namespace, name)
        return None if obj is None else Snapshot.of(obj)

    def _content_of(self, snapshot: Snapshot) -> Content | None:
        obj = self._contents.get("", snapshot.content_name)
        return None if obj is None else Content.of(obj)

    def _plan_snapshot(self, obj: custom.CustomObject) -> Step:
        snapshot = Snapshot.of(obj)
        claim = self._storage.claims.get(obj.metadata.namespace, snapshot.claim)
        observed = SnapshotObserved(
            kind_named=lambda name: self._custom[name].kind,
            now=self._now(),
            content=self._content_of(snapshot),
            claim=claim,
            volume=None if claim is None else self._storage.volume_of(claim),
            classes=[SnapshotClass.of(each) for each in self._custom[SNAPSHOT_CLASS].list()],
            waiting_claims=[each.metadata.name for each in self._claims_waiting_for(SNAPSHOT, *key_of(obj))],
            last_error_change=self._error_changes.get(obj.metadata.uid),
        )
        return plan_snapshot(snapshot, observed)

    def _plan_content(self, obj: custom.CustomObject) -> Step:
        content = Content.of(obj)
        volume = self._storage.volumes.get("", volume_name(content))
        observed = ContentObserved(
            now=self._now(),
            snapshot=self._snapshot(*content.snapshot_key),
            volume=volume,
            source=self._storage.volumes.get("", content.source_volume),
            is_node_gone=volume is not None and self._nodes.get("", volumes.node_of(volume)) is None,
        )
        return plan_content(content, observed)

    def _observe_claim(self, claim: storage.PersistentVolumeClaim) -> CopyObserved:
        shared = self._storage
        namespace = claim.metadata.namespace
        kind, name = snapshots.data_source(claim)
        snapshot = self._snapshot(namespace, name) if kind == SNAPSHOT else None
        content = None if snapshot is None else self._content_of(snapshot)
        source_claim = shared.claims.get(namespace, name) if kind == CLAIM else None
        if source_claim is not None:
            source = shared.volume_of(source_claim)
        else:
            source = None if content is None else shared.volumes.get("", content.handle)
        return CopyObserved(
            storage_class=shared.class_of(claim),
            node=self._nodes.get("", claim.metadata.annotations.get(volumes.SELECTED_NODE, "")),
            volume=shared.volumes.get("", volumes.name_for(claim)),
            snapshot=snapshot,
            content=content,
            source_claim=source_claim,
            source=source,
        )
