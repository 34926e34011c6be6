"""Parses with Google's cel-cpp, which also expands the macros. It hands over its tree as protobuf.

Source: https://github.com/google/cel-spec/blob/v0.24.0/proto/cel/expr/syntax.proto
"""

import re
import struct
from functools import cache
from typing import Any, Final

from orchestra.base.varint import read_varint
from orchestra.objects.cel.compiler.tree import ACCUMULATOR, UNUSED, Node
from orchestra.objects.cel.errors import CompileError, located
from orchestra.objects.cel.values import Uint, utf8

LENGTH_MAX: Final = 100_000
NODES_MAX: Final = 5_000
# The library stops at 32 levels, but counts neither macros nor the first operand of an operator.
DEPTH_MAX: Final = 100
# The library's second parser words its errors as cel-go does. It is slow, so it sees short expressions only.
_REWORDED_LENGTH_MAX: Final = 256
_ERROR_LENGTH_MAX: Final = 4096

_EXTENSIONS: Final = "extensions: [{name: optional, version: latest}, {name: two-var-comprehensions}]"
_SORTED: Final = "@__sortBy_input__"
_TOO_DEEP: Final = (
    "expression recursion limit exceeded: an expression may nest 32 levels deep, and each operator of a "
    "chain other than && and || is a level"
)

Fields = dict[int, list[Any]]


def parse(text: str) -> Node:
    """The tree of an expression. Raises: CompileError."""
    if len(text) > LENGTH_MAX:
        raise CompileError(f"expression code point size exceeds limit: size: {len(text)}, limit {LENGTH_MAX}")
    text = utf8(text).decode()
    try:
        packed = _library(quick=True).compile(text, disable_check=True).serialize()
    except RuntimeError as error:
        raise CompileError(_reworded(text, str(error))) from None
    parsed = _fields(_fields(packed)[2][0])
    # The positions take about ten bytes a node.
    if len(parsed[3][0]) > NODES_MAX * 10 + 4 * text.count("\n"):
        raise _too_large()
    offsets = (_fields(entry) for entry in _fields(parsed[3][0]).get(4, ()))
    reader = _Reader(text, {entry[1][0]: entry.get(2, (0,))[0] for entry in offsets})
    return reader.node(parsed[2][0], 0)


@cache
def _library(*, quick: bool) -> Any:
    try:
        from cel_expr_python import cel
    except ImportError as missing:
        raise CompileError(
            "this master cannot compile CEL: the package cel-expr-python is for x86-64 and 64-bit Arm with "
            f"glibc 2.27 and Python up to 3.14 ({missing})"
        ) from None
    config = cel.NewEnvConfigFromYaml(_EXTENSIONS)
    return cel.NewEnv(config=config, options=cel.Options(enable_pratt_parser=quick))


def _reworded(text: str, said: str) -> str:
    if "recursion limit" in said.partition("\n")[0]:
        return _TOO_DEEP
    if len(text) <= _REWORDED_LENGTH_MAX:
        try:
            _library(quick=False).compile(text, disable_check=True)
        except RuntimeError as error:
            said = str(error) if str(error).startswith("INVALID_ARGUMENT") else said
    return re.sub(r"^[A-Z_]+: | \[[A-Z_]+\]$", "", said[:_ERROR_LENGTH_MAX])


def _too_large() -> CompileError:
    return CompileError(f"expression is too large: it may have {NODES_MAX} operators, names and literals")


def _fields(data: bytes) -> Fields:
    """The values of a message by field number. No package has these messages for Python."""
    found: Fields = {}
    at, end = 0, len(data)
    while at < end:
        tag = data[at]
        value: Any
        if tag & 7 == 1:
            value, at = struct.unpack_from("<d", data, at + 1)[0], at + 9
        else:
            value, at = read_varint(data, at + 1)
            if tag & 7 == 2:
                value, at = data[at : at + value], at + value
        found.setdefault(tag >> 3, []).append(value)
    return found


def _text(fields: Fields, number: int) -> str:
    return str(fields[number][0], "utf-8", "replace") if number in fields else ""


def _constant(fields: Fields) -> Any:
    ((number, (value,)),) = fields.items()
    match number:
        case 1:
            return None
        case 2:
            return bool(value)
        case 3:
            return value - (value >> 63 << 64)
        case 4:
            return Uint(value)
        case 6:
            return _text(fields, 6)
    return value


class _Reader:
    def __init__(self, text: str, offsets: dict[int, int]) -> None:
        self._text = text
        self._offsets = offsets
        self._count = 0

    def node(self, data: bytes, depth: int) -> Node:
        self._count += 1
        if self._count > NODES_MAX:
            raise _too_large()
        if depth > DEPTH_MAX:
            raise CompileError(_TOO_DEEP)
        outer = _fields(data)
        offset = min(self._offsets.get(outer.pop(2)[0], 0), len(self._text))
        ((number, (body,)),) = outer.items()
        fields = _fields(body)

        def below(*numbers: int, among: Fields = fields) -> list[Node]:
            return [self.node(each, depth + 1) for one in numbers for each in among.get(one, ())]

        match number:
            case 3:
                return Node("const", offset, value=_constant(fields))
            case 4:
                return Node("ident", offset, _text(fields, 1).removeprefix("."))
            case 5:
                return Node("has" if 3 in fields else "select", offset, _text(fields, 2), args=below(1))
            case 6:
                call = Node("call", offset, _text(fields, 2).removeprefix("."), 1 in fields, below(1, 3))
                return self._expanded(call)
            case 7:
                return Node("list", offset, value=_packed(fields.get(2, (b"",))[0]), args=below(1))
            case 8 if 1 in fields:
                return Node("message", offset, _text(fields, 1))
            case 8:
                entries = [_fields(entry) for entry in fields.get(2, ())]
                optional = {2 * at + 1 for at, entry in enumerate(entries) if 5 in entry}
                parts = [part for entry in entries for part in below(3, 4, among=entry)]
                return Node("map", offset, value=optional, args=parts)
        variables = tuple(_text(fields, one) for one in (1, 8) if one in fields)
        return Node("fold", offset, _text(fields, 3), variables, below(2, 4, 5, 6, 7))

    def _expanded(self, call: Node) -> Node:
        """Expands `list.sortBy(x, key)`, for which the library would load 8 MB more."""
        if not (call.name == "sortBy" and call.value and len(call.args) == 3):
            return call
        target, variable, key = call.args
        if variable.kind != "ident":
            raise located(self._text, [(variable.offset, "argument is not an identifier")])

        def made(kind: str, name: str = "", value: Any = None, *args: Node) -> Node:
            return Node(kind, call.offset, name, value, list(args))

        step = made("call", "_+_", False, made("ident", ACCUMULATOR), made("list", "", (), key))
        loop = made("ident", _SORTED), made("list", "", ()), made("const", "", True), step
        keys = made("fold", ACCUMULATOR, (variable.name,), *loop, made("ident", ACCUMULATOR))
        result = made("call", "@sortByAssociatedKeys", True, made("ident", _SORTED), keys)
        naming = made("list", "", ()), target, made("const", "", False), made("ident", _SORTED)
        return made("fold", _SORTED, (UNUSED,), *naming, result)


def _packed(data: bytes) -> set[int]:
    numbers, at = set(), 0
    while at < len(data):
        number, at = read_varint(data, at)
        numbers.add(number)
    return numbers
