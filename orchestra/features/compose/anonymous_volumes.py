"""Detaches anonymous volumes from their services, so that new containers get empty ones, as under Docker.

A detached claim keeps its data, under an identity that no conversion asks for. `down --volumes` deletes it.
"""

from collections.abc import Collection, Iterable

from orchestra.features.compose.conversion.labels import label_value
from orchestra.features.compose.requests import with_annotations
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.objects.workloads.replica_claims import IDENTITY, LEFT_BY_DOWN, anonymous_volume_of
from orchestra.pb import storage

_PREFIX = "anonymous:"


def is_anonymous(obj: ApiObject) -> bool:
    """Whether an object is the claim of an anonymous volume, which may be detached."""
    identity = obj.metadata.annotations.get(IDENTITY, "")
    return isinstance(obj, storage.PersistentVolumeClaim) and identity.startswith(_PREFIX)


def claims_of(project_name: str, services: Collection[str], objects: Iterable[ApiObject]) -> list[ApiObject]:
    """Returns the attached anonymous volumes of these services, or of all."""
    found = []
    for claim in objects:
        volume = anonymous_volume_of(claim)
        is_own = claim.metadata.labels.get(PROJECT_LABEL) == label_value(project_name)
        if is_own and volume and (not services or volume.service in services):
            found.append(claim)
    return found


def is_left_by_down(claim: ApiObject) -> bool:
    """Whether removing its service detaches a claim. Those of earlier releases were promised to stay."""
    return LEFT_BY_DOWN in claim.metadata.annotations


def detachment(claim: ApiObject) -> dict[str, str]:
    """Returns the annotations that detach a claim. Its identity then names no service."""
    return {IDENTITY: f"{_PREFIX}:{claim.metadata.uid}"}


def as_detached(claims: Collection[ApiObject], objects: Iterable[ApiObject]) -> list[ApiObject]:
    """Returns the objects as they will be once these claims are detached."""
    uids = {claim.metadata.uid for claim in claims}
    return [with_annotations(obj, detachment(obj)) if obj.metadata.uid in uids else obj for obj in objects]
