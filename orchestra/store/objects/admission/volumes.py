"""Admission of claims and volumes."""

from orchestra.objects.kinds import PERSISTENT_VOLUME_CLAIM, STORAGE_CLASS
from orchestra.objects.volumes import storage_bytes
from orchestra.objects.volumes.matching import default_class, lacks_class
from orchestra.store.objects.admission.contract import UPDATE, Request
from orchestra.store.objects.admission.facts import InformedPlugin


class DefaultStorageClass(InformedPlugin):
    """Gives a new claim that names no class the default one."""

    kinds = (PERSISTENT_VOLUME_CLAIM,)

    async def mutate(self, request: Request) -> None:
        claim = request.obj
        if lacks_class(claim) and (name := default_class(await self._facts.all(request, STORAGE_CLASS))):
            claim.spec.storageClassName = name


class ClaimGrowth(InformedPlugin):
    """Lets a claim grow only if its class allows that."""

    kinds = (PERSISTENT_VOLUME_CLAIM,)
    operations = (UPDATE,)

    async def admit(self, request: Request) -> None:
        claim, old = request.obj, request.old
        had = max(storage_bytes(old.spec.resources.requests), storage_bytes(old.status.capacity))
        if storage_bytes(claim.spec.resources.requests) <= had:
            return
        name = claim.spec.storageClassName
        storage_class = await self._facts.one(request, STORAGE_CLASS, name) if name else None
        if storage_class is None or not storage_class.allowVolumeExpansion:
            raise request.forbidden(
                "only dynamically provisioned pvc can be resized and the storageclass that provisions the "
                "pvc must support resize: a claim grows only if its storageclass has allowVolumeExpansion"
            )
