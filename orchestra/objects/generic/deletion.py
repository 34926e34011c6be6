"""Decides what a delete does: remove the object now, or only set its deletionTimestamp.

An object stays until its finalizers are removed and its deletionGracePeriodSeconds is 0. Only pods have a
grace period. It does not expire by itself: a second delete, with a grace period of 0, ends it.

This module only returns a plan, which its caller writes to the store. Source: Kubernetes' rest.BeforeDelete
and the generic registry's Delete (k8s.io/apiserver/pkg/registry).
"""

from dataclasses import dataclass
from typing import Generic

from orchestra.base.errors import BadRequest, PreconditionFailed
from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.kinds import ApiObject, Kind, ObjectT, ObjectT_co, kind_of
from orchestra.objects.strategies.strategy import strategy_of
from orchestra.pb import meta

FINALIZER_ORPHAN = "orphan"
FINALIZER_FOREGROUND = "foregroundDeletion"

PROPAGATION_POLICIES = ("Background", "Foreground", "Orphan")


@dataclass(frozen=True, slots=True)
class DeletePlan(Generic[ObjectT_co]):
    """What a delete changes in the store."""

    # Whether the object is removed now.
    remove: bool
    # If it is not removed, the object to store. None if it was marked as deleted before and nothing changes.
    updated: ObjectT_co | None = None


def plan_delete(obj: ObjectT, options: meta.DeleteOptions | None, now_ns: int) -> DeletePlan[ObjectT]:
    """Returns what deleting `obj` does now. `obj` is not changed.

    Raises: PreconditionFailed when the options demand another uid or resourceVersion; BadRequest for an
    unknown propagation policy.
    """
    kind = kind_of(obj)
    options = options or meta.DeleteOptions()
    check_preconditions(kind, obj.metadata, options)
    marked = type(obj)()
    marked.CopyFrom(obj)
    _set_finalizers(marked.metadata, _propagation(options))
    _mark_as_deleted(kind, marked, options, now_ns)
    if is_ready_for_removal(marked):
        return DeletePlan(remove=True)
    return DeletePlan(remove=False, updated=marked if marked != obj else None)


def is_ready_for_removal(obj: ApiObject) -> bool:
    """Whether an object is marked as deleted, and no finalizer, grace period or rule of its kind keeps it."""
    metadata = obj.metadata
    if (
        not metadata.HasField("deletionTimestamp")
        or metadata.finalizers
        or metadata.deletionGracePeriodSeconds
    ):
        return False
    # A Namespace, for example, also waits for its spec.finalizers.
    return not strategy_of(kind_of(obj)).is_removal_blocked(obj)


def check_preconditions(kind: Kind, found: meta.ObjectMeta, options: meta.DeleteOptions) -> None:
    """Raises PreconditionFailed when the options demand another uid or resourceVersion."""
    for field, label, likely_cause in (
        ("uid", "UID", "deleted and then recreated"),
        ("resourceVersion", "ResourceVersion", "modified"),
    ):
        expected = getattr(options.preconditions, field)
        actual = getattr(found, field)
        if options.preconditions.HasField(field) and expected != actual:  # type: ignore[arg-type]
            subject = ".".join(filter(None, (kind.kind, kind.group)))
            raise PreconditionFailed(
                f'Operation cannot be fulfilled on {subject} "{found.name}": the {label} in the precondition '
                f"({expected}) does not match the {label} in record ({actual}). The object might have been "
                f"{likely_cause}",
                kind=subject,
                name=found.name,
            )


def _propagation(options: meta.DeleteOptions) -> str:
    """Returns the requested propagation policy. With "", the object's existing finalizers decide."""
    policy = options.propagationPolicy
    if options.HasField("orphanDependents"):
        if policy:
            raise BadRequest(
                "orphanDependents and propagationPolicy cannot both be set: use propagationPolicy"
            )
        return "Orphan" if options.orphanDependents else "Background"
    if policy and policy not in PROPAGATION_POLICIES:
        supported = ", ".join(f'"{known}"' for known in PROPAGATION_POLICIES)
        raise BadRequest(f'propagationPolicy: Unsupported value: "{policy}": supported values: {supported}')
    return policy


def _set_finalizers(metadata: meta.ObjectMeta, policy: str) -> None:
    """Replaces the garbage collector's finalizers with the one that the policy needs, if any."""
    if not policy:
        return
    added = {"Foreground": FINALIZER_FOREGROUND, "Orphan": FINALIZER_ORPHAN}.get(policy)
    kept = [name for name in metadata.finalizers if name not in (FINALIZER_FOREGROUND, FINALIZER_ORPHAN)]
    if added:
        kept.append(added)
    if sorted(kept) != sorted(metadata.finalizers):
        del metadata.finalizers[:]
        metadata.finalizers.extend(kept)


def _mark_as_deleted(kind: Kind, obj: ApiObject, options: meta.DeleteOptions, now_ns: int) -> None:
    metadata = obj.metadata
    grace = strategy_of(kind).grace_seconds(obj, options)
    if metadata.HasField("deletionTimestamp"):
        # A second delete can only shorten the grace period.
        old_grace = metadata.deletionGracePeriodSeconds
        if options.HasField("gracePeriodSeconds") and grace < old_grace:
            metadata.deletionTimestamp.seconds += grace - old_grace
            metadata.deletionGracePeriodSeconds = grace
        return
    metadata.deletionTimestamp.seconds = now_ns // NS_PER_SECOND + grace
    metadata.deletionGracePeriodSeconds = grace
    # The generation is 0 for kinds that do not maintain one.
    if metadata.generation:
        metadata.generation += 1
    # The kind may make further changes. A Namespace, for example, enters the phase Terminating.
    strategy_of(kind).prepare_delete(obj)
