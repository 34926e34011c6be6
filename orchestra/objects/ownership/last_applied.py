"""Migrates an object from client-side apply to server-side apply, without spurious conflicts.

Client-side apply keeps the last applied manifest in an annotation. When kubectl or `orchestra apply` later
applies the object on the server's side, that manifest is used to hand the fields over to the new field
manager.

`live` is the JSON of the stored object in the request's API version.
"""

from typing import Any, Final

from orchestra.base import large_json
from orchestra.objects.kinds import ApiObject
from orchestra.objects.ownership import field_sets
from orchestra.objects.ownership.entries import UPDATE, Entries, ManagedEntry, Owner
from orchestra.objects.ownership.field_sets import FieldSet
from orchestra.objects.ownership.scopes import ServedVersion, layout_in, ownable
from orchestra.objects.ownership.values import changes, fields_of, schema_errors

LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
# The default field manager names of `kubectl apply --server-side` and `orchestra apply --server-side`.
KUBECTL = "kubectl"
ORCHESTRA = "orchestra"

# Kubernetes' limit for the total size of an object's annotations.
_ANNOTATIONS_BYTES_MAX: Final = 256 << 10
_ANNOTATION: Final[FieldSet] = {"f:metadata": {"f:annotations": {f"f:{LAST_APPLIED}": {}}}}


def _annotations(value: Any) -> dict[str, Any]:
    return (value.get("metadata") or {}).get("annotations") or {}


def _without_annotation(value: dict[str, Any]) -> dict[str, Any]:
    annotations = {name: text for name, text in _annotations(value).items() if name != LAST_APPLIED}
    metadata = {
        name: member for name, member in (value.get("metadata") or {}).items() if name != "annotations"
    }
    return {**value, "metadata": {**metadata, "annotations": annotations} if annotations else metadata}


def _last_applied_manifest(version: ServedVersion, live: dict[str, Any]) -> dict[str, Any] | None:
    """Returns the manifest in the annotation, or None if it is missing, invalid or of another API version."""
    try:
        last = large_json.loads(_annotations(live).get(LAST_APPLIED, ""))
    except (ValueError, RecursionError):
        return None
    if not isinstance(last, dict) or last.pop("apiVersion", None) != version.api_version:
        return None
    last.pop("kind", None)
    return None if any(schema_errors(layout_in(version), last)) else last


def unchanged_fields(version: ServedVersion, live: dict[str, Any]) -> FieldSet:
    """Returns the fields that still have their last applied value.

    Client-side apply has set these fields, under another manager name. The caller ignores conflicts on them
    when the manager KUBECTL applies, so that switching to --server-side needs no --force-conflicts.
    """
    last = _last_applied_manifest(version, live)
    layout = layout_in(version)
    if last is None:
        return {}
    return field_sets.difference(fields_of(layout, last), field_sets.union(*changes(layout, last, live)))


def update_annotation(version: ServedVersion, obj: ApiObject, config: dict[str, Any]) -> None:
    """Updates the annotation if `obj` has it, so that kubectl can return to client-side apply.

    `config` is the manifest that is being applied on the server's side.
    """
    annotations = obj.metadata.annotations
    if not annotations.get(LAST_APPLIED):
        return
    manifest = {**_without_annotation(config), "apiVersion": version.api_version, "kind": version.kind}
    annotations[LAST_APPLIED] = field_sets.canonical_json(manifest) + "\n"
    if sum(len(name) + len(text.encode()) for name, text in annotations.items()) > _ANNOTATIONS_BYTES_MAX:
        del annotations[LAST_APPLIED]


def take_over_client_side_fields(
    version: ServedVersion, owner: Owner, live: dict[str, Any], value: dict[str, Any], entries: Entries
) -> tuple[dict[str, Any], Entries]:
    """Transfers the fields of a client-side apply to `owner`, and removes the annotation from `value`.

    The caller does this only if the field manager is "orchestra". `value` is the JSON of the object after
    the server-side apply. Returns it and the new managed fields.

    Client-side apply has left an entry with the operation Update, which owns the annotation. That entry is
    deleted, and `owner` gets those of its fields that are in the last applied manifest. Its other fields are
    mostly defaults. If `owner` got those too, its next apply would remove them, since the manifest lacks
    them.
    """
    last = _last_applied_manifest(version, live)
    if last is None:
        return value, entries
    applied_fields = ownable(fields_of(layout_in(version), _without_annotation(last)))
    new_entries = dict(entries)
    for other, entry in entries.items():
        is_update = (other.operation, other.api_version, other.subresource) == (
            UPDATE,
            version.api_version,
            "",
        )
        if is_update and field_sets.intersection(_ANNOTATION, entry.fields):
            del new_entries[other]
            own_entry = new_entries.get(owner, ManagedEntry(version.api_version, {}))
            new_entries[owner] = own_entry.with_fields(
                field_sets.union(own_entry.fields, field_sets.intersection(applied_fields, entry.fields))
            )
    return _without_annotation(value), new_entries
