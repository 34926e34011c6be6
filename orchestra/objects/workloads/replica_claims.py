"""Gives each replica of a StatefulSet or an Indexed Job its own claims, as Compose's anonymous volumes need.

The pod template names the claims of the first replica, and an annotation of the workload those of the others.
Unlike volumeClaimTemplates, this also works in a Job, can take over an existing claim, and changes no pod
when the workload is scaled. For a replica that `orchestra scale` adds, the StatefulSet controller finds or
creates the claim, and the next `compose up` recognizes it by its identity.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.start_order import PROJECT_LABEL
from orchestra.pb import core, meta

# A JSON object. For each such claim in the template, it lists the claims of the second and later replicas.
REPLICA_CLAIMS: Final = "orchestra.dev/compose-replica-claims"
# On a claim of a Compose project: its identity, by which conversions find it whatever its name.
IDENTITY: Final = "orchestra.dev/compose-volume"
# On the claim of an anonymous volume: removing its service detaches it. See `compose/anonymous_volumes.py`.
LEFT_BY_DOWN: Final = "orchestra.dev/compose-left-by-down"
# On the claim of an anonymous volume: it stands for a VOLUME of the image, and not for an entry in the file.
FROM_IMAGE: Final = "orchestra.dev/compose-image-volume"


class AnonymousVolume(NamedTuple):
    service: str
    # The path in the container.
    target: str
    # The number of the replica, from 1.
    number: int = 1

    @property
    def identity(self) -> str:
        replica = "" if self.number == 1 else f"{self.number}:"
        return f"anonymous:{self.service}:{replica}{self.target}"


def anonymous_volume_of(claim: ApiObject) -> AnonymousVolume | None:
    """Returns the volume that a claim holds, or None if it is not anonymous or has been detached."""
    kind, _, rest = claim.metadata.annotations.get(IDENTITY, "").partition(":")
    service, _, rest = rest.partition(":")
    if kind != "anonymous" or not service:
        return None
    number, _, target = rest.partition(":")
    return (
        AnonymousVolume(service, target, int(number))
        if number.isdecimal()
        else AnonymousVolume(service, rest)
    )


def replica_number(claim: ApiObject, first: ApiObject) -> int:
    """Returns the replica, from 1, whose counterpart of the claim `first` a claim is, or else 0."""
    volume = anonymous_volume_of(claim)
    is_of_project = claim.metadata.labels.get(PROJECT_LABEL) == first.metadata.labels.get(PROJECT_LABEL)
    is_alike = volume and is_of_project and volume._replace(number=1) == anonymous_volume_of(first)
    return volume.number if volume and is_alike else 0


def format_replica_claims(claims: Mapping[str, Sequence[str]]) -> str:
    return json.dumps(claims, sort_keys=True)


def replica_claims_of(workload: meta.ObjectMeta) -> dict[str, list[str]]:
    """Returns the value of REPLICA_CLAIMS. A damaged one counts as empty."""
    try:
        parsed = json.loads(workload.annotations.get(REPLICA_CLAIMS, "{}"))
        return {first: [str(each) for each in others] for first, others in parsed.items()}
    except (ValueError, TypeError, AttributeError, RecursionError):
        return {}


def default_claim_name(first: str, index: int) -> str:
    """Returns the usual name of a replica's claim. `index` counts from 0, and the name as Compose does."""
    return f"{first}-{index + 1}"


def use_own_claims(spec: core.PodSpec, workload: meta.ObjectMeta, index: int) -> None:
    """Replaces the first replica's claims. A replica that is not listed gets the usual names."""
    if not index or REPLICA_CLAIMS not in workload.annotations:
        return
    claims = replica_claims_of(workload)
    for volume in spec.volumes:
        source = volume.volumeSource.persistentVolumeClaim
        others = claims.get(source.claimName)
        if others is not None:
            is_listed = index <= len(others)
            source.claimName = others[index - 1] if is_listed else default_claim_name(source.claimName, index)
