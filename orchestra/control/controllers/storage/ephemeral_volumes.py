"""The ephemeral volume controller: creates the PersistentVolumeClaims of generic ephemeral volumes.

Each claim is owned by its pod, so the garbage collector deletes it with the pod.
"""

from orchestra.aio.workqueue import WorkQueue
from orchestra.apiserver import WriteOptions
from orchestra.base.errors import AlreadyExists, Forbidden, Invalid
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    Key,
    ReconcileResult,
    key_of,
)
from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.control.controllers.plans.pods import is_active
from orchestra.informers.change_detection import NO_PART
from orchestra.informers.volume_caches import VolumeCaches
from orchestra.objects.pods.static_pods import mirrored_hash
from orchestra.objects.volumes import claim_name
from orchestra.objects.volumes.matching import claim_key
from orchestra.pb import core, meta, storage


class EphemeralVolumesReconciler:
    """Creates the missing claims of each pod's ephemeral volumes. The work queue's keys identify pods."""

    def __init__(self, context: ControllerContext) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=context.rng)
        self._objects = context.objects
        self._recorder = context.recorder("ephemeral_volume")
        self._caches = caches = VolumeCaches(context.informers)
        self.informers = (caches.pods, caches.claims)
        caches.pods.subscribe(self._pod_changed, parts=NO_PART)
        caches.claims.subscribe(self._claim_changed)

    def all_keys(self) -> list[Key]:
        """Returns the keys of the pods that lack a claim."""
        return [key_of(pod) for pod in self._caches.pods.list() if self._volumes_without_claim(pod)]

    def _pod_changed(self, old: core.Pod | None, new: core.Pod | None) -> None:
        # A pod's volumes never change.
        if old is None and new is not None and self._volumes_without_claim(new):
            self.queue.add(key_of(new))

    def _claim_changed(
        self, old: storage.PersistentVolumeClaim | None, new: storage.PersistentVolumeClaim | None
    ) -> None:
        if old is not None and new is None:
            # A pod whose claim was deleted may need a new one, so treat it like a new pod.
            for pod in self._caches.pods_using(claim_key(old)):
                self._pod_changed(None, pod)

    def _volumes_without_claim(self, pod: core.Pod) -> list[core.Volume]:
        """Returns the ephemeral volumes whose claims are missing.

        A pod that has finished or is being deleted needs no claims. Nor does the mirror pod of a static pod.
        """
        return [
            volume
            for volume in pod.spec.volumes[:]
            if volume.volumeSource.HasField("ephemeral")
            and is_active(pod)
            and not mirrored_hash(pod)
            and self._caches.claims.get(pod.metadata.namespace, claim_name(pod, volume)) is None
        ]

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Creates the claims that a pod lacks."""
        pod = self._caches.pods.get(*key)
        if pod is None:
            return DONE
        for volume in self._volumes_without_claim(pod):
            try:
                await self._objects.create(
                    _build_claim(pod, volume), write_options=WriteOptions(made_from=pod)
                )
            except AlreadyExists:
                continue
            except (Forbidden, Invalid) as error:
                self._recorder.record(
                    pod, "Warning", "FailedBinding", f'volume "{volume.name}": {error.message}'
                )
                raise
        return DONE


def _build_claim(pod: core.Pod, volume: core.Volume) -> storage.PersistentVolumeClaim:
    template = volume.volumeSource.ephemeral.volumeClaimTemplate
    owner = controller_reference(pod)
    # The pvc-protection finalizer keeps the claim while its pod exists. If a foreground deletion of the pod
    # also waited for the claim, each would wait for the other.
    owner.ClearField("blockOwnerDeletion")
    metadata = meta.ObjectMeta(
        name=claim_name(pod, volume),
        namespace=pod.metadata.namespace,
        labels=template.metadata.labels,
        annotations=template.metadata.annotations,
        ownerReferences=[owner],
    )
    return storage.PersistentVolumeClaim(metadata=metadata, spec=template.spec)
