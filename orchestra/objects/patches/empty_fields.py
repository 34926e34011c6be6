"""Carries a manifest's nulls, empty lists and empty maps beside its protobuf message, which cannot hold them.

They matter to an apply: `ingress: []` clears a NetworkPolicy's rules, whereas a missing `ingress` keeps those
that no apply has set.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from orchestra.objects.codec.schema import Schema

_EMPTY: tuple[Any, ...] = (None, [], {})


def empty_fields(value: Any) -> dict[str, Any]:
    """Returns an object with only its empty fields, and the objects and lists that lead to them."""
    if not isinstance(value, Mapping):
        return {}
    found: dict[str, Any] = {}
    for key, inner in value.items():
        if inner in _EMPTY:
            found[key] = inner
        elif isinstance(inner, list):
            # An item without empty fields stays as {}, so that the others keep their positions.
            items = [empty_fields(item) for item in inner]
            if any(items):
                found[key] = items
        elif nested := empty_fields(inner):
            found[key] = nested
    return found


def restore_empty_fields(schema: "Schema | None", manifest: Any, empty: Any) -> None:
    """Adds a result of `empty_fields` to the JSON of a message."""
    if schema is None or not isinstance(manifest, dict) or not isinstance(empty, dict):
        return
    for key, inner in empty.items():
        if (field := schema.by_name.get(key)) is None:
            continue
        if field.is_map and isinstance(inner, dict):
            nulls = {name: None for name, entry in inner.items() if entry is None}
            # The message has a zero value in the place of each null.
            manifest[key] = manifest.get(key, {}) | nulls
        elif key not in manifest:
            if inner is None or (field.is_list and inner == []):
                manifest[key] = inner
        elif not field.is_list:
            restore_empty_fields(field.schema, manifest[key], inner)
        # An apply replaces a list without a merge key as a whole.
        elif field.merge_key and isinstance(inner, list):
            for item, empty_in_item in zip(manifest[key], inner, strict=False):
                restore_empty_fields(field.schema, item, empty_in_item)
