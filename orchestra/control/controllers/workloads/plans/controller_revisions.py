"""Decides which ControllerRevision holds a workload's template, and which old revisions to delete."""

from collections.abc import Callable, Container, Sequence
from itertools import count

from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.control.controllers.workloads.plans.deployment_revisions import CHANGE_CAUSE, template_hash
from orchestra.objects.workloads.controller_revisions import (
    REVISION_LABEL,
    hash_of,
    revision_data,
    template_in,
)
from orchestra.objects.workloads.templates import same_template
from orchestra.pb import apps, core

_PREFIX_LENGTH_MAX = 223


def present(
    owner: apps.StatefulSet | apps.DaemonSet,
    history: Sequence[apps.ControllerRevision],
    is_taken: Callable[[str], bool],
) -> apps.ControllerRevision:
    """Returns the revision for the owner's template, with the highest number and the change cause.

    The revision has no uid if it has yet to be created. `history` lists the revisions, oldest first.
    `is_taken` tells whether a name is in use.
    """
    data = revision_data(owner.spec.template)
    found = next((r for r in reversed(history) if r.data == data or _holds(r, owner.spec.template)), None)
    revision = apps.ControllerRevision()
    revision.CopyFrom(found if found is not None else _new(owner, is_taken))
    others = max((r.revision for r in history if r is not found), default=0)
    revision.revision = max(revision.revision, others + 1)
    if CHANGE_CAUSE in owner.metadata.annotations:
        revision.metadata.annotations[CHANGE_CAUSE] = owner.metadata.annotations[CHANGE_CAUSE]
    return revision


def _holds(revision: apps.ControllerRevision, wanted: core.PodTemplateSpec) -> bool:
    """Whether a revision holds this template, even if in another format or with an old version's defaults."""
    template = template_in(revision)
    return template is not None and same_template(template, wanted)


def _new(
    owner: apps.StatefulSet | apps.DaemonSet, is_taken: Callable[[str], bool]
) -> apps.ControllerRevision:
    template = owner.spec.template
    prefix = owner.metadata.name[:_PREFIX_LENGTH_MAX].rstrip(".")
    hashes = (template_hash(template, collisions) for collisions in count())
    free = next(each for each in hashes if not is_taken(f"{prefix}-{each}"))
    revision = apps.ControllerRevision(data=revision_data(template))
    metadata = revision.metadata
    metadata.namespace = owner.metadata.namespace
    metadata.name = f"{prefix}-{free}"
    metadata.labels.update({**template.metadata.labels, REVISION_LABEL: free})
    metadata.ownerReferences.append(controller_reference(owner))
    return revision


def surplus(
    history: Sequence[apps.ControllerRevision], in_use: Container[str], limit: int
) -> list[apps.ControllerRevision]:
    """Returns the old revisions that exceed the limit. A negative limit keeps all.

    `in_use` has the names or hashes of revisions that must stay. They do not count towards the limit.
    """
    unused = [r for r in history[:-1] if r.metadata.name not in in_use and hash_of(r) not in in_use]
    return unused[: max(0, len(unused) - limit)] if limit >= 0 else []
