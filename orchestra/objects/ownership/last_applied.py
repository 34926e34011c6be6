"""Lets an object go from client-side apply to server-side apply without conflicts with its own past."""

from typing import Any, Final

from orchestra.base import large_json
from orchestra.objects.ownership import field_sets
from orchestra.objects.ownership.entries import UPDATE, Entries, Entry, Owner
from orchestra.objects.ownership.field_sets import FieldSet
from orchestra.objects.ownership.scopes import Form, layout_in, ownable
from orchestra.objects.ownership.values import changes, fields_of, mistakes

LAST_APPLIED: Final = "kubectl.kubernetes.io/last-applied-configuration"
# The default managers of `kubectl apply --server-side` and `orchestra apply --server-side`.
KUBECTL = "kubectl"
ORCHESTRA = "orchestra"

_ANNOTATIONS_BYTES_MAX: Final = 256 << 10
_ANNOTATION: Final[FieldSet] = {"f:metadata": {"f:annotations": {f"f:{LAST_APPLIED}": {}}}}


def _annotations(value: Any) -> dict[str, Any]:
    return (value.get("metadata") or {}).get("annotations") or {}


def _without_annotation(value: dict[str, Any]) -> dict[str, Any]:
    annotations = {name: text for name, text in _annotations(value).items() if name != LAST_APPLIED}
    metadata = {name: one for name, one in (value.get("metadata") or {}).items() if name != "annotations"}
    return {**value, "metadata": {**metadata, "annotations": annotations} if annotations else metadata}


def _last(form: Form, live: dict[str, Any]) -> dict[str, Any] | None:
    """What a client applied last; None if the annotation is missing or does not describe this form."""
    try:
        last = large_json.loads(_annotations(live).get(LAST_APPLIED, ""))
    except (ValueError, RecursionError):
        return None
    if not isinstance(last, dict) or last.pop("apiVersion", None) != form.api_version:
        return None
    last.pop("kind", None)
    return None if any(mistakes(layout_in(form), last)) else last


def unchanged_fields(form: Form, live: dict[str, Any]) -> FieldSet:
    """The fields that still are as a client applied them. kubectl may take these without force."""
    last = _last(form, live)
    layout = layout_in(form)
    if last is None:
        return {}
    return field_sets.difference(fields_of(layout, last), field_sets.union(*changes(layout, last, live)))


def renew(form: Form, obj: Any, config: dict[str, Any]) -> None:
    """Writes the configuration into the annotation of `obj`, if it has one, for kubectl's way back."""
    annotations = obj.metadata.annotations
    if not annotations.get(LAST_APPLIED):
        return
    manifest = {**_without_annotation(config), "apiVersion": form.api_version, "kind": form.kind}
    annotations[LAST_APPLIED] = field_sets.compact(manifest) + "\n"
    if sum(len(name) + len(text.encode()) for name, text in annotations.items()) > _ANNOTATIONS_BYTES_MAX:
        del annotations[LAST_APPLIED]


def taken_over(
    form: Form, owner: Owner, live: dict[str, Any], value: dict[str, Any], entries: Entries
) -> tuple[dict[str, Any], Entries]:
    """Makes what was applied on the client's side the owner's, and drops the annotation from `value`.

    The entry that has the annotation ends. Its other fields are mostly defaults, which no applier owns.
    kubectl does the like with further requests.
    """
    last = _last(form, live)
    if last is None:
        return value, entries
    stated = ownable(fields_of(layout_in(form), _without_annotation(last)))
    found = dict(entries)
    for other, entry in entries.items():
        if other[1:] == (UPDATE, form.api_version, "") and field_sets.intersection(_ANNOTATION, entry.fields):
            del found[other]
            ours = found.get(owner, Entry(form.api_version, {}))
            found[owner] = ours.owning(
                field_sets.union(ours.fields, field_sets.intersection(stated, entry.fields))
            )
    return _without_annotation(value), found
