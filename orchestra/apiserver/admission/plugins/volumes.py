"""Admission plugins for PersistentVolumeClaims, PersistentVolumes and VolumeAttributesClasses.

They correspond to Kubernetes' DefaultStorageClass, StorageObjectInUseProtection and
PersistentVolumeClaimResize.
"""

from typing import TYPE_CHECKING

from orchestra.apiserver.admission.contract import UPDATE, Plugin, Request
from orchestra.apiserver.admission.lookups import LookupPlugin
from orchestra.objects.kinds import (
    PERSISTENT_VOLUME,
    PERSISTENT_VOLUME_CLAIM,
    STORAGE_CLASS,
    VOLUME_ATTRIBUTES_CLASS,
    Kind,
)
from orchestra.objects.volumes import (
    ATTRIBUTES_PROTECTION,
    CLAIM_PROTECTION,
    LINK_PREFIX,
    VOLUME_PROTECTION,
    storage_bytes,
    storage_class_name_of,
)
from orchestra.objects.volumes.matching import default_class, lacks_class

if TYPE_CHECKING:
    from orchestra.pb import storage

_PROTECTIONS: dict[Kind, str] = {
    PERSISTENT_VOLUME_CLAIM: CLAIM_PROTECTION,
    PERSISTENT_VOLUME: VOLUME_PROTECTION,
    VOLUME_ATTRIBUTES_CLASS: ATTRIBUTES_PROTECTION,
}


class DefaultStorageClass(LookupPlugin["storage.PersistentVolumeClaim"]):
    """Gives the default StorageClass to a new claim that names no class."""

    kinds = (PERSISTENT_VOLUME_CLAIM,)

    async def mutate(self, request: "Request[storage.PersistentVolumeClaim]") -> None:
        claim = request.obj
        # Unlike in Kubernetes, a claim that sets `volumeName` gets no default class.
        if lacks_class(claim):
            name = default_class(await self._lookups.get_all(request, STORAGE_CLASS))
            if name:
                claim.spec.storageClassName = name


class StorageProtection(Plugin):
    """Adds the finalizer that prevents the deletion of an object while it is in use."""

    kinds = tuple(_PROTECTIONS)
    needs_caller = True

    async def mutate(self, request: Request) -> None:
        finalizer = _PROTECTIONS[request.kind]
        if finalizer not in request.obj.metadata.finalizers:
            request.obj.metadata.finalizers.append(finalizer)


class ClaimClass(LookupPlugin["storage.PersistentVolumeClaim"]):
    """Lets a claim take only the class of its moved volume, and inherit only a volume that names it."""

    kinds = (PERSISTENT_VOLUME_CLAIM,)
    operations = (UPDATE,)

    async def admit(self, request: "Request[storage.PersistentVolumeClaim]") -> None:
        name = request.obj.spec.storageClassName
        old = request.existing
        bound = request.obj.spec.volumeName
        changes_volume = old.spec.volumeName.startswith(LINK_PREFIX) and bound != old.spec.volumeName
        if changes_volume or old.spec.storageClassName not in ("", name):
            volume = await self._lookups.get(request, PERSISTENT_VOLUME, bound) if bound else None
            is_own = volume is not None and volume.spec.claimRef.uid == old.metadata.uid
            if volume is None or not is_own or volume.spec.storageClassName != name:
                raise request.forbidden(
                    "a claim keeps its volume, and only `orchestra volume move --class` changes its class"
                )


class ClaimResize(LookupPlugin["storage.PersistentVolumeClaim"]):
    """Allows a claim to be expanded only if its StorageClass has allowVolumeExpansion."""

    kinds = (PERSISTENT_VOLUME_CLAIM,)
    operations = (UPDATE,)

    async def admit(self, request: "Request[storage.PersistentVolumeClaim]") -> None:
        claim = request.obj
        old = request.existing
        current_bytes = max(storage_bytes(old.spec.resources.requests), storage_bytes(old.status.capacity))
        if storage_bytes(claim.spec.resources.requests) <= current_bytes:
            return
        if old.status.phase != "Bound":
            raise request.forbidden("Only bound persistent volume claims can be expanded")
        name = storage_class_name_of(claim)
        storage_class = await self._lookups.get(request, STORAGE_CLASS, name) if name else None
        if storage_class is None or not storage_class.allowVolumeExpansion:
            raise request.forbidden(
                "only dynamically provisioned pvc can be resized and the storageclass that provisions the "
                "pvc must support resize: a claim grows only if its storageclass has allowVolumeExpansion"
            )
