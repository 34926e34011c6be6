"""The type checker of CEL: annotates each node of a syntax tree with its type and its possible overloads.

Generic functions and empty literals have type variables (types of the kind "parameter"), which are inferred
by unification.

A node whose error has been reported gets the type ERROR, which matches every type, so that it causes no
further errors.

Source: https://github.com/google/cel-spec/blob/v0.24.0/doc/langdef.md#gradual-type-checking
"""

from collections.abc import Mapping, Sequence
from typing import Final

from orchestra.objects.cel import types
from orchestra.objects.cel.compiler.tree import ExprNode
from orchestra.objects.cel.errors import CompileError, Issue
from orchestra.objects.cel.extensions import FUNCTION_EXTENSIONS, Extension
from orchestra.objects.cel.library import FUNCTIONS, TYPE_NAMES
from orchestra.objects.cel.library.overloads import Overload
from orchestra.objects.cel.types import (
    BOOL,
    DYN,
    ERROR,
    INT,
    OPTIONAL_NAME,
    CelType,
    list_of,
    map_of,
    optional_of,
)
from orchestra.objects.cel.values import TypeValue, Uint

# The limits on the size of one type, and on the number of inference steps for an expression. Without them, a
# short chain of `.map(x, {x: x})` would be too costly to check, since each call doubles the size of the type.
_TYPE_SIZE_MAX: Final = 256
_STEPS_MAX: Final = 200_000
# The limit on a node's depth plus its type's. The recursion over a type runs on top of that over the tree.
_DEPTH_MAX: Final = 290
_TOO_COMPLEX: Final = "expression is too complex: its types are too large"
# No declared name has more parts. Looking up every prefix of a long chain would take quadratic time.
_NAME_PARTS_MAX: Final = 8

_LITERAL_TYPES: Final = {
    bool: BOOL,
    int: INT,
    Uint: types.UINT,
    float: types.DOUBLE,
    str: types.STRING,
    bytes: types.BYTES,
    type(None): types.NULL,
}
# The kinds of types that are compatible with every type, and those that are compatible with null.
_WILDCARD_KINDS: Final = ("dyn", "error")
_NULLABLE_KINDS: Final = ("null", "object", "opaque", "duration", "timestamp")


def check(tree: ExprNode, variables: Mapping[str, CelType], extensions: Extension) -> list[Issue]:
    """Annotates a tree, and returns its type errors. Raises: CompileError if its types grow too large."""
    checker = _Checker(variables, extensions)
    checker.check(tree)
    for node in tree.walk():
        node.type = checker.bindings.substitute(node.type, final=True)
    return checker.issues


def type_mismatch(node: ExprNode, expected: CelType, found: CelType) -> Issue:
    """Returns the issue for a node that has the wrong type."""
    return node.offset, f"expected type '{expected}' but found '{found}'"


class _Bindings:
    """The types that have been inferred for the type variables of one expression."""

    def __init__(self) -> None:
        # The type to which each type variable is bound, by the type variable's name.
        self._bound: dict[str, CelType] = {}
        # The bindings that the current `unify` has changed: the name, and the previous type or None.
        self._undo: list[tuple[str, CelType | None]] = []
        self._variable_count = 0
        self._steps = 0

    def new_variable(self) -> CelType:
        self._variable_count += 1
        return CelType("parameter", f"_var{self._variable_count}")

    def instantiate(self, declared: CelType, renamed: dict[str, CelType]) -> CelType:
        """Copies a type from a function's signature, replacing its type variables with new ones.

        `renamed` records each replacement by the old name, so that all types of one signature share them.
        """
        if declared.kind == "parameter":
            return renamed.get(declared.name) or renamed.setdefault(declared.name, self.new_variable())
        if not declared.is_generic:
            return declared
        return CelType(
            declared.kind, declared.name, tuple(self.instantiate(param, renamed) for param in declared.params)
        )

    def substitute(self, of_type: CelType, *, final: bool = False) -> CelType:
        """Substitutes the bound type variables in a type. With `final`, unbound ones become dyn."""
        self._steps += 1
        if of_type.is_generic:
            if of_type.kind != "parameter":
                params = tuple(self.substitute(param, final=final) for param in of_type.params)
                of_type = CelType(of_type.kind, of_type.name, params)
            elif of_type.name in self._bound:
                return self.substitute(self._bound[of_type.name], final=final)
            elif final:
                return DYN
        if of_type.size > _TYPE_SIZE_MAX or self._steps > _STEPS_MAX:
            raise CompileError(_TOO_COMPLEX)
        return of_type

    def unify(self, actual: Sequence[CelType], expected: Sequence[CelType]) -> bool:
        """Returns whether the types match pairwise. It keeps new bindings only if all pairs match."""
        self._undo.clear()
        if all(map(self._fits, actual, expected)):
            return True
        for name, before in reversed(self._undo):
            if before is None:
                del self._bound[name]
            else:
                self._bound[name] = before
        return False

    def _fits(self, actual: CelType, expected: CelType) -> bool:
        """Returns whether two types are compatible, and binds type variables to make them so."""
        if actual is expected:
            return True
        if expected.kind == "parameter":
            if self._bind(expected, actual):
                return True
            if expected.name in self._bound:
                return False
        if actual.kind == "parameter":
            return self._bind(actual, expected)
        if actual.kind in _WILDCARD_KINDS or expected.kind in _WILDCARD_KINDS:
            return True
        if actual.kind == "null" or expected.kind == "null":
            return actual.kind in _NULLABLE_KINDS and expected.kind in _NULLABLE_KINDS
        if actual.name != expected.name:
            return False
        self._steps += len(actual.params)
        # Any two types of the kind "type" match, so that `type(1) == string` can be checked.
        return actual.kind == "type" or all(map(self._fits, actual.params, expected.params))

    def _bind(self, parameter: CelType, of_type: CelType) -> bool:
        """Binds a type variable, or widens its binding. Returns False if the type conflicts with it."""
        previous = self._bound.get(parameter.name)
        if of_type in (parameter, previous):
            return True
        if previous is not None:
            if not self._fits(of_type, previous):
                return False
            of_type = _more_general(of_type, previous)
        if self._occurs(parameter, of_type):
            # A circular binding is never stored. If there is an earlier binding, `of_type` fits it: keep it.
            return previous is not None
        self._undo.append((parameter.name, previous))
        self._bound[parameter.name] = of_type
        return True

    def _occurs(self, parameter: CelType, inside: CelType) -> bool:
        """The occurs check: whether `inside` contains `parameter`, so that binding it would be circular."""
        if not inside.is_generic:
            return False
        # Called only to enforce the limits on size and steps.
        self.substitute(inside)
        if inside.kind != "parameter":
            return any(self._occurs(parameter, param) for param in inside.params)
        return inside == parameter or self._occurs(parameter, self._bound.get(inside.name, DYN))


def _more_general(left: CelType, right: CelType) -> CelType:
    return left if _is_at_least_as_general(left, right) else right


def _is_at_least_as_general(left: CelType, right: CelType) -> bool:
    if left.kind in ("dyn", "parameter"):
        return True
    return left.name == right.name and (
        left.kind == "type" or all(map(_is_at_least_as_general, left.params, right.params))
    )


def _dotted_name(node: ExprNode, parts_max: int = _NAME_PARTS_MAX) -> str:
    """Returns the name `a.b.c` for a short chain of field selections on an identifier, and otherwise ""."""
    if node.kind == "select" and parts_max > 1:
        prefix = _dotted_name(node.args[0], parts_max - 1)
        return f"{prefix}.{node.name}" if prefix else ""
    return node.name if node.kind == "ident" else ""


class _Checker:
    def __init__(self, variables: Mapping[str, CelType], extensions: Extension) -> None:
        self.bindings = _Bindings()
        self.issues: list[Issue] = []
        self._variables = variables
        self._extensions = extensions
        # The types of the loop variables and accumulators of the enclosing folds.
        self._locals: dict[str, CelType] = {}
        self._depth = 0

    def check(self, node: ExprNode) -> CelType:
        """Sets and returns the type of a node, after checking its children."""
        self._depth += 1
        match node.kind:
            case "const":
                node_type = _LITERAL_TYPES[type(node.value)]
            case "ident":
                node_type = (
                    self._locals.get(node.name)
                    or self._resolve_name(node, node.name)
                    or self._report_undeclared(node)
                )
            case "select":
                node_type = self._resolve_name(node, _dotted_name(node)) or self._check_field(node, node.name)
            case "has":
                self._check_field(node, node.name)
                node_type = BOOL
            case "call":
                node_type = self._check_call(node)
            case "list":
                node_type = list_of(self._check_elements(node, range(len(node.args))))
            case "map":
                # The children alternate between keys and values.
                node_type = map_of(
                    *(self._check_elements(node, range(first, len(node.args), 2)) for first in (0, 1))
                )
            case "fold":
                node_type = self._check_fold(node)
            case _:
                node_type = self._check_message(node)
        self._depth -= 1
        if self._depth + node_type.depth > _DEPTH_MAX:
            raise CompileError(_TOO_COMPLEX)
        node.type = self.bindings.substitute(node_type)
        return node.type

    def _is_declared(self, function: str) -> bool:
        return function in FUNCTIONS and FUNCTION_EXTENSIONS.get(function, Extension.NONE) in self._extensions

    def _report_undeclared(self, node: ExprNode) -> CelType:
        # The wording is that of cel-go. The container (a CEL namespace) is always empty here.
        self.issues.append((node.offset, f"undeclared reference to '{node.name}' (in container '')"))
        return ERROR

    def _resolve_name(self, node: ExprNode, name: str) -> CelType | None:
        """If `name` is a declared variable or a type, makes the node refer to it, and returns its type."""
        if name in self._variables:
            node.kind = "ident"
            node.name = name
            node.args = []
            return self._variables[name]
        if name in TYPE_NAMES:
            # The name of a type is a constant in an expression such as `type(self) == string`.
            node.kind = "const"
            node.name = name
            node.value = TypeValue(name)
            node.args = []
            return CelType("type", params=(TYPE_NAMES[name],))
        return None

    def _check_field(self, node: ExprNode, name: str, *, optional: bool = False) -> CelType:
        """Checks a field selection, and returns the field's type. `optional` is for `a.?b`."""
        operand = self.check(node.args[0])
        if operand.name == OPTIONAL_NAME:
            operand = operand.params[0]
            optional = True
        field_type = DYN
        if operand.kind == "map":
            field_type = operand.params[1]
        elif operand.kind == "object":
            field_type = operand.field(name) or ERROR
            if field_type is ERROR:
                self.issues.append((node.offset, f"undefined field '{name}'"))
        elif operand.kind == "parameter":
            # The operand's type is still unknown, so bind its type variable to dyn.
            self.bindings.unify([DYN], [operand])
        elif operand.kind not in _WILDCARD_KINDS:
            self.issues.append((node.offset, f"type '{operand}' does not support field selection"))
        return optional_of(field_type) if optional else field_type

    def _check_call(self, node: ExprNode) -> CelType:
        # "_?._" is the optional field selection `a.?b`.
        if node.name == "_?._":
            self.check(node.args[1])
            return self._check_field(node, node.args[1].value, optional=True)
        is_method_call = node.value
        if is_method_call:
            # `sets.contains(a, b)` is parsed as a method of `sets`, but is a function with a dotted name.
            qualified = f"{_dotted_name(node.args[0])}.{node.name}"
            if self._is_declared(qualified):
                node.name = qualified
                node.value = is_method_call = False
                node.args = node.args[1:]
        argument_types = [self.check(argument) for argument in node.args]
        if node.name in ("_&&_", "_||_"):
            fitting = [self._expect(argument, BOOL) for argument in node.args]
            return BOOL if all(fitting) else ERROR
        if not self._is_declared(node.name):
            return self._report_undeclared(node)
        result: CelType | None = None
        matching: list[Overload] = []
        for overload in FUNCTIONS[node.name]:
            overload_result = (
                self._result_type(overload, argument_types) if overload.is_method == is_method_call else None
            )
            if overload_result is not None:
                matching.append(overload)
                result = overload_result if result is None or result == overload_result else DYN
        node.overloads = tuple(matching)
        if result is None:
            names = [str(self.bindings.substitute(argument, final=True)) for argument in argument_types]
            receiver = f"{names.pop(0)}." if is_method_call else ""
            message = (
                f"found no matching overload for '{node.name}' applied to '{receiver}({', '.join(names)})'"
            )
            self.issues.append((node.offset, message))
        return result or ERROR

    def _result_type(self, overload: Overload, argument_types: Sequence[CelType]) -> CelType | None:
        """Returns the result type of an overload for these argument types, or None if they do not match."""
        if len(overload.params) != len(argument_types):
            return None
        renamed: dict[str, CelType] = {}
        if not self.bindings.unify(
            argument_types, [self.bindings.instantiate(param, renamed) for param in overload.params]
        ):
            return None
        return self.bindings.substitute(self.bindings.instantiate(overload.result, renamed))

    def _expect(self, node: ExprNode, wanted: CelType) -> bool:
        fits = self.bindings.unify([wanted], [node.type])
        if not fits:
            self.issues.append(type_mismatch(node, wanted, node.type))
        return fits

    def _check_elements(self, literal: ExprNode, positions: range) -> CelType:
        """Checks the elements at `positions` of a literal, and returns their common type."""
        common_type: CelType | None = None
        for position in positions:
            item = literal.args[position]
            item_type = self.check(item)
            if position in literal.value:
                if item_type.name == OPTIONAL_NAME:
                    item_type = item_type.params[0]
                elif item_type.kind != "dyn":
                    self.issues.append(type_mismatch(item, optional_of(item_type), item_type))
            if common_type is not None:
                item_type = (
                    _more_general(common_type, item_type)
                    if self.bindings.unify([common_type], [item_type])
                    else DYN
                )
            common_type = item_type
        return common_type or self.bindings.new_variable()

    def _check_message(self, node: ExprNode) -> CelType:
        message_type = types.patch_type(node.name) if Extension.PATCHES in self._extensions else None
        if message_type is None:
            return self._report_undeclared(node)
        for position in range(1, len(node.args), 2):
            key = node.args[position - 1]
            self.check(key)
            value_type = self._check_elements(node, range(position, position + 1))
            field_type = message_type.field(key.value)
            if field_type is None:
                self.issues.append((key.offset, f"undefined field '{key.value}'"))
            elif not self.bindings.unify([field_type], [value_type]):
                provided = f"provided type is '{self.bindings.substitute(value_type, final=True)}'"
                self.issues.append(
                    (key.offset, f"expected type of field '{key.value}' is '{field_type}' but {provided}")
                )
        return message_type

    def _check_fold(self, node: ExprNode) -> CelType:
        iterated, initial_value, condition, step, result = node.args
        range_type = self.check(iterated)
        accumulator_type = self.check(initial_value)
        if range_type.kind == "list":
            # A loop with one variable gets the item, and a loop with two gets the index and the item.
            variable_types = (INT, *range_type.params)[-len(node.value) :]
        elif range_type.kind == "map":
            variable_types = range_type.params
        elif range_type.kind in (*_WILDCARD_KINDS, "parameter"):
            self.bindings.unify([DYN], [range_type])
            variable_types = (DYN, DYN)
        else:
            hint = "(must be list, map, or dynamic)"
            message = f"expression of type '{range_type}' cannot be range of a comprehension {hint}"
            self.issues.append((iterated.offset, message))
            variable_types = (ERROR, ERROR)
        outer = self._locals
        with_accumulator = {**outer, node.name: accumulator_type}
        self._locals = {**with_accumulator, **dict(zip(node.value, variable_types, strict=False))}
        self.check(condition)
        self.check(step)
        self._expect(step, accumulator_type)
        self._locals = with_accumulator
        result_type = self.check(result)
        self._locals = outer
        return result_type
