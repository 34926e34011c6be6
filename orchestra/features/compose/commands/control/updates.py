"""Decides what an update does with the containers that exist: it starts, keeps or only creates them.

It does no I/O.
"""

from collections.abc import Collection, Sequence
from typing import NamedTuple

from orchestra.features.compose import requests
from orchestra.features.compose.commands import workloads
from orchestra.features.compose.commands.projects import Workload, is_stopped
from orchestra.features.compose.conversion.context import object_key
from orchestra.features.compose.conversion.labels import config_hash_of
from orchestra.features.compose.conversion.stopping import resume_patch
from orchestra.features.compose.requests import Patch
from orchestra.objects.kinds import ApiObject
from orchestra.objects.pods.start_order import PROJECT_LABEL, SERVICE_LABEL
from orchestra.objects.workloads.replica_claims import REPLICA_CLAIMS
from orchestra.pb import apps, batch


class StartPolicy(NamedTuple):
    # False for `create` and --no-start.
    starts: bool = True
    # False for --no-recreate.
    replaces_changed: bool = True
    # Whether a finished Job that runs again keeps its containers' files. Its old pods then remain.
    continues_finished: bool = False
    # The labels of the services whose containers are replaced even if they have not changed.
    recreated: Collection[str] = ()


class Steps(NamedTuple):
    """An update's writes, in their order."""

    patches_before: list[Patch]
    deleted: list[ApiObject]
    applied: list[ApiObject]
    patches_after: list[Patch]


def plan_steps(
    objects: Sequence[ApiObject],
    existing: Sequence[ApiObject],
    deleted: Sequence[ApiObject],
    policy: StartPolicy,
    now_ns: int,
) -> Steps:
    """Adjusts the converted `objects`, and the stored ones that `plan_update` has `deleted` first."""
    wanted = {_label(obj): obj for obj in objects if isinstance(obj, Workload)}
    stored = {
        _label(old): old
        for old in existing
        if isinstance(old, Workload)
        and _label(old) in wanted
        and _may_continue(old, wanted[_label(old)], policy)
    }
    changed = {label for label, old in stored.items() if not _is_same(old, wanted[label])}
    kept = set() if policy.replaces_changed else changed
    steps = Steps(
        [],
        [obj for obj in deleted if _label(obj) not in kept],
        [obj for obj in objects if _label(obj) not in kept],
        [],
    )
    unchanged = {label: old for label, old in stored.items() if label in kept or label not in changed}
    for label in sorted(kept):
        steps.patches_after.extend(_scale_patches(stored[label], wanted[label], starts=policy.starts))
    if not policy.starts:
        return _without_starts(steps, wanted, unchanged, [stored[label] for label in sorted(changed - kept)])
    awaited = {each.metadata.name for each in wanted.values()}
    for label, new in wanted.items():
        current = unchanged.get(label, new)
        names = requests.container_names(current, ())
        if label in stored:
            steps.patches_before.extend(
                requests.release_patches(stored[label], requests.stopped_containers(stored[label]))
            )
        steps.patches_after.extend(requests.start_patches(current, names, existing, awaited, now_ns))
        if label in unchanged and isinstance(current, batch.Job) and workloads.is_finished(current):
            if label in kept:
                steps.deleted.append(current)
                steps.applied.append(workloads.as_new_job(current))
            if policy.continues_finished:
                _continue(steps, current, existing)
    return steps


def _label(obj: ApiObject) -> str:
    label: str = obj.metadata.labels.get(SERVICE_LABEL, "")
    return label


def _may_continue(old: Workload, new: Workload, policy: StartPolicy) -> bool:
    """Whether a stored workload is the earlier version of a new one, and need not be replaced in any case."""
    is_of_project = old.metadata.labels.get(PROJECT_LABEL) == new.metadata.labels[PROJECT_LABEL]
    return (
        is_of_project
        and not old.metadata.HasField("deletionTimestamp")
        and _label(old) not in policy.recreated
    )


def _is_same(old: Workload, new: Workload) -> bool:
    return object_key(old) == object_key(new) and config_hash_of(old) == config_hash_of(new)


def _scale_patches(old: Workload, new: Workload, *, starts: bool) -> list[Patch]:
    """Returns the patches that give a kept workload its pods back, in the new number."""
    if is_stopped(old):
        return [Patch(old, resume_patch(old, keeps_replicas=False))] if starts else []
    scalable = (apps.Deployment, apps.StatefulSet)
    if isinstance(old, scalable) and isinstance(new, scalable) and old.spec.replicas != new.spec.replicas:
        claims = new.metadata.annotations.get(REPLICA_CLAIMS) if isinstance(old, apps.StatefulSet) else None
        first = requests.annotation_patch(old, {REPLICA_CLAIMS: claims}) if claims else []
        return [*first, Patch(old, {"spec": {"replicas": new.spec.replicas}})]
    return []


def _without_starts(
    steps: Steps, wanted: dict[str, Workload], unchanged: dict[str, Workload], replaced: list[Workload]
) -> Steps:
    held = {
        label: requests.stopped_containers(unchanged[label])
        if label in unchanged and not is_stopped(unchanged[label])
        else requests.container_names(new, ())
        for label, new in wanted.items()
    }
    # A rolling update would wait forever for pods that do not start.
    deleted = {object_key(obj): obj for obj in (*steps.deleted, *replaced)}
    for old in unchanged.values():
        deleted.pop(object_key(old), None)
    return steps._replace(deleted=list(deleted.values()), applied=requests.as_created(steps.applied, held))


def _continue(steps: Steps, job: batch.Job, existing: Sequence[ApiObject]) -> None:
    """Hands the files of a finished Job's pods to the Job that replaces it."""
    succession = requests.plan_succession(job, existing)
    steps.patches_before.extend(succession.patches)
    steps.applied[:] = [
        requests.with_annotations(obj, succession.annotations) if object_key(obj) == object_key(job) else obj
        for obj in steps.applied
    ]
