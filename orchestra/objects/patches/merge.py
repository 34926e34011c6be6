"""JSON merge patch.

Source: RFC 7386.
"""

from typing import Any

from orchestra.objects.patches.values import check_size, clone, json_equal


def merge_patch(target: Any, patch: Any, *, prunes_lists: bool = False) -> Any:
    """Returns the target with the patch's fields set, and without the fields that are null in the patch.

    With `prunes_lists`, it also drops the null fields of objects inside the patch's lists, as kube-apiserver
    does. The patch `{"a": [{"b": null}]}` then sets `a` to `[{}]`. But if the target's `a` is an object, the
    patch's list is copied unchanged.
    Raises: BadRequest for a patch that is too large or nested too deeply.
    """
    check_size(patch)
    return _merged(target, patch, prunes_lists)


def _merged(target: Any, patch: Any, prunes_lists: bool) -> Any:
    if not isinstance(patch, dict):
        return _without_null_fields(patch) if prunes_lists and not isinstance(target, dict) else clone(patch)
    merged = dict(target) if isinstance(target, dict) else {}
    for key, value in patch.items():
        if value is None:
            merged.pop(key, None)
        else:
            merged[key] = _merged(merged.get(key), value, prunes_lists)
    # Copy the values that the patch has not touched, so that the result shares nothing with the target.
    return {key: value if key in patch else clone(value) for key, value in merged.items()}


def _without_null_fields(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _without_null_fields(item) for key, item in value.items() if item is not None}
    if isinstance(value, list):
        return [_without_null_fields(item) for item in value]
    return value


def three_way_merge(original: Any, modified: Any, current: Any) -> dict[str, Any]:
    """Returns the merge patch that applies the configuration `modified` to the live object `current`.

    It deletes the fields that the last applied configuration, `original`, has and `modified` lacks. Custom
    objects do not support strategic merge patches, so they need this plain one, which has no `$` directives
    and replaces lists as a whole.

    Raises: BadRequest for a value that is too large or nested too deeply.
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
        # `json_equal` compares as JSON does: unlike with `==`, true is not equal to 1.
        elif not json_equal(wanted, current.get(key)):
            patch[key] = clone(wanted)
    return patch
