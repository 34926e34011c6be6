"""Names the claims of anonymous volumes, and finds the anonymous volumes that deployed pods have without one.

Each replica has its own claim, which every update mounts again, as Docker Compose does. An *unsaved* volume
lies in its pod, because an earlier release has deployed that. Replacing the pod would erase it.
"""

import posixpath
from typing import NamedTuple

from orchestra.compose.conversion.context import Context
from orchestra.compose.conversion.data.volume_names import IDENTITY
from orchestra.compose.conversion.groups import Member
from orchestra.objects.kinds import ApiObject
from orchestra.objects.workloads import jobs
from orchestra.pb import batch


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


def normalize_target(target: str) -> str:
    return posixpath.normpath("/" + target.lstrip("/"))


def is_unsaved(context: Context, member: Member, target: str, *, is_from_image: bool) -> bool:
    """Whether a service's deployed pods have an anonymous volume at `target` that has no claim."""
    deployed = context.deployed_container(member.name)
    if deployed is None or member.name in context.target.renewed_services:
        return False
    workload = context.deployed_workload(member.name)
    if isinstance(workload, batch.Job) and jobs.true_condition(workload.status, jobs.COMPLETE):
        return False
    source = context.deployed_volume(member.name, target)
    if source is not None:
        return source.HasField("emptyDir")
    facts = context.target.images.get(deployed[0].image)
    # An unknown earlier version of the image probably has the same VOLUMEs.
    return is_from_image if facts is None else target in map(normalize_target, facts.volumes)
