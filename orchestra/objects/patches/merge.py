"""JSON merge patch. Source: RFC 7386."""

from typing import Any

from orchestra.objects.patches.values import check_size, clone, same


def merge_patch(target: Any, patch: Any) -> Any:
    """The target with the patch's fields set, and without those that are null in the patch.

    Raises: BadRequest for a patch beyond the bounds.
    """
    check_size(patch)
    return _merged(target, patch)


def _merged(target: Any, patch: Any) -> Any:
    if not isinstance(patch, dict):
        return clone(patch)
    merged = dict(target) if isinstance(target, dict) else {}
    for key, value in patch.items():
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = _merged(merged.get(key), value)
    return {key: value if key in patch else clone(value) for key, value in merged.items()}


def three_way_merge(original: Any, modified: Any, current: Any) -> dict[str, Any]:
    """`three_way` for custom objects: a merge patch, in which no key is a directive and no list is merged.

    Raises: BadRequest for values beyond the bounds.
    """
    for value in (original, modified, current):
        check_size(value)
    return _difference(original, modified, current)


def _difference(original: Any, modified: dict[str, Any], current: dict[str, Any]) -> dict[str, Any]:
    before = original if isinstance(original, dict) else {}
    patch: dict[str, Any] = {key: None for key in before if key in current and key not in modified}
    for key, wanted in modified.items():
        if isinstance(wanted, dict) and isinstance(current.get(key), dict):
            if inner := _difference(before.get(key), wanted, current[key]):
                patch[key] = inner
        elif not same(wanted, current.get(key)):
            patch[key] = clone(wanted)
    return patch
