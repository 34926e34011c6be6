"""Managed fields of the scale subresource: a Scale has the entries of those who own its object's replicas."""

from typing import Any, Final

from orchestra.objects.ownership import field_sets
from orchestra.objects.ownership.entries import Entries, Entry, Owner
from orchestra.objects.ownership.field_sets import FieldSet
from orchestra.objects.ownership.scopes import CustomForm, Scope
from orchestra.pb import autoscaling

_REPLICAS: Final = field_sets.named("spec.replicas")


class _ScaleForm:
    """A Scale as the only form of a kind of its own."""

    api_version = "autoscaling/v1"
    kind = "Scale"
    message = autoscaling.Scale

    def from_stored(self, obj: Any) -> Any:
        return obj

    def to_stored(self, obj: Any) -> Any:
        return obj


SCALE: Final = _ScaleForm()


def scope_of_scale(scope: Scope) -> Scope:
    """The scope in which the Scale of an object is written."""
    return scope._replace(form=SCALE, form_of=lambda _: None)


def owned_scale(scope: Scope, obj: Any) -> autoscaling.Scale:
    """As much of an object's Scale as can be owned. Its JSON leaves out zero, so that nobody owns that."""
    replicas = scope.form.replicas(obj) if isinstance(scope.form, CustomForm) else obj.spec.replicas
    return autoscaling.Scale(spec=autoscaling.ScaleSpec(replicas=replicas or None))


def _replicas(scope: Scope, api_version: str) -> FieldSet:
    """The field that a Scale stands for in one version of the object."""
    if not isinstance(scope.form, CustomForm):
        return _REPLICAS
    form = scope.form_of(api_version)
    return (
        field_sets.named(".".join(form.replicas_path))
        if isinstance(form, CustomForm) and form.replicas_path
        else {}
    )


def _in(version: str, owner: Owner) -> Owner:
    return owner._replace(api_version=owner.api_version and version)


def to_scale(scope: Scope, entries: Entries) -> Entries:
    """The entries of an object's Scale."""
    return {
        _in(SCALE.api_version, owner): Entry(SCALE.api_version, _REPLICAS, entry.seconds)
        for owner, entry in entries.items()
        if field_sets.intersection(_replicas(scope, entry.api_version), entry.fields)
    }


def from_scale(scope: Scope, entries: Entries, of_scale: Entries) -> Entries:
    """An object's entries, in which the replicas belong to those who own them in its Scale."""
    version = scope.form.api_version
    owners = to_scale(scope_of_scale(scope), of_scale)
    had = to_scale(scope, entries)
    found = {
        owner: entry
        if _in(SCALE.api_version, owner) in owners
        else entry.owning(field_sets.difference(entry.fields, _replicas(scope, entry.api_version)))
        for owner, entry in entries.items()
    }
    for owner in (_in(version, owner) for owner in owners if owner not in had):
        # As in Kubernetes, such an entry has no time.
        entry = found.get(owner, Entry(version, {}))
        found[owner] = entry.owning(field_sets.union(entry.fields, _replicas(scope, entry.api_version)))
    return {owner: entry for owner, entry in found.items() if entry.fields}
