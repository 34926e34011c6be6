"""Finds the mistakes in literals that Kubernetes finds before an expression runs."""

from collections.abc import Iterator
from typing import Final

from orchestra.objects.cel import patterns
from orchestra.objects.cel.budget import CALL_COST_MAX, Run
from orchestra.objects.cel.compiler.checker import mismatch
from orchestra.objects.cel.compiler.tree import Node
from orchestra.objects.cel.errors import CompileError, EvalError, Issue
from orchestra.objects.cel.library import formatting
from orchestra.objects.cel.types import OPTIONAL_NAME, Type

# The instructions of all patterns of an expression, which bounds the time to compile them.
_PATTERNS_SIZE_MAX: Final = 1_000_000
_CONVERSIONS: Final = frozenset({"bool", "double", "duration", "int", "timestamp", "uint"})


def literal_issues(tree: Node) -> Iterator[Issue]:
    """The issues of a tree whose types are right. Raises: CompileError if its patterns are too large."""
    yield from _patterns(tree)
    # The arguments of format() may differ in type.
    exempt: set[Node] = set()
    for node in tree.walk():
        if node.kind in ("list", "map") and node not in exempt:
            yield from _mixed(node)
        elif node.is_call("format"):
            if node not in exempt:
                exempt.update(node.walk())
            yield from _format(node)
        elif node.kind == "call" and node.name in _CONVERSIONS and node.args[0].kind == "const":
            try:
                node.overloads[0].function(Run([], CALL_COST_MAX, CALL_COST_MAX, {}), node.args[0].value)
            except EvalError as error:
                is_time = node.name in ("duration", "timestamp")
                yield node.args[0].offset, f"invalid {node.name} argument" if is_time else str(error)


def _patterns(tree: Node) -> Iterator[Issue]:
    sizes: dict[str, int] = {}
    for node in tree.walk():
        if (
            node.kind == "call"
            and node.name in ("matches", "find", "findAll")
            and node.args[1].kind == "const"
        ):
            pattern = node.args[1]
            try:
                sizes[pattern.value] = patterns.compiled(pattern.value).size
            except patterns.PatternError as error:
                yield pattern.offset, f"invalid {node.name} argument: {error}"
                return
            if sum(sizes.values()) > _PATTERNS_SIZE_MAX:
                raise CompileError("expression is too large: its patterns repeat too much")


def _mixed(literal: Node) -> Iterator[Issue]:
    firsts: dict[int, Type] = {}
    for position, part in enumerate(literal.args):
        is_unwrapped = position in literal.value and part.type.name == OPTIONAL_NAME
        found = part.type.params[0] if is_unwrapped else part.type
        first = firsts.setdefault(position % 2 if literal.kind == "map" else 0, found)
        if first != found:
            yield mismatch(part, first, found)
            if literal.kind == "list":
                return


def _format(call: Node) -> Iterator[Issue]:
    template, arguments = call.args
    if template.kind != "const" or arguments.kind != "list":
        return
    offset = call.offset
    used = 0
    try:
        for piece in formatting.pieces(template.value, len(arguments.args)):
            if isinstance(piece, formatting.Clause):
                argument = arguments.args[used]
                offset, used = argument.offset, used + 1
                if argument.type.kind != "dyn":
                    piece.require(argument.type.value_kind)
                offset = call.offset
    except EvalError as error:
        yield offset, str(error)
        return
    if used < len(arguments.args):
        yield (
            offset,
            f"too many arguments supplied to string.format (expected {used}, got {len(arguments.args)})",
        )
