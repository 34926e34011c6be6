"""Decides which ControllerRevision holds a workload's pod template, and which old revisions to delete.

A revision stores its template as JSON in `data`. The template's hash is in the label REVISION_LABEL and at
the end of the revision's name.
"""

from collections.abc import Callable, Container, Sequence
from itertools import count
from typing import NamedTuple

from orchestra.control.controllers.plans.ownership import controller_reference
from orchestra.control.controllers.workloads.plans.deployment_revisions import CHANGE_CAUSE, template_hash
from orchestra.objects.workloads.controller_revisions import (
    REVISION_LABEL,
    hash_of,
    revision_data,
    template_in,
)
from orchestra.objects.workloads.templates import same_template
from orchestra.pb import apps, core, meta

# A revision is named OWNER-HASH. As in Kubernetes, OWNER is the owner's name, cut off at this length.
_PREFIX_LENGTH_MAX = 223


class TemplateMatch(NamedTuple):
    """A template encoded as a revision's data, and the newest revision that has this template, if any."""

    data: meta.RawExtension
    revision: apps.ControllerRevision | None


def match_template(
    template: core.PodTemplateSpec, history: Sequence[apps.ControllerRevision]
) -> TemplateMatch:
    """Looks for a template in `history`, which is sorted oldest first. This is slow for a large template."""
    data = revision_data(template)
    revision = next((r for r in reversed(history) if r.data == data or _has_template(r, template)), None)
    return TemplateMatch(data, revision)


def revision_for_template(
    owner: apps.StatefulSet | apps.DaemonSet,
    history: Sequence[apps.ControllerRevision],
    is_taken: Callable[[str], bool],
    match: TemplateMatch | None = None,
) -> apps.ControllerRevision:
    """Returns the revision for the owner's current template, which the caller then creates or updates.

    It is a copy of the newest revision in `history` with that template, or else a new one, which has no uid.
    It gets the highest revision number, and the owner's change-cause annotation. `history` is sorted oldest
    first. `is_taken` returns whether a name is in use. `match` is the result of `match_template`, if the
    caller has computed it already.
    """
    data, matching = match or match_template(owner.spec.template, history)
    revision = apps.ControllerRevision()
    revision.CopyFrom(matching if matching is not None else _new_revision(owner, data, is_taken))
    highest_other_number = max((r.revision for r in history if r is not matching), default=0)
    revision.revision = max(revision.revision, highest_other_number + 1)
    if CHANGE_CAUSE in owner.metadata.annotations:
        revision.metadata.annotations[CHANGE_CAUSE] = owner.metadata.annotations[CHANGE_CAUSE]
    return revision


def _has_template(revision: apps.ControllerRevision, wanted: core.PodTemplateSpec) -> bool:
    """Whether a revision's template results in the same pods as `wanted`.

    Their JSON may still differ, for example if an older Orchestra release stored it with fewer defaults set.
    """
    template = template_in(revision)
    return template is not None and same_template(template, wanted)


def _new_revision(
    owner: apps.StatefulSet | apps.DaemonSet, data: meta.RawExtension, is_taken: Callable[[str], bool]
) -> apps.ControllerRevision:
    template = owner.spec.template
    prefix = owner.metadata.name[:_PREFIX_LENGTH_MAX].rstrip(".")
    hashes = (template_hash(template, collision_count) for collision_count in count())
    unused_hash = next(each for each in hashes if not is_taken(f"{prefix}-{each}"))
    revision = apps.ControllerRevision(data=data)
    metadata = revision.metadata
    metadata.namespace = owner.metadata.namespace
    metadata.name = f"{prefix}-{unused_hash}"
    metadata.labels.update({**template.metadata.labels, REVISION_LABEL: unused_hash})
    metadata.ownerReferences.append(controller_reference(owner))
    return revision


def revisions_to_delete(
    history: Sequence[apps.ControllerRevision], in_use: Container[str], limit: int
) -> list[apps.ControllerRevision]:
    """Returns the old revisions that exceed the limit. A negative limit keeps all.

    `history` is sorted oldest first. Its last revision must stay, and so must those whose names or hashes are
    in `in_use`. Only the other revisions count towards the limit.
    """
    unused = [r for r in history[:-1] if r.metadata.name not in in_use and hash_of(r) not in in_use]
    return unused[: max(0, len(unused) - limit)] if limit >= 0 else []
