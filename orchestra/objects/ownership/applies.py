"""Server-side apply: merges a manager's configuration into an object, and computes the new managed fields."""

from functools import reduce
from itertools import islice
from typing import Any, Final

from orchestra.base.errors import BadRequest, Conflict, Violation
from orchestra.objects.codec import from_json
from orchestra.objects.codec.encode import served_json
from orchestra.objects.codec.zero_values import clear_zeros
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import ApiObject
from orchestra.objects.ownership import field_sets, last_applied
from orchestra.objects.ownership.entries import APPLY, Entries, ManagedEntry, Owner, release_changed_fields
from orchestra.objects.ownership.field_sets import FieldSet
from orchestra.objects.ownership.scopes import (
    CustomServedVersion,
    ServedVersion,
    WriteScope,
    layout_in,
    ownable,
)
from orchestra.objects.ownership.updates import entries_after_update
from orchestra.objects.ownership.values import (
    FieldChanges,
    changes,
    fields_of,
    merged,
    schema_errors,
    trimmed,
    with_parents,
    without,
)

# If an object has no managed fields at its first apply, this manager becomes the owner of its existing
# fields.
BEFORE_FIRST_APPLY: Final = "before-first-apply"
# The maximum number of schema violations or conflicting fields that one error lists.
_LISTED_MAX: Final = 1000


def validate_configuration(version: ServedVersion, body: Any) -> dict[str, Any]:
    """Validates the body of an apply request, and returns it without its apiVersion and kind.

    Raises: BadRequest if the body is not of this API version and kind, or does not fit the schema.
    """
    if not isinstance(body, dict):
        raise BadRequest("error decoding YAML: the configuration to apply is not an object")
    body_type = str(body.get("apiVersion") or ""), str(body.get("kind") or "")
    if body_type != (version.api_version, version.kind):
        raise BadRequest(_escape_surrogates(f"invalid object type: {_format_type(*body_type)}"))
    metadata = body.get("metadata")
    if not isinstance(metadata, dict):
        metadata = {}
    if metadata.get("managedFields") is not None:
        raise BadRequest("metadata.managedFields must be nil")
    config = {name: value for name, value in body.items() if name not in ("apiVersion", "kind")}
    errors = list(islice(schema_errors(layout_in(version), config), _LISTED_MAX))
    if errors:
        subject = (
            f"{metadata.get('namespace') or ''}/{metadata.get('name') or ''}; {_format_type(*body_type)}"
        )
        why = errors[0] if len(errors) == 1 else "\n  ".join(["errors:", *errors])
        raise BadRequest(_escape_surrogates(f"failed to create typed patch object ({subject}): {why}"))
    return config


def _escape_surrogates(text: str) -> str:
    """Escapes lone surrogates in a message. JSON can contain them, but UTF-8 cannot."""
    return text.encode(errors="backslashreplace").decode()


def _format_type(api_version: str, kind: str) -> str:
    """Formats a type as Go prints a GroupVersionKind: `apps/v1, Kind=Deployment` or `/v1, Kind=Pod`."""
    group_version = api_version if "/" in api_version else f"/{api_version}"
    return f"{group_version}, Kind={kind}"


def apply_configuration(
    scope: WriteScope, entries: Entries, live: ApiObject | None, config: dict[str, Any], *, force: bool
) -> tuple[Any, Entries]:
    """Applies `config` to the object `live`, and returns the new object and its entries.

    Both objects are in the stored version. `live` is None if the apply creates the object. With `force`,
    conflicting fields are taken from their owners.

    Raises: Conflict, and BadRequest for a value that cannot be decoded.
    """
    version = scope.version
    layout = layout_in(scope.version)
    if live is not None and not entries:
        first_scope = scope._replace(manager=BEFORE_FIRST_APPLY)
        entries = entries_after_update(first_scope, entries={}, old=None, new=live)
    before = _to_json(version, live)
    # The owner's API version is "", because a manager has a single Apply entry across all versions.
    owner = Owner(scope.manager, APPLY, "", scope.subresource)
    applied = scope.without_ignored(fields_of(layout, config))
    value = merged(layout, before, config)
    # `orchestra apply --server-side` takes over the fields of an earlier client-side apply, and removes the
    # last-applied-configuration annotation.
    if scope.manager == last_applied.ORCHESTRA and not scope.subresource:
        value, entries = last_applied.take_over_client_side_fields(version, owner, before, value, entries)
    last = entries.get(owner)
    others = {other: entry for other, entry in entries.items() if other != owner}
    if last is not None:
        value = _prune(scope, value, last, [ManagedEntry(version.api_version, applied), *others.values()])
    new = _to_stored_object(version, value)

    def compare(other: ServedVersion) -> FieldChanges:
        if other is version:
            return changes(layout, before, value)
        return changes(layout_in(other), _to_json(other, live), _to_json(other, new))

    # The other owners lose the fields that this write changes or removes. Changing another owner's field is
    # also a conflict, but removing it is not. An entry's paths are valid only in its own API version, so
    # `in_each_version` runs `compare` once for each version that the entries use.
    new_entries, conflicts = release_changed_fields(others, scope.in_each_version(compare))
    # Without force, kubectl may take over the fields that still have the value from its client-side apply.
    if scope.manager == last_applied.KUBECTL and conflicts:
        client_side_fields = last_applied.unchanged_fields(version, before)
        conflicts = {
            other: rest
            for other in conflicts
            if (rest := field_sets.difference(conflicts[other], client_side_fields))
        }
    if conflicts and not force:
        raise _conflict_error(conflicts)
    if scope.manager == last_applied.KUBECTL:
        # Keeps an existing last-applied annotation current, so that kubectl can return to client-side apply.
        last_applied.update_annotation(version, new, config)
    if fields := ownable(applied):
        # An apply that changes nothing keeps the entry's previous time, which is in seconds since the epoch.
        if value != before:
            seconds = scope.seconds
        else:
            seconds = last.seconds if last else 0
        new_entries[owner] = ManagedEntry(version.api_version, fields, seconds)
    return new, new_entries


def _to_json(version: ServedVersion, obj: ApiObject | None) -> dict[str, Any]:
    """Converts a stored object to the JSON that the API serves for a version, without its managed fields."""
    shown = version.message() if obj is None else copy_of(version.from_stored(obj))
    shown.metadata.ClearField("managedFields")
    return served_json(shown)


def _to_stored_object(version: ServedVersion, value: Any) -> Any:
    """Decodes the JSON of a version, and converts it to a stored object. Raises: BadRequest."""
    obj, violations = from_json(version.message, value or {}, null_items=True)
    if violations:
        why = "; ".join(map(str, violations))
        raise BadRequest(_escape_surrogates(f"the applied configuration is no valid {version.kind}: {why}"))
    # Kubernetes does not distinguish the zero value from an unset field, unless the field is a pointer in Go.
    clear_zeros(obj)
    return version.to_stored(obj)


def _prune(scope: WriteScope, value: Any, last: ManagedEntry, owners: list[ManagedEntry]) -> Any:
    """Removes from the merged `value` the fields that the manager applied last time, and nobody owns now.

    `last` is the manager's previous entry. `owners` has the entries whose fields must stay: first the
    manager's new one, and then those of all other owners.
    """
    if last.api_version == owners[0].api_version and not field_sets.difference(last.fields, owners[0].fields):
        return value
    version = (
        scope.version if last.api_version == scope.version.api_version else scope.version_of(last.api_version)
    )
    if version is None:
        # The API version of the previous apply is no longer served.
        return value
    layout = layout_in(version)
    whole = _convert_json(value, scope.version, version)
    # When a manager gives up the last field of a nested object, remove the whole object, including its
    # defaulted fields. The exception is the status of a built-in kind. Orchestra's controllers write to it
    # without being recorded in managedFields, so a field there that has no owner may be theirs, and stays.
    is_built_in_status = scope.subresource == "status" and not isinstance(version, CustomServedVersion)
    given_up = last.fields if is_built_in_status else with_parents(layout, last.fields)
    # `model` only tells which fields remain. The values come from `whole`, because conversions lose some.
    model = without(layout, whole, given_up)
    # An entry's paths are valid only in its own API version.
    for api_version in sorted(
        {entry.api_version for entry in owners}, key=lambda one: one != version.api_version
    ):
        other = version if api_version == version.api_version else scope.version_of(api_version)
        if other is not None:
            owned = reduce(
                field_sets.union, (each.fields for each in owners if each.api_version == api_version)
            )
            spared = with_parents(layout_in(other), owned)
            pair = _convert_json(whole, version, other), _convert_json(model, version, other)
            model = _convert_json(trimmed(layout_in(other), *pair, spared, are_spared=True), other, version)
    return _convert_json(trimmed(layout, whole, model, given_up, are_spared=False), version, scope.version)


def _convert_json(value: Any, source: ServedVersion, target: ServedVersion) -> Any:
    return (
        value
        if source.api_version == target.api_version
        else _to_json(target, _to_stored_object(source, value))
    )


def _conflict_error(conflicts: dict[Owner, FieldSet]) -> Conflict:
    """Builds the error for an apply that changes other managers' fields, in Kubernetes' wording."""
    paths = {owner: list(field_sets.paths(conflicts[owner])) for owner in sorted(conflicts)}
    count = sum(map(len, paths.values()))
    causes: list[Violation] = []
    lines: list[str] = []
    for owner, all_paths in paths.items():
        listed = all_paths[: _LISTED_MAX - len(causes)]
        causes += [Violation(path, f"conflict with {owner}", "FieldManagerConflict") for path in listed]
        if listed:
            lines += [f"conflicts with {owner}:", *(f"- {path}" for path in listed)]
    if count == 1:
        message = f"Apply failed with 1 conflict: {causes[0].message}: {causes[0].path}"
    else:
        message = f"Apply failed with {count} conflicts: " + "\n".join(lines)
    return Conflict(message, violations=causes)
