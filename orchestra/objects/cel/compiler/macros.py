"""Expands CEL's macros, which look like calls, to the trees that cel-go builds: costs depend on their shape.

Source: https://github.com/google/cel-spec/blob/v0.24.0/doc/langdef.md#macros
"""

from typing import Final

from orchestra.objects.cel.compiler.tree import ACCUMULATOR, OPTIONAL_TARGET, UNUSED_VARIABLE, ExprNode
from orchestra.objects.cel.errors import SourceError

# The number of loop variables of each macro that loops, by its name and its number of arguments. Where two
# arguments follow the variables, the first is a filter.
_LOOPS: Final = {
    **{(name, 2): 1 for name in ("all", "exists", "exists_one", "filter", "map")},
    **{(name, 3): 2 for name in ("all", "exists", "exists_one", "existsOne")},
    **{(name, 3): 2 for name in ("transformList", "transformMap", "transformMapEntry")},
    **{(name, 4): 2 for name in ("transformList", "transformMap", "transformMapEntry")},
    ("map", 3): 1,
}
# cel-go's former name of ACCUMULATOR, which it still refuses as a loop variable.
_RESERVED_VARIABLE: Final = "__result__"
# The variable that holds the list of a `sortBy`. Expressions cannot name it.
_UNSORTED: Final = "@unsorted"


def expand_macro(call: ExprNode, *, has_bind: bool) -> ExprNode:
    """Returns the expansion of a call, or the call itself if it is no macro. Raises: SourceError."""
    if not call.value:
        return _expand_has(call) if call.name == "has" and len(call.args) == 1 else call
    target, *arguments = call.args
    expansion = _Expansion(call.name, call.offset)
    match call.name, arguments:
        case "optMap" | "optFlatMap", [variable, result]:
            return expansion.optional_map(target, variable, result)
        case "sortBy", [variable, key]:
            return expansion.sort_by(target, variable, key)
        case "bind", [variable, value, result] if has_bind and (target.kind, target.name) == ("ident", "cel"):
            return expansion.binding(expansion.variable_name(variable), value, result)
    if count := _LOOPS.get((call.name, len(arguments))):
        variables = arguments[:count]
        taken = {_RESERVED_VARIABLE}
        for variable in variables:
            if expansion.variable_name(variable) in taken:
                raise SourceError(variable.offset, f"{call.name}() variable name cannot be {variable.name}")
            taken.add(variable.name)
        return expansion.loop(target, variables, arguments[count:])
    return call


def _expand_has(call: ExprNode) -> ExprNode:
    (field,) = call.args
    if field.kind not in ("select", "has"):
        raise SourceError(field.offset, "invalid argument to has() macro: it must be a field selection")
    return ExprNode("has", call.offset, field.name, args=field.args)


class _Expansion:
    """Builds the nodes for one call of a macro. They all have the call's position."""

    def __init__(self, macro: str, offset: int) -> None:
        self._macro = macro
        self._offset = offset

    def variable_name(self, variable: ExprNode) -> str:
        if variable.kind != "ident":
            raise SourceError(variable.offset, f"{self._macro}() variable name must be a simple identifier")
        return variable.name

    def binding(self, name: str, value: ExprNode, result: ExprNode) -> ExprNode:
        """Returns a fold over no items, which defines the variable `name` for `result`."""
        parts = [self._list(), value, self._constant(False), self._variable(name), result]
        return ExprNode("fold", self._offset, name, (UNUSED_VARIABLE,), parts)

    def loop(self, target: ExprNode, variables: list[ExprNode], arguments: list[ExprNode]) -> ExprNode:
        names = tuple(variable.name for variable in variables)
        *filters, body = arguments
        so_far = self._variable(ACCUMULATOR)
        condition = self._constant(True)
        result = self._variable(ACCUMULATOR)
        match self._macro:
            case "all":
                start = self._constant(True)
                condition = self._call("@not_strictly_false", self._variable(ACCUMULATOR))
                step = self._call("_&&_", so_far, body)
            case "exists":
                start = self._constant(False)
                condition = self._call("@not_strictly_false", self._call("!_", self._variable(ACCUMULATOR)))
                step = self._call("_||_", so_far, body)
            case "exists_one" | "existsOne":
                start = self._constant(0)
                filters = [body]
                step = self._call("_+_", so_far, self._constant(1))
                result = self._call("_==_", result, self._constant(1))
            case "filter":
                start = self._list()
                filters = [body]
                step = self._call("_+_", so_far, self._list(variables[0]))
            case "map" | "transformList":
                start = self._list()
                step = self._call("_+_", so_far, self._list(body))
            case _:
                start = ExprNode("map", self._offset, value=set())
                entry = [variables[0], body] if self._macro == "transformMap" else [body]
                step = self._call("cel.@mapInsert", so_far, *entry)
        if filters:
            step = self._call("_?_:_", filters[0], step, self._variable(ACCUMULATOR))
        return ExprNode("fold", self._offset, ACCUMULATOR, names, [target, start, condition, step, result])

    def optional_map(self, target: ExprNode, variable: ExprNode, result: ExprNode) -> ExprNode:
        # The target is needed twice. Copies of it would double the tree with each call of a chain.
        name = target.name if target.kind == "ident" else OPTIONAL_TARGET
        offset = target.offset if target.kind == "ident" else self._offset
        has_value = self._method("hasValue", ExprNode("ident", offset, name))
        value = self._method("value", ExprNode("ident", offset, name))
        mapped = self.binding(self.variable_name(variable), value, result)
        if self._macro == "optMap":
            mapped = self._call("optional.of", mapped)
        choice = self._call("_?_:_", has_value, mapped, self._call("optional.none"))
        return choice if target.kind == "ident" else self.binding(name, target, choice)

    def sort_by(self, items: ExprNode, variable: ExprNode, key: ExprNode) -> ExprNode:
        """Sorts the items by the list `items.map(variable, key)`."""
        if items.kind in ("const", "map", "message"):
            why = "sortBy can only be applied to a list, identifier, comprehension, call or select expression"
            raise SourceError(items.offset, why)
        if variable.kind != "ident":
            raise SourceError(variable.offset, "argument is not an identifier")
        keys = _Expansion("map", self._offset).loop(self._variable(_UNSORTED), [variable], [key])
        sorting = self._method("@sortByAssociatedKeys", self._variable(_UNSORTED), keys)
        return self.binding(_UNSORTED, items, sorting)

    def _constant(self, value: int) -> ExprNode:
        return ExprNode("const", self._offset, value=value)

    def _variable(self, name: str) -> ExprNode:
        return ExprNode("ident", self._offset, name)

    def _list(self, *items: ExprNode) -> ExprNode:
        return ExprNode("list", self._offset, value=set(), args=list(items))

    def _call(self, function: str, *arguments: ExprNode) -> ExprNode:
        return ExprNode("call", self._offset, function, value=False, args=list(arguments))

    def _method(self, function: str, *arguments: ExprNode) -> ExprNode:
        return ExprNode("call", self._offset, function, value=True, args=list(arguments))
