"""Finds the errors in the literals of a CEL expression that Kubernetes reports at compile time.

They are invalid regular expressions ("patterns"), list or map literals with mixed types, format strings that
do not match their arguments, and failing conversions such as `duration('x')`. These checks run after the type
check.
"""

from collections.abc import Iterator
from typing import Final

from orchestra.objects.cel import patterns
from orchestra.objects.cel.budget import CALL_COST_MAX, EvalRun
from orchestra.objects.cel.compiler.checker import type_mismatch
from orchestra.objects.cel.compiler.tree import ExprNode
from orchestra.objects.cel.errors import CompileError, EvalError, Issue
from orchestra.objects.cel.library import formatting
from orchestra.objects.cel.types import OPTIONAL_NAME, CelType

# The limit on the total size of an expression's patterns, in RE2 instructions. It bounds their compile time.
_PATTERNS_SIZE_MAX: Final = 1_000_000
_CONVERSIONS: Final = frozenset({"bool", "double", "duration", "int", "timestamp", "uint"})


def literal_issues(tree: ExprNode) -> Iterator[Issue]:
    """Yields the issues of a type-checked tree. Raises: CompileError if its patterns are too large."""
    yield from _pattern_issues(tree)
    # The nodes inside calls of format(), whose list of arguments may have mixed types.
    inside_format: set[ExprNode] = set()
    for node in tree.walk():
        if node.kind in ("list", "map") and node not in inside_format:
            yield from _mixed_type_issues(node)
        elif node.is_call("format"):
            if node not in inside_format:
                inside_format.update(node.walk())
            yield from _format_issues(node)
        elif node.kind == "call" and node.name in _CONVERSIONS and node.args[0].kind == "const":
            try:
                # Run the conversion now, only to see whether it fails.
                run = EvalRun(slots=[], cost=CALL_COST_MAX, work=CALL_COST_MAX, patterns={})
                node.overloads[0].function(run, node.args[0].value)
            except EvalError as error:
                is_time = node.name in ("duration", "timestamp")
                yield node.args[0].offset, f"invalid {node.name} argument" if is_time else str(error)


def _pattern_issues(tree: ExprNode) -> Iterator[Issue]:
    sizes: dict[str, int] = {}
    for node in tree.walk():
        if (
            node.kind == "call"
            and node.name in ("matches", "find", "findAll")
            and node.args[1].kind == "const"
        ):
            pattern = node.args[1]
            try:
                sizes[pattern.value] = patterns.compile_pattern(pattern.value).size
            except patterns.PatternError as error:
                yield pattern.offset, f"invalid {node.name} argument: {error}"
                return
            if sum(sizes.values()) > _PATTERNS_SIZE_MAX:
                raise CompileError("expression is too large: its patterns repeat too much")


def _mixed_type_issues(literal: ExprNode) -> Iterator[Issue]:
    # The type of the first item of a list (at 0), or of the first key (at 0) and value (at 1) of a map.
    first_types: dict[int, CelType] = {}
    for position, part in enumerate(literal.args):
        # In `[a, ?b]`, `b` is marked as optional: it has the type optional(T), but adds a T to the list.
        is_unwrapped = position in literal.value and part.type.name == OPTIONAL_NAME
        part_type = part.type.params[0] if is_unwrapped else part.type
        first = first_types.setdefault(position % 2 if literal.kind == "map" else 0, part_type)
        if first != part_type:
            yield type_mismatch(part, first, part_type)
            if literal.kind == "list":
                return


def _format_issues(call: ExprNode) -> Iterator[Issue]:
    template, arguments = call.args
    if template.kind != "const" or arguments.kind != "list":
        return
    offset = call.offset
    used = 0
    try:
        for piece in formatting.parse_template(template.value, len(arguments.args)):
            # `check_kind` raises EvalError if the clause cannot format values of the argument's type.
            if isinstance(piece, formatting.Clause):
                argument = arguments.args[used]
                offset = argument.offset
                used += 1
                if argument.type.kind != "dyn":
                    piece.check_kind(argument.type.value_kind)
                offset = call.offset
    except EvalError as error:
        yield offset, str(error)
        return
    if used < len(arguments.args):
        yield (
            offset,
            f"too many arguments supplied to string.format (expected {used}, got {len(arguments.args)})",
        )
