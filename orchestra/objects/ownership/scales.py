"""Translates managed fields between an object and its scale subresource, as Kubernetes' ScaleHandler does.

A Scale is not stored. Its `spec.replicas` is owned by the field managers that own the object's replicas. For
a write to a Scale, the caller converts the object's entries with `to_scale`, records the write in them, and
converts them back with `from_scale`.
"""

from typing import Any, Final

from orchestra.objects.ownership import field_sets
from orchestra.objects.ownership.entries import Entries, ManagedEntry, Owner
from orchestra.objects.ownership.field_sets import FieldSet
from orchestra.objects.ownership.scopes import CustomServedVersion, WriteScope
from orchestra.pb import autoscaling

_REPLICAS: Final = field_sets.from_paths("spec.replicas")


class _ScaleVersion:
    """The `ServedVersion` of a Scale. It has only one API version, so the conversions do nothing."""

    api_version = "autoscaling/v1"
    kind = "Scale"
    message = autoscaling.Scale

    def from_stored(self, obj: Any) -> Any:
        return obj

    def to_stored(self, obj: Any) -> Any:
        return obj


SCALE: Final = _ScaleVersion()


def scope_of_scale(scope: WriteScope) -> WriteScope:
    """Returns a copy of `scope` that describes a write to the Scale instead of the object."""
    return scope._replace(version=SCALE, version_of=lambda _: None)


def replicas_as_scale(scope: WriteScope, obj: Any) -> autoscaling.Scale:
    """Returns a Scale that has only the object's `spec.replicas`, to compare before and after a write.

    If the object has zero replicas, the field is left unset, as in the JSON of a Scale in Kubernetes. Scaling
    to zero thus counts as removing the field, and no field manager owns it afterwards.
    """
    replicas = (
        scope.version.replicas(obj) if isinstance(scope.version, CustomServedVersion) else obj.spec.replicas
    )
    return autoscaling.Scale(spec=autoscaling.ScaleSpec(replicas=replicas or None))


def _replicas_path(scope: WriteScope, api_version: str) -> FieldSet:
    """Returns the path of the object's replicas in one API version, as a field set."""
    if not isinstance(scope.version, CustomServedVersion):
        return _REPLICAS
    version = scope.version_of(api_version)
    return (
        field_sets.from_paths(".".join(version.replicas_path))
        if isinstance(version, CustomServedVersion) and version.replicas_path
        else {}
    )


def _owner_in_version(version: str, owner: Owner) -> Owner:
    """Returns the same owner in another API version.

    As in Kubernetes, a manager has one Apply entry for all versions, so that Owner's `api_version` stays "".
    """
    return owner._replace(api_version=version if owner.api_version else "")


def to_scale(scope: WriteScope, entries: Entries) -> Entries:
    """Returns the entries of an object's Scale: one for each owner of the object's replicas."""
    return {
        _owner_in_version(SCALE.api_version, owner): ManagedEntry(SCALE.api_version, _REPLICAS, entry.seconds)
        for owner, entry in entries.items()
        if field_sets.intersection(_replicas_path(scope, entry.api_version), entry.fields)
    }


def from_scale(scope: WriteScope, entries: Entries, scale_entries: Entries) -> Entries:
    """Returns the object's entries, changed so that its replicas have the same owners as in the Scale."""
    version = scope.version.api_version
    # `scale_entries` already belong to the Scale. This call only selects those that own its replicas.
    owners = to_scale(scope_of_scale(scope), scale_entries)
    previous_owners = to_scale(scope, entries)
    result = {
        owner: entry
        if _owner_in_version(SCALE.api_version, owner) in owners
        else entry.with_fields(field_sets.difference(entry.fields, _replicas_path(scope, entry.api_version)))
        for owner, entry in entries.items()
    }
    for owner in (_owner_in_version(version, owner) for owner in owners if owner not in previous_owners):
        # This owner has gained the replicas through the Scale. As in Kubernetes, a new entry has no time.
        entry = result.get(owner, ManagedEntry(version, {}))
        result[owner] = entry.with_fields(
            field_sets.union(entry.fields, _replicas_path(scope, entry.api_version))
        )
    return {owner: entry for owner, entry in result.items() if entry.fields}
