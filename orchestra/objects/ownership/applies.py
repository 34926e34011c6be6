"""Server-side apply: merges a manager's configuration into an object, and says who owns what afterwards."""

from itertools import islice
from typing import Any, Final

from orchestra.base.errors import BadRequest, Conflict, Violation
from orchestra.objects.codec import from_json
from orchestra.objects.codec.encode import served_json
from orchestra.objects.codec.zero_values import clear_zeros
from orchestra.objects.copying import copy_of
from orchestra.objects.ownership import field_sets, last_applied
from orchestra.objects.ownership.entries import APPLY, Entries, Entry, Owner, released
from orchestra.objects.ownership.field_sets import FieldSet
from orchestra.objects.ownership.layouts import Layout
from orchestra.objects.ownership.scopes import CustomForm, Form, Scope, layout_in, ownable
from orchestra.objects.ownership.updates import updated
from orchestra.objects.ownership.values import (
    Changes,
    changes,
    fields_of,
    merged,
    mistakes,
    with_parents,
    without,
)

# Owns what an object has when it is applied to without having had managed fields.
BEFORE_FIRST_APPLY: Final = "before-first-apply"
# An error names no more mistakes, or fields in conflict, than this.
_NAMED_MAX: Final = 1000


def configuration(form: Form, body: Any) -> dict[str, Any]:
    """The body of an apply without its apiVersion and kind. Raises: BadRequest if it is not of this form."""
    if not isinstance(body, dict):
        raise BadRequest("error decoding YAML: the configuration to apply is not an object")
    stated = str(body.get("apiVersion") or ""), str(body.get("kind") or "")
    if stated != (form.api_version, form.kind):
        raise BadRequest(_printable(f"invalid object type: {_type(*stated)}"))
    metadata = body.get("metadata")
    if not isinstance(metadata, dict):
        metadata = {}
    if metadata.get("managedFields") is not None:
        raise BadRequest("metadata.managedFields must be nil")
    config = {name: value for name, value in body.items() if name not in ("apiVersion", "kind")}
    wrong = list(islice(mistakes(layout_in(form), config), _NAMED_MAX))
    if wrong:
        which = f"{metadata.get('namespace') or ''}/{metadata.get('name') or ''}; {_type(*stated)}"
        why = wrong[0] if len(wrong) == 1 else "\n  ".join(["errors:", *wrong])
        raise BadRequest(_printable(f"failed to create typed patch object ({which}): {why}"))
    return config


def _printable(text: str) -> str:
    """A message without halves of surrogate pairs, which JSON can have and UTF-8 cannot."""
    return text.encode(errors="backslashreplace").decode()


def _type(api_version: str, kind: str) -> str:
    return f"{'/' * ('/' not in api_version)}{api_version}, Kind={kind}"


def applied(
    scope: Scope, entries: Entries, live: Any | None, config: dict[str, Any], *, force: bool
) -> tuple[Any, Entries]:
    """The object and its entries after an apply. Both objects have the stored form; `live` may not exist.

    force: takes fields from their owners. Raises: Conflict, BadRequest for a value that does not decode.
    """
    form = scope.form
    layout = layout_in(scope.form)
    if live is not None and not entries:
        entries = updated(scope._replace(manager=BEFORE_FIRST_APPLY), {}, None, live)
    before = _json(form, live)
    owner = Owner(scope.manager, APPLY, "", scope.subresource)
    stated = scope.kept(fields_of(layout, config))
    value = merged(layout, before, config)
    if scope.manager == last_applied.ORCHESTRA and not scope.subresource:
        value, entries = last_applied.taken_over(form, owner, before, value, entries)
    last = entries.get(owner)
    others = {other: entry for other, entry in entries.items() if other != owner}
    if last is not None:
        value = _pruned(scope, value, last, [Entry(form.api_version, stated), *others.values()])
    new = _object(form, value)

    def compare(other: Form) -> Changes:
        if other is form:
            return changes(layout, before, value)
        return changes(layout_in(other), _json(other, live), _json(other, new))

    found, conflicts = released(others, scope.in_each_version(compare))
    if scope.manager == last_applied.KUBECTL and conflicts:
        allowed = last_applied.unchanged_fields(form, before)
        conflicts = {
            other: rest for other in conflicts if (rest := field_sets.difference(conflicts[other], allowed))
        }
    if conflicts and not force:
        raise _conflict(conflicts)
    if scope.manager == last_applied.KUBECTL:
        last_applied.renew(form, new, config)
    if fields := ownable(stated):
        seconds = scope.seconds if value != before else last.seconds if last else 0
        found[owner] = Entry(form.api_version, fields, seconds)
    return new, found


def _json(form: Form, obj: Any | None) -> dict[str, Any]:
    """A stored object as the JSON of a form, without its managed fields."""
    shown = form.message() if obj is None else copy_of(form.from_stored(obj))
    shown.metadata.ClearField("managedFields")
    return served_json(shown)


def _object(form: Form, value: Any) -> Any:
    obj, violations = from_json(form.message, value or {}, null_items=True)
    if violations:
        why = "; ".join(map(str, violations))
        raise BadRequest(_printable(f"the applied configuration is no valid {form.kind}: {why}"))
    clear_zeros(obj)
    return form.to_stored(obj)


def _pruned(scope: Scope, value: Any, last: Entry, owners: list[Entry]) -> Any:
    """The merged value without the fields that the manager applied last time, and that nobody owns now."""
    if last.api_version == owners[0].api_version and not field_sets.difference(last.fields, owners[0].fields):
        return value
    form = scope.form if last.api_version == scope.form.api_version else scope.form_of(last.api_version)
    if form is None:
        return value
    layout = layout_in(form)
    whole = _converted(value, scope.form, form)
    # With its last field goes a whole object, defaults included. Not so in a status, which has fields of
    # Orchestra's own writers that no entry names.
    is_built_in_status = scope.subresource == "status" and not isinstance(form, CustomForm)
    given_up = last.fields if is_built_in_status else with_parents(layout, last.fields)
    rest = without(layout, whole, given_up)
    for version in sorted({entry.api_version for entry in owners}, key=lambda one: one != form.api_version):
        other = form if version == form.api_version else scope.form_of(version)
        if other is not None:
            owned: FieldSet = {}
            for entry in owners:
                owned = field_sets.union(owned, entry.fields) if entry.api_version == version else owned
            theirs = layout_in(other)
            all_there = _converted(whole, form, other)
            gone = _missing(theirs, all_there, _converted(rest, form, other))
            rest = without(theirs, all_there, field_sets.difference(gone, with_parents(theirs, owned)))
            rest = _converted(rest, other, form)
    result = without(layout, whole, field_sets.intersection(_missing(layout, whole, rest), given_up))
    return _converted(result, form, scope.form)


def _missing(layout: Layout, whole: Any, rest: Any) -> FieldSet:
    return field_sets.difference(*(with_parents(layout, fields_of(layout, value)) for value in (whole, rest)))


def _converted(value: Any, source: Form, target: Form) -> Any:
    return value if source.api_version == target.api_version else _json(target, _object(source, value))


def _conflict(conflicts: dict[Owner, FieldSet]) -> Conflict:
    paths = {owner: list(field_sets.paths(conflicts[owner])) for owner in sorted(conflicts)}
    count = sum(map(len, paths.values()))
    causes: list[Violation] = []
    lines: list[str] = []
    for owner, every in paths.items():
        named = every[: _NAMED_MAX - len(causes)]
        causes += [Violation(path, f"conflict with {owner}", "FieldManagerConflict") for path in named]
        lines += [f"conflicts with {owner}:", *(f"- {path}" for path in named)] if named else []
    if count == 1:
        message = f"Apply failed with 1 conflict: {causes[0].message}: {causes[0].path}"
    else:
        message = f"Apply failed with {count} conflicts: " + "\n".join(lines)
    return Conflict(message, violations=causes)
