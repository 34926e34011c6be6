"""The PersistentVolumeClaims and volumes in the scheduling simulation of `orchestra why`.

The real scheduler reads claims, volumes and StorageClasses from informers, through the lookups of
`AttachmentCaches`. `ListedStorage` offers the same ones for objects that were listed once, so the scheduler's
own volume checks (`PodClaims`) can run on them.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, cast

from orchestra.control.scheduling.model.cluster_view import ClusterView
from orchestra.control.scheduling.model.pod_shape import PodShape
from orchestra.control.scheduling.volume_constraints import NO_SPACE, PodClaims
from orchestra.features.diagnosis.control.advice.subject import draft_uid, is_draft
from orchestra.informers import BY_NODE, node_name
from orchestra.informers.attachment_caches import AttachmentCaches
from orchestra.informers.cache import Key, ObjectCache
from orchestra.informers.storage_capacity import CapacityTracker
from orchestra.objects import volumes
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.defaults import set_defaults
from orchestra.objects.kinds import (
    PERSISTENT_VOLUME_CLAIM,
    VOLUME_ATTACHMENT,
    ApiObject,
    Kind,
    ObjectT,
    kind_of,
)
from orchestra.objects.pods.placement import unscheduled_message
from orchestra.objects.volumes import matching
from orchestra.pb import core, meta, storage

if TYPE_CHECKING:
    from orchestra.informers import Informers


class ListedStorage(AttachmentCaches):
    """The simulation's claims and volumes. It implements the protocol `advice.model.SimulatedStorage`.

    The methods that are context managers change the storage only until their `with` block ends.
    """

    def __init__(self, objects: Sequence[ApiObject]) -> None:
        self.space = CapacityTracker(objects)
        self._listed: defaultdict[Kind, ObjectCache] = defaultdict(ObjectCache)
        self.of(VOLUME_ATTACHMENT).add_index(BY_NODE, node_name)
        # AttachmentCaches only calls `of` on its argument, so this object can stand in for the informers.
        super().__init__(cast("Informers", self))
        for obj in objects:
            self.of(kind_of(obj)).put(_key(obj), obj)

    def of(self, kind: Kind) -> ObjectCache:
        """Returns the cache with the objects of a kind, like `Informers.of`."""
        return self._listed[kind]

    def add_claim(self, claim: storage.PersistentVolumeClaim) -> None:
        """Adds a claim that would be created, unless it exists."""
        if self.claims.get(*_key(claim)) is None:
            self.of(PERSISTENT_VOLUME_CLAIM).put(_key(claim), self._admitted(claim))

    def _admitted(self, claim: storage.PersistentVolumeClaim) -> storage.PersistentVolumeClaim:
        """Returns a draft of a claim as the API would store it, with defaults and the default class."""
        claim = storage.PersistentVolumeClaim(metadata=claim.metadata, spec=claim.spec)
        set_defaults(claim)
        claim.metadata.uid = draft_uid("/".join(_key(claim)))
        default_class = matching.default_class(self.classes.list()) if matching.lacks_class(claim) else None
        if default_class:
            claim.spec.storageClassName = default_class
        return claim

    def class_of(self, claim: storage.PersistentVolumeClaim) -> storage.StorageClass | None:
        """Returns a claim's StorageClass. For a draft, its binding mode is always WaitForFirstConsumer.

        No controller binds a draft, so with the mode Immediate its pod would wait forever in the simulation.
        """
        found = super().class_of(claim)
        if not is_draft(claim) or matching.waits_for_pod(found):
            return found
        waiting = storage.StorageClass(metadata=meta.ObjectMeta(name=volumes.storage_class_name_of(claim)))
        waiting.MergeFrom(found or storage.StorageClass())
        waiting.volumeBindingMode = "WaitForFirstConsumer"
        return waiting

    def constrain(self, view: ClusterView, pod: core.Pod, shape: PodShape) -> tuple[PodShape, str]:
        """Returns the shape with the constraints and scores of a pod's claims, and their obstacle."""
        with self._ephemeral_claims(pod):
            needs = PodClaims(self, view, self.space).needs(pod)
        shape = replace(shape, claim_constraints=tuple(needs.nodes), claim_scores=tuple(needs.scores))
        simulation_lacks_space = bool(needs.refused)
        if NO_SPACE in unscheduled_message(pod) and not simulation_lacks_space:
            # Report the real scheduler's result, because it knows more: the nodes send it measurements of
            # their free disk space, which are not stored in any API object.
            return shape, needs.obstacle or "the scheduler has measured too little free space for its claims"
        return shape, needs.obstacle

    def shortages(self, view: ClusterView, pod: core.Pod) -> Mapping[str, tuple[int, int]]:
        """Returns (requested bytes, free bytes) for each node that lacks space for a pod's claims."""
        with self._ephemeral_claims(pod):
            demands = PodClaims(self, view, self.space).needs(pod).refused
        return {each.node: (each.requested_bytes, self.space.available_bytes(each)) for each in demands}

    @contextmanager
    def used_by(self, view: ClusterView, pod: core.Pod, node: str) -> Iterator[None]:
        """Selects a node for a pod's unbound claims, as the scheduler does, so that they use space there."""

        def select_node(claim: storage.PersistentVolumeClaim) -> None:
            claim.metadata.annotations[volumes.SELECTED_NODE] = node

        with self._ephemeral_claims(pod), ExitStack() as changes:
            for claim in PodClaims(self, view, self.space).needs(pod).unbound:
                changes.enter_context(self._temporarily_stored(claim, select_node))
            # Store the pod too, because access modes may tie other pods that share a claim to its node.
            changes.enter_context(self._temporarily_stored(pod))
            yield

    def claim_nodes(self, pod: core.Pod) -> Mapping[str, str]:
        """Returns the node that has the data of each of a pod's claims, by the claim's name.

        It includes only volumes of Orchestra's built-in provisioner, which can be moved between nodes.
        """
        claims = (self.claims.get(pod.metadata.namespace, name) for name in volumes.claim_names(pod))
        bound = {claim.metadata.name: self.volume_of(claim) for claim in claims if claim is not None}
        return {
            name: volumes.node_of(volume)
            for name, volume in bound.items()
            if volume and volumes.is_provisioned(volume)
        }

    @contextmanager
    def moved(self, namespace: str, claim: str, node: str) -> Iterator[None]:
        """Simulates that a claim's data has been moved to a node."""
        found = self.claims.get(namespace, claim)
        volume = None if found is None else self.volume_of(found)
        assert volume is not None
        with self._temporarily_stored(volume, lambda each: volumes.set_node(each, node)):
            yield

    @contextmanager
    def _ephemeral_claims(self, pod: core.Pod) -> Iterator[None]:
        """Adds the claims that the ephemeral volume controller would create for a pod."""
        with ExitStack() as changes:
            for volume in pod.spec.volumes:
                if volume.volumeSource.HasField("ephemeral"):
                    name = volumes.claim_name(pod, volume)
                    draft = storage.PersistentVolumeClaim(
                        spec=volume.volumeSource.ephemeral.volumeClaimTemplate.spec
                    )
                    draft.metadata.namespace = pod.metadata.namespace
                    draft.metadata.name = name
                    draft.metadata.ownerReferences.add(uid=pod.metadata.uid, controller=True)
                    # A draft pod always gets a new claim, since an existing one belongs to another pod.
                    if self.claims.get(*_key(draft)) is None or is_draft(pod):
                        changes.enter_context(self._temporarily_stored(self._admitted(draft)))
            yield

    @contextmanager
    def _temporarily_stored(
        self, obj: ObjectT, edit: Callable[[ObjectT], None] = lambda obj: None
    ) -> Iterator[None]:
        """Stores an edited copy of an object, and restores the previous state when the block ends."""
        listed = self.of(kind_of(obj))
        changed = copy_of(obj)
        before = listed.get(*_key(obj))
        edit(changed)
        listed.put(_key(obj), changed)
        self.space.object_changed(before, changed)
        try:
            yield
        finally:
            # If `before` is None, this removes the object.
            listed.put(_key(obj), before)
            self.space.object_changed(changed, before)


def _key(obj: ApiObject) -> Key:
    return obj.metadata.namespace, obj.metadata.name
