"""Gives each node of a tree its type and the overloads that it may call, by the specification's rules.

Source: https://github.com/google/cel-spec/blob/v0.24.0/doc/langdef.md#gradual-type-checking
"""

from collections.abc import Mapping, Sequence
from typing import Final

from orchestra.objects.cel import types
from orchestra.objects.cel.compiler.tree import Node
from orchestra.objects.cel.errors import CompileError, Issue
from orchestra.objects.cel.library import FUNCTIONS, TYPE_NAMES
from orchestra.objects.cel.library.overloads import Overload
from orchestra.objects.cel.types import (
    BOOL,
    DYN,
    ERROR,
    INT,
    OPTIONAL_NAME,
    Type,
    list_of,
    map_of,
    optional_of,
)
from orchestra.objects.cel.values import TypeValue, Uint

# Each `map(x, {x: x})` doubles a type. These two bound the size of a type, and the work on all of them.
_TYPE_PARTS_MAX: Final = 256
_STEPS_MAX: Final = 200_000

_LITERALS: Final = {
    bool: BOOL,
    int: INT,
    Uint: types.UINT,
    float: types.DOUBLE,
    str: types.STRING,
    bytes: types.BYTES,
    type(None): types.NULL,
}
_OPEN: Final = ("dyn", "error")
_NULLABLE: Final = ("null", "object", "opaque", "duration", "timestamp")


def check(tree: Node, variables: Mapping[str, Type]) -> list[Issue]:
    """Annotates a tree, and returns its mistakes. Raises: CompileError if its types grow too large."""
    checker = _Checker(variables)
    checker.check(tree)
    for node in tree.walk():
        node.type = checker.bindings.resolved(node.type, final=True)
    return checker.issues


def mismatch(node: Node, expected: Type, found: Type) -> Issue:
    """The issue of a node that has the wrong type."""
    return node.offset, f"expected type '{expected}' but found '{found}'"


class _Bindings:
    """What the type parameters of one expression are known to be."""

    def __init__(self) -> None:
        self._bound: dict[str, Type] = {}
        self._undo: list[tuple[str, Type | None]] = []
        self._made = 0
        self._steps = 0

    def fresh(self) -> Type:
        self._made += 1
        return Type("parameter", f"_var{self._made}")

    def instance(self, declared: Type, renamed: dict[str, Type]) -> Type:
        """A declared type with parameters of its own, for one call."""
        if declared.kind == "parameter":
            return renamed.get(declared.name) or renamed.setdefault(declared.name, self.fresh())
        if not declared.is_generic:
            return declared
        return Type(
            declared.kind, declared.name, tuple(self.instance(one, renamed) for one in declared.params)
        )

    def resolved(self, found: Type, *, final: bool = False) -> Type:
        """A type without the parameters that are bound. Finally, the others are dyn."""
        self._steps += 1
        if found.is_generic:
            if found.kind != "parameter":
                params = tuple(self.resolved(one, final=final) for one in found.params)
                found = Type(found.kind, found.name, params)
            elif found.name in self._bound:
                return self.resolved(self._bound[found.name], final=final)
            elif final:
                return DYN
        if found.parts > _TYPE_PARTS_MAX or self._steps > _STEPS_MAX:
            raise CompileError("expression is too complex: its types are too large")
        return found

    def unify(self, given: Sequence[Type], wanted: Sequence[Type]) -> bool:
        """Whether each type fits its partner. Parameters are bound only if all do."""
        self._undo.clear()
        if all(map(self._fits, given, wanted)):
            return True
        for name, before in reversed(self._undo):
            if before is None:
                del self._bound[name]
            else:
                self._bound[name] = before
        return False

    def _fits(self, given: Type, wanted: Type) -> bool:
        if given is wanted:
            return True
        if wanted.kind == "parameter":
            if self._bind(wanted, given):
                return True
            if wanted.name in self._bound:
                return False
        if given.kind == "parameter":
            return self._bind(given, wanted)
        if given.kind in _OPEN or wanted.kind in _OPEN:
            return True
        if given.kind == "null" or wanted.kind == "null":
            return given.kind in _NULLABLE and wanted.kind in _NULLABLE
        if given.name != wanted.name:
            return False
        self._steps += len(given.params)
        return given.kind == "type" or all(map(self._fits, given.params, wanted.params))

    def _bind(self, parameter: Type, found: Type) -> bool:
        before = self._bound.get(parameter.name)
        if found in (parameter, before):
            return True
        if before is not None:
            if not self._fits(found, before):
                return False
            found = _more_general(found, before)
        if self._occurs(parameter, found):
            return before is not None
        self._undo.append((parameter.name, before))
        self._bound[parameter.name] = found
        return True

    def _occurs(self, parameter: Type, inside: Type) -> bool:
        if not inside.is_generic:
            return False
        self.resolved(inside)
        if inside.kind != "parameter":
            return any(self._occurs(parameter, one) for one in inside.params)
        return inside == parameter or self._occurs(parameter, self._bound.get(inside.name, DYN))


def _more_general(one: Type, other: Type) -> Type:
    return one if _says_no_more(one, other) else other


def _says_no_more(one: Type, other: Type) -> bool:
    if one.kind in ("dyn", "parameter"):
        return True
    return one.name == other.name and (
        one.kind == "type" or all(map(_says_no_more, one.params, other.params))
    )


def _dotted(node: Node) -> str:
    """`a.b.c` as one name, or "" if the node is something else."""
    if node.kind == "select":
        return (prefix := _dotted(node.args[0])) and f"{prefix}.{node.name}"
    return node.name if node.kind == "ident" else ""


class _Checker:
    def __init__(self, variables: Mapping[str, Type]) -> None:
        self.bindings = _Bindings()
        self.issues: list[Issue] = []
        self._variables = variables
        self._locals: dict[str, Type] = {}

    def check(self, node: Node) -> Type:
        match node.kind:
            case "const":
                found = _LITERALS[type(node.value)]
            case "ident":
                found = self._locals.get(node.name) or self._named(node, node.name) or self._undeclared(node)
            case "select":
                found = self._named(node, _dotted(node)) or self._field(node, node.name)
            case "has":
                self._field(node, node.name)
                found = BOOL
            case "call":
                found = self._call(node)
            case "list":
                found = list_of(self._joined(node, range(len(node.args))))
            case "map":
                found = map_of(*(self._joined(node, range(first, len(node.args), 2)) for first in (0, 1)))
            case "fold":
                found = self._fold(node)
            case _:
                found = self._undeclared(node)
        node.type = self.bindings.resolved(found)
        return node.type

    def _undeclared(self, node: Node) -> Type:
        self.issues.append((node.offset, f"undeclared reference to '{node.name}' (in container '')"))
        return ERROR

    def _named(self, node: Node, name: str) -> Type | None:
        """Makes the node the variable or the type of that name, if there is one."""
        if name in self._variables:
            node.kind = "ident"
            node.name = name
            node.args = []
            return self._variables[name]
        if name in TYPE_NAMES:
            node.kind, node.name, node.value, node.args = "const", name, TypeValue(name), []
            return Type("type", params=(TYPE_NAMES[name],))
        return None

    def _field(self, node: Node, name: str, *, optional: bool = False) -> Type:
        operand = self.check(node.args[0])
        if operand.name == OPTIONAL_NAME:
            operand = operand.params[0]
            optional = True
        found = DYN
        if operand.kind == "map":
            found = operand.params[1]
        elif operand.kind == "object":
            found = operand.field(name) or ERROR
            if found is ERROR:
                self.issues.append((node.offset, f"undefined field '{name}'"))
        elif operand.kind == "parameter":
            self.bindings.unify([DYN], [operand])
        elif operand.kind not in _OPEN:
            self.issues.append((node.offset, f"type '{operand}' does not support field selection"))
        return optional_of(found) if optional else found

    def _call(self, node: Node) -> Type:
        if node.name == "_?._":
            self.check(node.args[1])
            return self._field(node, node.args[1].value, optional=True)
        if node.value and (qualified := f"{_dotted(node.args[0])}.{node.name}") in FUNCTIONS:
            node.name = qualified
            node.value = False
            node.args = node.args[1:]
        given = [self.check(one) for one in node.args]
        if node.name in ("_&&_", "_||_"):
            fitting = [self._expect(one, BOOL) for one in node.args]
            return BOOL if all(fitting) else ERROR
        if node.name not in FUNCTIONS:
            return self._undeclared(node)
        result: Type | None = None
        matching: list[Overload] = []
        for overload in FUNCTIONS[node.name]:
            if overload.is_method == node.value and (found := self._result(overload, given)):
                matching.append(overload)
                result = found if result is None or result == found else DYN
        node.overloads = tuple(matching)
        if result is None:
            names = [str(self.bindings.resolved(one, final=True)) for one in given]
            applied = f"{names.pop(0)}." if node.value else ""
            message = (
                f"found no matching overload for '{node.name}' applied to '{applied}({', '.join(names)})'"
            )
            self.issues.append((node.offset, message))
        return result or ERROR

    def _result(self, overload: Overload, given: Sequence[Type]) -> Type | None:
        if len(overload.params) != len(given):
            return None
        renamed: dict[str, Type] = {}
        if not self.bindings.unify(given, [self.bindings.instance(one, renamed) for one in overload.params]):
            return None
        return self.bindings.resolved(self.bindings.instance(overload.result, renamed))

    def _expect(self, node: Node, wanted: Type) -> bool:
        fits = self.bindings.unify([wanted], [node.type])
        if not fits:
            self.issues.append(mismatch(node, wanted, node.type))
        return fits

    def _joined(self, literal: Node, positions: range) -> Type:
        """The type of a literal's items, keys or values."""
        joined: Type | None = None
        for position in positions:
            found = self.check(item := literal.args[position])
            if position in literal.value:
                if found.name == OPTIONAL_NAME:
                    found = found.params[0]
                elif found.kind != "dyn":
                    self.issues.append(mismatch(item, optional_of(found), found))
            if joined is not None:
                found = _more_general(joined, found) if self.bindings.unify([joined], [found]) else DYN
            joined = found
        return joined or self.bindings.fresh()

    def _fold(self, node: Node) -> Type:
        source, start, condition, step, result = node.args
        ranged = self.check(source)
        accumulated = self.check(start)
        if ranged.kind == "list":
            looping = (INT, *ranged.params)[-len(node.value) :]
        elif ranged.kind == "map":
            looping = ranged.params
        elif ranged.kind in (*_OPEN, "parameter"):
            self.bindings.unify([DYN], [ranged])
            looping = (DYN, DYN)
        else:
            must = "(must be list, map, or dynamic)"
            message = f"expression of type '{ranged}' cannot be range of a comprehension {must}"
            self.issues.append((source.offset, message))
            looping = (ERROR, ERROR)
        outer = self._locals
        with_accumulator = {**outer, node.name: accumulated}
        self._locals = {**with_accumulator, **dict(zip(node.value, looping, strict=False))}
        self.check(condition)
        self.check(step)
        self._expect(step, accumulated)
        self._locals = with_accumulator
        found = self.check(result)
        self._locals = outer
        return found
