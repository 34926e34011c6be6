"""Sets of field paths for server-side apply, in the format of Kubernetes' FieldsV1.

A set is a tree of dicts. Each key is one *step* of a path: `f:NAME` for a field, `k:{"name":"a"}` for an item
of a list with keys, `v:"a"` for an item of a list that is a set, and `i:3` for an item by its index. The dict
under a step is a *branch*. A path is in the set if its branch is empty (a leaf) or has the key ".". So
`{"f:a": {"f:b": {}}}` has only the path `.a.b`, and `{"f:a": {".": {}, "f:b": {}}}` has `.a` and `.a.b`.

Sets share their branches with each other, so never modify a set in place.
"""

import json
from collections.abc import Iterator
from typing import Any, Final, TypeAlias

from orchestra.base import large_json

FieldSet: TypeAlias = dict[str, "FieldSet"]

# The key which marks that a path is in the set itself, in addition to paths below it.
SELF: Final = "."
# A wildcard step that matches any step. Only the function `inside` interprets it, in its second argument.
ANY: Final = "*"
DEPTH_MAX: Final = 100

# A leaf, written out. As a branch, `{}` is a leaf, but as an argument it is the empty set. So the functions
# below pass this instead when they recurse into a leaf.
_ONLY_SELF: Final[FieldSet] = {SELF: {}}

# Encodes a value as canonical JSON: sorted keys, and no spaces.
canonical_json: Final = large_json.encoder(sort_keys=True, ensure_ascii=False)


def from_paths(*paths: str) -> FieldSet:
    """Builds a set from dotted paths, such as `metadata.labels`."""
    result: FieldSet = {}
    for path in paths:
        branch: FieldSet = {}
        for name in reversed(path.split(".")):
            branch = {name if name == ANY else f"f:{name}": branch}
        result = union(result, branch)
    return result


def with_self(below: FieldSet) -> FieldSet:
    """Returns a branch that has the paths of `below`, and also the path that leads to the branch itself."""
    return {SELF: {}, **below} if below else {}


def is_member(branch: FieldSet | None) -> bool:
    """Whether the path that leads to a branch is in the set itself."""
    return branch is not None and (not branch or SELF in branch)


def union(left: FieldSet, right: FieldSet) -> FieldSet:
    """Returns the paths that are in either set."""
    result = dict(left)
    for step, right_branch in right.items():
        left_branch = result.get(step)
        if left_branch is None:
            result[step] = right_branch
        elif left_branch != right_branch:
            result[step] = union(left_branch or _ONLY_SELF, right_branch or _ONLY_SELF)
    return result


def intersection(left: FieldSet, right: FieldSet) -> FieldSet:
    """Returns the paths that are in both sets. The time is proportional to the size of `left`."""
    result: FieldSet = {}
    for step, left_branch in left.items():
        right_branch = right.get(step)
        if right_branch is None:
            continue
        if left_branch == right_branch:
            result[step] = left_branch
        else:
            _add_branch(result, step, intersection(left_branch or _ONLY_SELF, right_branch or _ONLY_SELF))
    return result


def difference(left: FieldSet, right: FieldSet) -> FieldSet:
    """Returns the paths that are in `left` but not in `right`."""
    result: FieldSet = {}
    for step, left_branch in left.items():
        right_branch = right.get(step)
        if right_branch is None:
            result[step] = left_branch
        elif left_branch != right_branch:
            _add_branch(result, step, difference(left_branch or _ONLY_SELF, right_branch or _ONLY_SELF))
    return result


def outside(fields: FieldSet, pattern: FieldSet) -> FieldSet:
    """Returns the paths of `fields` that do not begin with a path of `pattern`."""
    result: FieldSet = {}
    for step, branch in fields.items():
        below = pattern.get(step)
        if below is None or (below and not branch):
            result[step] = branch
        elif below:
            _add_branch(result, step, outside(branch, below))
    return result


def inside(fields: FieldSet, pattern: FieldSet) -> FieldSet:
    """Returns the paths of `fields` that begin with a path of `pattern`, or are a prefix of one."""
    result: FieldSet = {}
    for step, branch in fields.items():
        below = {} if step == SELF else pattern.get(step, pattern.get(ANY))
        if below and branch:
            _add_branch(result, step, inside(branch, below))
        elif below is not None:
            result[step] = branch
    return result


def _add_branch(result: FieldSet, step: str, branch: FieldSet) -> None:
    """Stores the set `branch` under `step`, unless it is empty: a stored `{}` would be read as a leaf."""
    if branch:
        result[step] = {} if branch == _ONLY_SELF else branch


def paths(fields: FieldSet, prefix: str = "") -> Iterator[str]:
    """Yields the paths as Kubernetes lists them in conflicts: `.spec.containers[name="a"].image`."""
    steps = sorted((step for step in fields if step != SELF), key=_sort_key)
    yield from (prefix + format_step(step) for step in steps if is_member(fields[step]))
    for step in steps:
        yield from paths(fields[step], prefix + format_step(step))


def _sort_key(step: str) -> tuple[str, list[tuple[int, str]]]:
    """Orders steps by their letter, and then by their name or values. Integers are compared as numbers."""
    value = step[2:] if step[0] == "f" else json.loads(step[2:])
    parts = value.values() if isinstance(value, dict) else (value,)
    return step[0], [(part, "") if isinstance(part, int) else (0, str(part)) for part in parts]


def format_step(step: str) -> str:
    """Formats one step as Kubernetes prints it."""
    text = step[2:]
    if step[0] == "f":
        return f".{text}"
    if step[0] == "k":
        return (
            "["
            + ",".join(f"{name}={canonical_json(value)}" for name, value in json.loads(text).items())
            + "]"
        )
    return f"[={text}]" if step[0] == "v" else f"[{text}]"


def parse_field_set(text: bytes) -> FieldSet:
    """Parses the FieldsV1 JSON that a client has sent, and normalizes the JSON inside its steps.

    Raises: ValueError if it is malformed, or nested more than DEPTH_MAX levels deep.
    """
    try:
        result = _validate(large_json.loads(text or b"{}"), DEPTH_MAX)
        # This raises for a lone surrogate, which could not be stored as UTF-8.
        canonical_json(result).encode()
    except RecursionError:
        raise ValueError("the set is nested too deeply") from None
    result.pop(SELF, None)
    return result


def _validate(data: Any, levels_left: int) -> FieldSet:
    if not isinstance(data, dict) or not levels_left:
        raise ValueError("a set of fields is a tree of objects")
    result: FieldSet = {}
    for step, below in data.items():
        if step == SELF:
            result[step] = {}
        elif step[1:2] != ":":
            raise ValueError("a step begins with a letter and a colon")
        elif step[0] in "fkvi":
            # Steps with other letters are skipped: they are reserved for later versions of the format.
            branch = _validate(below, levels_left - 1)
            result[_normalize_step(step)] = {} if branch == _ONLY_SELF else branch
    return result


def _normalize_step(step: str) -> str:
    if step[0] == "f":
        return step
    value = json.loads(step[2:])
    if step[0] == "k" and not isinstance(value, dict):
        raise ValueError("the key of an item is an object")
    return step[:2] + canonical_json(value)
