"""Finds the anonymous volumes that an update would lose.

Each replica has its own claim, which every update mounts again, as Docker Compose does. An *unsaved* volume
lies in its pod, because an earlier release has deployed that, or because the service runs on every node.
"""

import posixpath

from orchestra.features.compose.conversion.context import Context
from orchestra.features.compose.conversion.groups import Member
from orchestra.objects.workloads import jobs
from orchestra.pb import batch


def normalize_target(target: str) -> str:
    return posixpath.normpath("/" + target.lstrip("/"))


def is_unsaved(
    context: Context, member: Member, target: str, *, is_from_image: bool, is_global: bool
) -> bool:
    """Whether a service's deployed pods have a volume at `target` that new pods could not mount again."""
    deployed = context.deployed_container(member.name)
    if deployed is None or member.name in context.target.renewed_services:
        return False
    workload = context.deployed_workload(member.name)
    if isinstance(workload, batch.Job) and jobs.true_condition(workload.status, jobs.COMPLETE):
        return False
    source = context.deployed_volume(member.name, target)
    if source is not None:
        return source.HasField("emptyDir") or (is_global and source.HasField("persistentVolumeClaim"))
    facts = context.target.images.get(deployed[0].image)
    # An unknown earlier version of the image probably has the same VOLUMEs.
    return is_from_image if facts is None else target in map(normalize_target, facts.volumes)
