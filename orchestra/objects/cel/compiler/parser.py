"""Parses with Google's cel-cpp, which also expands the macros. It hands over its tree as protobuf.

Source: https://github.com/google/cel-spec/blob/v0.24.0/proto/cel/expr/syntax.proto
"""

import re
import struct
from functools import cache
from itertools import islice
from typing import Any, Final

from orchestra.base.varint import read_varint
from orchestra.objects.cel.compiler.chains import Span, pieces
from orchestra.objects.cel.compiler.tree import Node
from orchestra.objects.cel.errors import CompileError
from orchestra.objects.cel.values import Uint, utf8

LENGTH_MAX: Final = 100_000
NODES_MAX: Final = 5_000
# The library stops at 32 levels, but counts neither macros nor the first operand of an operator.
DEPTH_MAX: Final = 100
# The library's second parser words its errors as cel-go does. It is slow, so it sees short expressions only.
_REWORDED_LENGTH_MAX: Final = 256
_ERROR_LENGTH_MAX: Final = 4096

_EXTENSIONS: Final = "extensions: [{name: optional, version: latest}, {name: two-var-comprehensions}]"
_PIECES_MAX: Final = 128
# Stands for a piece in the text around it.
_PIECE: Final = "_"
_TOO_DEEP: Final = (
    f"expression recursion limit exceeded: an expression may have 32 levels of brackets and {DEPTH_MAX} "
    "levels in all, of which each operator of a chain other than && and || is one"
)

Fields = dict[int, list[Any]]


def parse(text: str) -> Node:
    """The tree of an expression. Raises: CompileError."""
    if len(text) > LENGTH_MAX:
        raise CompileError(f"expression code point size exceeds limit: size: {len(text)}, limit {LENGTH_MAX}")
    text = utf8(text).decode()
    try:
        return _Reader(text, []).read((0, len(text)), 0)
    except _TooDeep:
        spans = list(islice(pieces(text), _PIECES_MAX + 1))
        if len(spans) > _PIECES_MAX:
            raise CompileError(_TOO_DEEP) from None
    return _Reader(text, spans).read((0, len(text)), 0)


class _TooDeep(CompileError):
    """The library has stopped at its 32 levels."""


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


def _parsed(text: str, start: int) -> Fields:
    """The library's tree of a piece that begins at `start`. Raises: CompileError."""
    try:
        packed = _library(quick=True).compile(text[start:], disable_check=True).serialize()
    except RuntimeError as error:
        if "recursion limit" in str(error).partition("\n")[0]:
            raise _TooDeep(_TOO_DEEP) from None
        if start:
            # The message is to name the line and the column in the whole expression.
            _parsed(_blank(text[:start]) + text[start:], 0)
        raise CompileError(_reworded(text, str(error))) from None
    parsed = _fields(_fields(packed)[2][0])
    # The positions take about ten bytes a node.
    if len(parsed[3][0]) > NODES_MAX * 10 + 4 * text.count("\n"):
        raise _too_large()
    return parsed


def _blank(text: str) -> str:
    return "\n".join(" " * len(line) for line in text.split("\n"))


def _reworded(text: str, said: str) -> str:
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
    at = 0
    end = len(data)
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
    """Makes one tree of the pieces of an expression."""

    def __init__(self, text: str, spans: list[Span]) -> None:
        self._text = text
        self._spans = sorted(spans, key=lambda span: (span[0], -span[1]))
        self._count = 0
        # Of the current piece: the offset of each node, and the end of each piece in it by its start.
        self._offsets: dict[int, int] = {}
        self._inner: dict[int, int] = {}

    def read(self, span: Span, depth: int) -> Node:
        (start, end), inner = span, {}
        text = self._text[:start]
        done = start
        for first, last in self._spans:
            if done <= first and last <= end and (first, last) != span:
                text += self._text[done:first] + _PIECE + _blank(self._text[first + 1 : last])
                inner[first] = done = last
        parsed = _parsed(text + self._text[done:end], start)
        entries = map(_fields, _fields(parsed[3][0]).get(4, ()))
        outer = self._offsets, self._inner
        self._offsets = {each[1][0]: start + each.get(2, (0,))[0] for each in entries}
        self._inner = inner
        tree = self.node(parsed[2][0], depth)
        self._offsets, self._inner = outer
        return tree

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
            case 4 if offset in self._inner and _text(fields, 1) == _PIECE:
                return self.read((offset, self._inner[offset]), depth)
            case 4:
                return Node("ident", offset, _text(fields, 1).removeprefix("."))
            case 5:
                return Node("has" if 3 in fields else "select", offset, _text(fields, 2), args=below(1))
            case 6:
                return Node("call", offset, _text(fields, 2).removeprefix("."), 1 in fields, below(1, 3))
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


def _packed(data: bytes) -> set[int]:
    numbers = set()
    at = 0
    while at < len(data):
        number, at = read_varint(data, at)
        numbers.add(number)
    return numbers
