"""Strategic merge patch, which merges lists item by item where a field has a merge key.

The results are the same as kube-apiserver's, including the order of list items. As there, if the patch sets a
field that the target lacks, the directives in the field's value are not executed. Any object in that value
that has the key `$patch` is dropped, and other directives, such as `$retainKeys`, stay in the result as if
they were fields.

In the helpers, `path` is the location in the object, for error messages. A `schema` or `field` of None means
that the value has no known type, and so no merge rules.

Source: Kubernetes, apimachinery/pkg/util/strategicpatch/patch.go.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from typing import Any, Final

from google.protobuf.message import Message

from orchestra.base.errors import BadRequest
from orchestra.objects.codec.schema import Field, Schema, schema_of
from orchestra.objects.patches.values import check_size, clone, identity

PATCH: Final = "$patch"
RETAIN_KEYS: Final = "$retainKeys"
SET_ORDER: Final = "$setElementOrder/"
DELETE_FROM: Final = "$deleteFromPrimitiveList/"
# The most items with the same value of the merge key that one list in a patch may have. Items that contain
# only scalars are not counted, because they are cheap to merge.
REPEATS_MAX: Final = 10

# Returns what identifies an item of a list.
_Identify = Callable[[Any], Hashable]


def strategic_merge(message_type: type[Message], target: Any, patch: Any) -> dict[str, Any]:
    """Merges a patch into an object's JSON. The patch `null` changes nothing.

    Raises: BadRequest for a patch that is malformed, too large or nested too deeply, or beyond REPEATS_MAX.
    """
    if not isinstance(patch, dict | None):
        raise BadRequest("a strategic merge patch is an object")
    check_size(patch)
    merged = clone(target) if isinstance(target, dict) else {}
    return _merge_object(schema_of(message_type), merged, clone(patch or {}), "")


def _merge_object(
    schema: Schema | None, target: dict[str, Any], patch: dict[str, Any], path: str
) -> dict[str, Any]:
    """Returns the merged object. Like the functions below, it changes and reuses both of its inputs."""
    if PATCH in patch:
        directive = patch.pop(PATCH)
        if directive not in ("replace", "delete"):
            raise BadRequest(f'{_join_path(path, PATCH)}: expected "replace" or "delete"')
        return patch if directive == "replace" else {}
    if RETAIN_KEYS in patch:
        _retain_keys(target, patch, path)
    fields = schema.by_name if schema is not None else {}
    for key in [key for key in patch if key.startswith(SET_ORDER)]:
        name = key.removeprefix(SET_ORDER)
        _merge_ordered(fields.get(name), target, patch, name, path)
    for key, value in patch.items():
        if not key.startswith(DELETE_FROM):
            _merge_field(fields.get(key), target, key, value, _join_path(path, key))
    for key, value in patch.items():
        if key.startswith(DELETE_FROM):
            _delete_from(target, key.removeprefix(DELETE_FROM), value, _join_path(path, key))
    return target


def _retain_keys(target: dict[str, Any], patch: dict[str, Any], path: str) -> None:
    keys = patch.pop(RETAIN_KEYS)
    if not isinstance(keys, list):
        raise BadRequest(f"{_join_path(path, RETAIN_KEYS)}: expected a list of keys")
    retained = {key for key in keys if isinstance(key, str)}
    for key, value in patch.items():
        if value is not None and not is_directive(key) and key not in retained:
            raise BadRequest(
                f'{_join_path(path, RETAIN_KEYS)}: it must name "{key[:64]}", which the patch sets'
            )
    for key in [key for key in target if key not in retained]:
        del target[key]


def _merge_field(field: Field | None, target: dict[str, Any], key: str, value: Any, path: str) -> None:
    current = target.get(key)
    if current is None and field is not None and field.schema and field.plain and field.always_written:
        # In Kubernetes' Go types, this field is a struct and not a pointer (`plain`), and is serialized as {}
        # when it is unset (`always_written`). So kube-apiserver would merge into an empty object here.
        current = {}
    if isinstance(value, dict) and isinstance(current, dict):
        if field is not None and field.replace:
            target[key] = value
        else:
            schema = field.schema if field is not None and not (field.is_list or field.is_map) else None
            target[key] = _merge_object(schema, current, value, path)
    elif isinstance(value, list) and isinstance(current, list):
        target[key] = _merge_list(field, current, value, path)[0]
    elif value is None or _has_patch_directive(value):
        target.pop(key, None)
    else:
        target[key] = _as_new_value(value)


def _merge_list(
    field: Field | None, current: list[Any], patch: list[Any], path: str
) -> tuple[list[Any], list[Any]]:
    """Returns the merged list, and the list to pass to `_in_order` as `original` for a `$setElementOrder`.

    The second result decides the positions of the items that the directive does not name. It can differ from
    `current`, because Kubernetes' Go code overwrites that list while it merges; see `_merge_items`.
    """
    if field is None or not (field.merge_key or field.merge_set):
        return patch, current
    if field.merge_key:
        return _merge_items(field, current, patch, path)
    _check_scalars(current, patch, path)
    unique = list({identity(value): value for value in (*current, *patch)}.values())
    return _in_order(unique, patch, current, identity), current


def _merge_items(
    field: Field, current: list[Any], patch: list[Any], path: str
) -> tuple[list[Any], list[Any]]:
    """`_merge_list` for a list of objects with a merge key."""
    is_replaced, deleted, changes = _split_items(field.merge_key, patch, path)
    identify = _identity_by(field.merge_key)
    kept = [item for item in current if identify(item) not in deleted]
    if is_replaced:
        return _in_order(changes, [], changes, identify), kept
    _check_repeats(changes, identify, path)
    merged = list(kept)
    index = _positions(map(identify, merged))
    for item in changes:
        at = index.setdefault(identify(item), len(merged))
        if at == len(merged):
            merged.append(item)
        else:
            base = merged[at] if isinstance(merged[at], dict) else {}
            merged[at] = _merge_object(field.schema, base, item, f"{path}[{at}]")
    # Kubernetes deletes and appends items in place, and so overwrites the target's list. If a patch deletes B
    # from [A, B] and adds C, that list becomes [A, C]. The second result reproduces this.
    return _in_order(merged, changes, kept, identify), merged[: len(current)]


def _check_repeats(changes: list[dict[str, Any]], identify: _Identify, path: str) -> None:
    """Limits the work: each repetition of an item merges and sorts the lists inside that item again."""
    nested = (item for item in changes if any(isinstance(value, dict | list) for value in item.values()))
    if max(Counter(map(identify, nested)).values(), default=0) > REPEATS_MAX:
        raise BadRequest(f"{path}: the patch has the same item more than {REPEATS_MAX} times: join them")


def _split_items(key: str, patch: list[Any], path: str) -> tuple[bool, set[Hashable], list[dict[str, Any]]]:
    """Returns whether the list is replaced, the identities of deleted items, and the items to merge."""
    is_replaced = False
    deleted: set[Hashable] = set()
    changes: list[dict[str, Any]] = []
    for index, item in enumerate(patch):
        item_path = f"{path}[{index}]"
        if not isinstance(item, dict):
            raise BadRequest(f"{item_path}: expected an object")
        directive = item.get(PATCH)
        if directive == "replace":
            # Such an item is only a marker, and is not itself added to the list.
            is_replaced = True
            continue
        if PATCH in item and directive != "delete":
            raise BadRequest(f'{item_path}.{PATCH}: expected "replace" or "delete"')
        if key not in item:
            raise BadRequest(f'{item_path}: "{key}" is missing: it identifies the item of the list')
        if directive == "delete":
            deleted.add(identity(item[key]))
        else:
            changes.append(item)
    return is_replaced, deleted, changes


def _merge_ordered(
    field: Field | None, target: dict[str, Any], patch: dict[str, Any], name: str, path: str
) -> None:
    """Merges the list `name`, and sorts it by its $setElementOrder. Removes both keys from the patch."""
    order_path = _join_path(path, SET_ORDER + name)
    order = patch.pop(SET_ORDER + name)
    if not isinstance(order, list):
        raise BadRequest(f"{order_path}: expected a list")
    if field is None or not field.is_list:
        raise BadRequest(f"{order_path}: the object has no such list")
    if name not in target and name not in patch:
        return
    key = field.merge_key
    if field.schema is not None and not key:
        raise BadRequest(f"{order_path}: the items of this field are not merged")
    if key and any(not isinstance(item, dict) or key not in item for item in order):
        raise BadRequest(f'{order_path}: expected objects with "{key}"')
    current = target.get(name, [])
    changes = patch.get(name, [])
    if not isinstance(current, list) or not isinstance(changes, list):
        raise BadRequest(f"{_join_path(path, name)}: expected a list")
    identify = _identity_by(key)
    _check_order(identify, changes, order, order_path)
    if name not in patch:
        items = original = current
    elif name not in target:
        items = _as_new_value(changes)
        original = []
    else:
        items, original = _merge_list(field, current, changes, _join_path(path, name))
    patch.pop(name, None)
    target[name] = _in_order(items, order, original, identify)


def _check_order(identify: _Identify, changes: list[Any], order: list[Any], order_path: str) -> None:
    """Refuses a list in a patch whose items do not all appear, in the same order, in its $setElementOrder."""
    if not order:
        return
    listed = [item for item in changes if not _has_patch_directive(item) or item[PATCH] != "delete"]
    # `in` consumes the iterator up to its match, so this tests for a subsequence.
    unmatched = map(identify, order)
    fits = all(identify(item) in unmatched for item in listed if not _has_patch_directive(item))
    # As in Kubernetes, a `$patch: replace` item is refused once all of `order` has been matched.
    if not fits or (listed and _has_patch_directive(listed[-1]) and not list(unmatched)):
        raise BadRequest(f"{order_path}: the list in the patch has other items or another order")


def _delete_from(target: dict[str, Any], name: str, values: Any, path: str) -> None:
    current = target.get(name)
    if values is None:
        target.pop(name, None)
    elif isinstance(current, list) and isinstance(values, list):
        _check_scalars(current, values, path)
        deleted = set(map(identity, values))
        target[name] = [value for value in current if identity(value) not in deleted]


def _check_scalars(current: list[Any], patch: list[Any], path: str) -> None:
    types = {type(value) for value in (*current, *patch)}
    if len(types) > 1 or types & {dict, list}:
        raise BadRequest(f"{path}: expected a list of strings or numbers, of the type that the field has")


def _in_order(items: list[Any], order: list[Any], original: list[Any], identify: _Identify) -> list[Any]:
    """Sorts the items that `order` names by their position there, and inserts the others among them.

    Each other item goes before the first remaining named item that came after it in `original`, or else at
    the end. For example, with the original [A, X, B] and the order [B, A], the result is [X, B, A].
    """
    wanted = _positions(map(identify, order))
    original_positions = _positions(map(identify, original))
    named = sorted(
        (item for item in items if identify(item) in wanted), key=lambda item: wanted[identify(item)]
    )
    others = [item for item in items if identify(item) not in wanted]
    others.sort(key=lambda item: original_positions.get(identify(item), len(original)))
    merged: list[Any] = []
    taken = 0
    for item in others:
        at = original_positions.get(identify(item), len(original))
        while taken < len(named) and at >= original_positions.get(identify(named[taken]), -1):
            merged.append(named[taken])
            taken += 1
        merged.append(item)
    return merged + named[taken:]


def _identity_by(key: str) -> _Identify:
    """Identifies items by their merge key, or without one by their whole value."""
    if not key:
        return identity
    return lambda item: identity(item.get(key)) if isinstance(item, dict) else identity(item)


def _positions(identities: Iterable[Hashable]) -> dict[Hashable, int]:
    """Returns the first position of each identity."""
    positions: dict[Hashable, int] = {}
    for at, item_id in enumerate(identities):
        positions.setdefault(item_id, at)
    return positions


def _as_new_value(value: Any) -> Any:
    """Returns the value for a field that the target lacks. Drops nulls, and objects that have a `$patch`."""
    if isinstance(value, dict):
        return {
            key: _as_new_value(item)
            for key, item in value.items()
            if item is not None and not _has_patch_directive(item)
        }
    if isinstance(value, list):
        return [_as_new_value(item) for item in value if not _has_patch_directive(item)]
    return value


def copy_for_patch(value: Any) -> Any:
    """Copies a value so that a patch can set it: leaves out null fields and patch directives.

    In a patch, they would act as instructions instead of as data.
    """
    if isinstance(value, dict):
        if value.get(PATCH) == "delete":
            return {}
        return {
            key: copy_for_patch(item)
            for key, item in value.items()
            if item is not None and not is_directive(key)
        }
    if isinstance(value, list):
        return [copy_for_patch(item) for item in value if not _has_patch_directive(item)]
    return value


def _has_patch_directive(value: Any) -> bool:
    return isinstance(value, dict) and PATCH in value


def is_directive(key: str) -> bool:
    """Whether a key of a patch is an instruction, and not the name of a field."""
    return key in (PATCH, RETAIN_KEYS) or key.startswith((SET_ORDER, DELETE_FROM))


def _join_path(path: str, key: str) -> str:
    return f"{path}.{key}" if path else key
