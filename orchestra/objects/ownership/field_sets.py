"""Sets of fields, in the form of Kubernetes' FieldsV1.

A set is a tree of dicts. A key is one step of a path: `f:NAME` for a field, `k:{"name":"a"}` for an item of a
keyed list, `v:"a"` for an item of a set. A path is in the set if its dict is empty or has the key ".". Sets
share their branches, so that nothing may change one.
"""

import json
from collections.abc import Iterator
from typing import Any, Final, TypeAlias

from orchestra.base import large_json

FieldSet: TypeAlias = dict[str, "FieldSet"]

SELF: Final = "."
# In a pattern: every step.
ANY: Final = "*"
DEPTH_MAX: Final = 100

_ONLY_SELF: Final[FieldSet] = {SELF: {}}

compact: Final = large_json.encoder(sort_keys=True, ensure_ascii=False)


def named(*paths: str) -> FieldSet:
    """The set of some dotted paths, such as `metadata.labels`."""
    found: FieldSet = {}
    for path in paths:
        branch: FieldSet = {}
        for name in reversed(path.split(".")):
            branch = {name if name == ANY else f"f:{name}": branch}
        found = union(found, branch)
    return found


def with_self(below: FieldSet) -> FieldSet:
    """The branch of a path that is in the set, with these paths below it."""
    return {SELF: {}, **below} if below else {}


def is_member(branch: FieldSet | None) -> bool:
    """Whether the path that leads to a branch is in the set itself."""
    return branch is not None and (not branch or SELF in branch)


def union(left: FieldSet, right: FieldSet) -> FieldSet:
    """The paths that either set has."""
    found = dict(left)
    for step, theirs in right.items():
        ours = found.get(step)
        if ours is None:
            found[step] = theirs
        elif ours != theirs:
            found[step] = union(ours or _ONLY_SELF, theirs or _ONLY_SELF)
    return found


def intersection(left: FieldSet, right: FieldSet) -> FieldSet:
    """The paths that both sets have. Its cost is that of `left`."""
    found: FieldSet = {}
    for step, ours in left.items():
        theirs = right.get(step)
        if theirs is None:
            continue
        if ours == theirs:
            found[step] = ours
        else:
            _add(found, step, intersection(ours or _ONLY_SELF, theirs or _ONLY_SELF))
    return found


def difference(left: FieldSet, right: FieldSet) -> FieldSet:
    """The paths that only `left` has."""
    found: FieldSet = {}
    for step, ours in left.items():
        theirs = right.get(step)
        if theirs is None:
            found[step] = ours
        elif ours != theirs:
            _add(found, step, difference(ours or _ONLY_SELF, theirs or _ONLY_SELF))
    return found


def outside(fields: FieldSet, pattern: FieldSet) -> FieldSet:
    """The paths that do not begin with a path of the pattern."""
    found: FieldSet = {}
    for step, branch in fields.items():
        below = pattern.get(step)
        if below is None or (below and not branch):
            found[step] = branch
        elif below:
            _add(found, step, outside(branch, below))
    return found


def inside(fields: FieldSet, pattern: FieldSet) -> FieldSet:
    """The paths that begin with a path of the pattern, or lead to one."""
    found: FieldSet = {}
    for step, branch in fields.items():
        below = {} if step == SELF else pattern.get(step, pattern.get(ANY))
        if below and branch:
            _add(found, step, inside(branch, below))
        elif below is not None:
            found[step] = branch
    return found


def _add(found: FieldSet, step: str, branch: FieldSet) -> None:
    if branch:
        found[step] = {} if branch == _ONLY_SELF else branch


def paths(fields: FieldSet, prefix: str = "") -> Iterator[str]:
    """The paths as Kubernetes prints them in conflicts, in its order: `.spec.containers[name="a"].image`."""
    steps = sorted((step for step in fields if step != SELF), key=_order)
    yield from (prefix + shown(step) for step in steps if is_member(fields[step]))
    for step in steps:
        yield from paths(fields[step], prefix + shown(step))


def _order(step: str) -> tuple[str, list[tuple[int, str]]]:
    value = step[2:] if step[0] == "f" else json.loads(step[2:])
    parts = value.values() if isinstance(value, dict) else (value,)
    return step[0], [(part, "") if isinstance(part, int) else (0, str(part)) for part in parts]


def shown(step: str) -> str:
    """One step as Kubernetes prints it."""
    text = step[2:]
    if step[0] == "f":
        return f".{text}"
    if step[0] == "k":
        return "[" + ",".join(f"{name}={compact(value)}" for name, value in json.loads(text).items()) + "]"
    return f"[={text}]" if step[0] == "v" else f"[{text}]"


def parsed(text: bytes) -> FieldSet:
    """Reads a set that a client wrote, and spells its steps as we do.

    Raises: ValueError. Bound: DEPTH_MAX levels.
    """
    try:
        found = _checked(large_json.loads(text or b"{}"), DEPTH_MAX)
        # Half of a surrogate pair could not be stored.
        compact(found).encode()
    except RecursionError:
        raise ValueError("the set is nested too deeply") from None
    found.pop(SELF, None)
    return found


def _checked(data: Any, depth: int) -> FieldSet:
    if not isinstance(data, dict) or not depth:
        raise ValueError("a set of fields is a tree of objects")
    found: FieldSet = {}
    for step, below in data.items():
        if step == SELF:
            found[step] = {}
        elif step[1:2] != ":":
            raise ValueError("a step begins with a letter and a colon")
        elif step[0] in "fkvi":
            # Steps of other letters are left for later versions of the format.
            branch = _checked(below, depth - 1)
            found[_spelt(step)] = {} if branch == _ONLY_SELF else branch
    return found


def _spelt(step: str) -> str:
    if step[0] == "f":
        return step
    value = json.loads(step[2:])
    if step[0] == "k" and not isinstance(value, dict):
        raise ValueError("the key of an item is an object")
    return step[:2] + compact(value)
