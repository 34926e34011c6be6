"""Answers the scheduler's questions about claims from listed objects, and from claims that are to be made."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, cast

from orchestra.control.scheduling.advice.subject import draft_uid, is_draft
from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.volume_constraints import NO_SPACE, PodClaims
from orchestra.objects import volumes
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM, ApiObject, Kind, ObjectT, kind_of
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.volumes import matching
from orchestra.pb import core, meta, storage
from orchestra.store.cache import Key, ObjectCache
from orchestra.store.storage_capacity import CapacityTracker
from orchestra.store.volume_caches import VolumeCaches

if TYPE_CHECKING:
    from orchestra.store.informer import Informers


class ListedStorage(VolumeCaches):
    """The Storage of a Model. It also has the claims that are only drafted."""

    def __init__(self, objects: Sequence[ApiObject]) -> None:
        self.space = CapacityTracker(objects)
        self._listed: defaultdict[Kind, ObjectCache] = defaultdict(ObjectCache)
        super().__init__(cast("Informers", self))
        for obj in objects:
            self.of(kind_of(obj)).put(_key(obj), obj)

    def of(self, kind: Kind) -> ObjectCache:
        """Returns the objects of a kind."""
        return self._listed[kind]

    def add_claim(self, claim: storage.PersistentVolumeClaim) -> None:
        """Adds a claim that would be created, unless it exists."""
        if self.claims.get(*_key(claim)) is None:
            self.of(PERSISTENT_VOLUME_CLAIM).put(_key(claim), self._admitted(claim))

    def _admitted(self, claim: storage.PersistentVolumeClaim) -> storage.PersistentVolumeClaim:
        claim = storage.PersistentVolumeClaim(metadata=claim.metadata, spec=claim.spec)
        set_defaults(claim)
        claim.metadata.uid = draft_uid("/".join(_key(claim)))
        if matching.lacks_class(claim) and (name := matching.default_class(self.classes.list())):
            claim.spec.storageClassName = name
        return claim

    def class_of(self, claim: storage.PersistentVolumeClaim) -> storage.StorageClass | None:
        """Returns a claim's class. A new claim waits for its pod, since the binder has not seen it yet."""
        found = super().class_of(claim)
        if not is_draft(claim) or matching.waits_for_pod(found):
            return found
        waiting = storage.StorageClass(metadata=meta.ObjectMeta(name=volumes.class_of(claim)))
        waiting.MergeFrom(found or storage.StorageClass())
        waiting.volumeBindingMode = "WaitForFirstConsumer"
        return waiting

    def needs(self, view: ClusterView, pod: core.Pod) -> tuple[str, Sequence[tuple[frozenset[str], str]]]:
        """Returns why a pod's claims allow no node at all or "", and the nodes that each need allows."""
        with self._own_claims(pod):
            needs = PodClaims(self, view, self.space).needs(pod)
        if NO_SPACE in unscheduled_message(pod) and not needs.refused:
            # Only the leader has the measurements of the folders that classes name.
            return (
                needs.obstacle or "the scheduler has measured too little free space for its claims",
                needs.nodes,
            )
        return needs.obstacle, needs.nodes

    def shortages(self, view: ClusterView, pod: core.Pod) -> Mapping[str, tuple[int, int]]:
        """Returns the wanted and the free bytes of each node that lacks space for a pod's claims."""
        with self._own_claims(pod):
            refused = PodClaims(self, view, self.space).needs(pod).refused
        return {each.node: (each.requested_bytes, self.space.available_bytes(each)) for each in refused}

    @contextmanager
    def used_by(self, view: ClusterView, pod: core.Pod, node: str) -> Iterator[None]:
        """Records a pod's node in its unbound claims, as the scheduler does."""
        with self._own_claims(pod), ExitStack() as changes:
            for claim in PodClaims(self, view, self.space).needs(pod).unbound:
                select = lambda each: each.metadata.annotations.update({volumes.SELECTED_NODE: node})  # noqa: E731
                changes.enter_context(self._changed(claim, select))
            changes.enter_context(self._changed(pod))
            yield

    def claim_nodes(self, pod: core.Pod) -> Mapping[str, str]:
        """Returns the node of each claim of a pod whose data can be moved."""
        claims = (self.claims.get(pod.metadata.namespace, name) for name in volumes.claim_names(pod))
        bound = {claim.metadata.name: self.volume_of(claim) for claim in claims if claim is not None}
        return {name: volumes.node_of(v) for name, v in bound.items() if v and volumes.is_provisioned(v)}

    @contextmanager
    def moved(self, namespace: str, claim: str, node: str) -> Iterator[None]:
        """Moves the data of a claim to a node."""
        found = self.claims.get(namespace, claim)
        volume = None if found is None else self.volume_of(found)
        assert volume is not None
        with self._changed(volume, lambda each: volumes.set_node(each, node)):
            yield

    @contextmanager
    def _own_claims(self, pod: core.Pod) -> Iterator[None]:
        """Adds the claims that a controller would make for the pod's ephemeral volumes."""
        with ExitStack() as changes:
            for volume in pod.spec.volumes:
                if volume.volumeSource.HasField("ephemeral"):
                    name = volumes.claim_name(pod, volume)
                    made = storage.PersistentVolumeClaim(
                        spec=volume.volumeSource.ephemeral.volumeClaimTemplate.spec
                    )
                    made.metadata.namespace = pod.metadata.namespace
                    made.metadata.name = name
                    made.metadata.ownerReferences.add(uid=pod.metadata.uid, controller=True)
                    if self.claims.get(*_key(made)) is None or is_draft(pod):
                        changes.enter_context(self._changed(self._admitted(made)))
            yield

    @contextmanager
    def _changed(self, obj: ObjectT, edit: Callable[[ObjectT], None] = lambda obj: None) -> Iterator[None]:
        listed = self.of(kind_of(obj))
        changed = copy_of(obj)
        before = listed.get(*_key(obj))
        edit(changed)
        listed.put(_key(obj), changed)
        self.space.object_changed(before, changed)
        try:
            yield
        finally:
            listed.put(_key(obj), before)
            self.space.object_changed(changed, before)


def _key(obj: ApiObject) -> Key:
    return obj.metadata.namespace, obj.metadata.name
