"""JSON patch: a list of operations. Source: RFC 6902, with pointers of RFC 6901."""

import re
from typing import Any, Final

from orchestra.base.errors import BadRequest, Invalid, TooLarge
from orchestra.base.patterns import lazy_pattern
from orchestra.objects.patches.values import PATCH_BYTES_MAX, check_size, clone, json_size, same

OPERATIONS_MAX: Final = 10_000
LENIENT_COPIES_BYTES_MAX: Final = 128 << 10

_INDEX = lazy_pattern(r"0|[1-9]\d{0,9}", re.ASCII)
_BAD_ESCAPE = lazy_pattern(r"~(?![01])")
_NEEDS = {
    "add": ("value",),
    "remove": (),
    "replace": ("value",),
    "move": ("from",),
    "copy": ("from",),
    "test": ("value",),
}


def json_patch(target: Any, ops: Any, *, lenient: bool = False) -> Any:
    """The target after all operations.

    lenient: as the library of Kubernetes has it, on which webhooks rely. A missing key of an object and a
    missing value are null, and an index may be negative. Copies are limited to LENIENT_COPIES_BYTES_MAX.
    Raises: BadRequest for a malformed patch, Invalid for an operation that does not fit the target.
    Bound: OPERATIONS_MAX operations, PATCH_BYTES_MAX for their values, and as much for copied values.
    """
    if not isinstance(ops, list):
        raise BadRequest("a JSON patch is a list of operations")
    if len(ops) > OPERATIONS_MAX:
        raise TooLarge(f"the patch has {len(ops)} operations; at most {OPERATIONS_MAX} are accepted")
    check_size(ops)
    patched = _Patched(clone(target), lenient)
    for number, op in enumerate(ops):
        patched.apply(op, f"operation {number}")
    return patched.document


class _Patched:
    """The document after the operations so far. where: names the operation in errors."""

    def __init__(self, document: Any, lenient: bool) -> None:
        self.document = document
        self.lenient = lenient
        self.copied = 0

    def apply(self, op: Any, where: str) -> None:
        if not isinstance(op, dict):
            raise BadRequest(f"{where}: expected an object")
        name = op.get("op")
        if not isinstance(name, str) or name not in _NEEDS:
            raise BadRequest(f'{where}: "op" must be one of {", ".join(_NEEDS)}')
        if self.lenient:
            op = {"value": None, **op}
        for needed in _NEEDS[name]:
            if needed not in op:
                raise BadRequest(f'{where} ({name}): "{needed}" is missing')
        where = f"{where} ({name} {op.get('path')!s:.200})"
        path = _pointer(op.get("path"), where)
        match name:
            case "add":
                self.add(path, clone(op["value"]), where)
            case "remove":
                self.remove(path, where)
            case "replace":
                self.replace(path, clone(op["value"]), where)
            case "test":
                if not same(self.value(path, where), op["value"]):
                    raise Invalid(f"{where}: the value differs")
            case "copy":
                value = self.value(_pointer(op["from"], where), where)
                most = LENIENT_COPIES_BYTES_MAX if self.lenient else PATCH_BYTES_MAX
                self.copied += json_size(value, most)
                if self.copied > most:
                    raise BadRequest(f"{where}: the copies are too large")
                self.add(path, clone(value), where)
            case "move":
                self.move(_pointer(op["from"], where), path, where)

    def value(self, path: list[str], where: str) -> Any:
        if self.lenient and path and isinstance(parent := self.find(path[:-1], where), dict):
            return parent.get(path[-1])
        return self.find(path, where)

    def index(self, step: str, most: int, where: str) -> int:
        if self.lenient and step.startswith("-") and step != "-0":
            return most + 1 - _index(step[1:], most + 1, where)
        return _index(step, most, where)

    def find(self, path: list[str], where: str) -> Any:
        value = self.document
        for step in path:
            if isinstance(value, dict):
                if step not in value:
                    raise Invalid(f'{where}: there is no "{step[:64]}"')
                value = value[step]
            elif isinstance(value, list):
                value = value[self.index(step, len(value) - 1, where)]
            else:
                raise Invalid(f'{where}: there is no "{step[:64]}"')
        return value

    def add(self, path: list[str], value: Any, where: str) -> None:
        if not path:
            self.document = value
            return
        parent, last = self.find(path[:-1], where), path[-1]
        if isinstance(parent, dict):
            parent[last] = value
        elif isinstance(parent, list):
            parent.insert(len(parent) if last == "-" else self.index(last, len(parent), where), value)
        else:
            raise Invalid(f'{where}: the parent of "{last[:64]}" is neither an object nor a list')

    def remove(self, path: list[str], where: str) -> Any:
        if not path:
            raise Invalid(f"{where}: the whole object cannot be removed")
        value = self.find(path, where)
        parent = self.find(path[:-1], where)
        del parent[path[-1] if isinstance(parent, dict) else int(path[-1])]
        return value

    def replace(self, path: list[str], value: Any, where: str) -> None:
        self.value(path, where)
        if not path:
            self.document = value
            return
        parent = self.find(path[:-1], where)
        parent[path[-1] if isinstance(parent, dict) else int(path[-1])] = value

    def move(self, source: list[str], path: list[str], where: str) -> None:
        if source == path:
            self.find(source, where)
            return
        if path[: len(source)] == source:
            raise Invalid(f"{where}: a value cannot be moved into itself")
        self.add(path, self.remove(source, where), where)


def _pointer(text: Any, where: str) -> list[str]:
    if not isinstance(text, str):
        raise BadRequest(f"{where}: a path must be a string such as /spec/replicas")
    if not text:
        return []
    if not text.startswith("/"):
        raise BadRequest(f'{where}: a path must be empty or begin with "/"')
    if _BAD_ESCAPE.search(text):
        raise BadRequest(f'{where}: in a path write "~0" for "~" and "~1" for "/"')
    return [step.replace("~1", "/").replace("~0", "~") for step in text[1:].split("/")]


def _index(step: str, most: int, where: str) -> int:
    if not _INDEX.fullmatch(step):
        raise Invalid(f'{where}: "{step[:64]}" is not a list index')
    index = int(step)
    if index > most:
        raise Invalid(f"{where}: the list has no index {index}")
    return index
