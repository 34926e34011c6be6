"""Substitutes variables such as `$TAG` and `${TAG:-latest}` in the values of Compose files and env files.

It applies to each Compose file before that file is merged with others, and to each value of an env file that
is not in single quotes.
"""

import re
from collections.abc import Callable, Mapping
from typing import TypeAlias

from orchestra.features.compose.loading.context import LoadContext
from orchestra.features.compose.project import KeyPath
from orchestra.objects.syntax.tree import Location, TreeNode

NESTING_MAX = 20

# Returns the value of a variable, or None if it is not set.
Lookup: TypeAlias = Callable[[str], str | None]

_NAME = "[A-Za-z_][A-Za-z0-9_]*"
# The last alternative matches the start of an invalid expression. Any other "$" is an ordinary character.
_EXPRESSION = re.compile(
    rf"\$(?:(?P<dollar>\$)|(?P<bare>{_NAME})|\{{(?P<braced>{_NAME})(?:\}}|(?P<operator>:?[-+?]))|\{{)"
)
# Docker Compose skips the character after an opening brace when it counts braces.
_BRACE = re.compile(r"\{.?|\}|\n")


def lookup_in(context: LoadContext, environment: Mapping[str, str]) -> Lookup:
    """Returns the lookup for a set of variables. On Windows, the case of their names does not matter."""
    if not context.paths.is_windows:
        return environment.get
    by_upper_case = {name.upper(): value for name, value in environment.items()}
    return lambda name: environment.get(name, by_upper_case.get(name.upper()))


def interpolate_tree(context: LoadContext, node: TreeNode, lookup: Lookup, path: KeyPath = ()) -> TreeNode:
    """Substitutes the variables in all strings of a tree, but not in its keys."""
    if isinstance(node.value, dict):
        members = node.value.items()
        return node.derive(
            {key: interpolate_tree(context, each, lookup, (*path, key)) for key, each in members}
        )
    if isinstance(node.value, list):
        items = enumerate(node.value)
        return node.derive([interpolate_tree(context, each, lookup, (*path, index)) for index, each in items])
    if isinstance(node.value, str) and "$" in node.value:
        values = []

        def recording_lookup(name: str) -> str | None:
            values.append(lookup(name))
            return values[-1]

        text = interpolate(context, node.value, recording_lookup, node.location, path)
        # A default is written in the file, like any other value.
        return node.substituted(text, node.value) if any(values) else node.derive(text)
    return node


def interpolate(
    context: LoadContext, text: str, lookup: Lookup, location: Location, path: KeyPath = ()
) -> str:
    """Substitutes the variables in one text. After an error, which it records, it returns ""."""
    try:
        return _Substitution(context, lookup, location, path).expand(text, depth=0)
    except ValueError as error:
        context.error(location, str(error), path)
        return ""


class _Substitution:
    """Expands the expressions of one value. Its methods raise ValueError with a message for the user."""

    def __init__(self, context: LoadContext, lookup: Lookup, location: Location, path: KeyPath) -> None:
        self._context = context
        self._lookup = lookup
        self._location = location
        self._path = path

    def expand(self, text: str, depth: int) -> str:
        if depth > NESTING_MAX:
            raise ValueError(f"variables are nested more than {NESTING_MAX} levels deep")
        parts = []
        position = 0
        while match := _EXPRESSION.search(text, position):
            parts.append(text[position : match.start()])
            position = match.end()
            name = match["bare"] or match["braced"]
            if match["dollar"]:
                value = "$"
            elif not name:
                raise ValueError(
                    '"${" must be followed by a name and "}" or ":-"; write "$$" for a dollar sign'
                )
            elif match["operator"]:
                end = self._closing_brace(text, position, name)
                value = self._apply(name, match["operator"], text[position:end], depth)
                position = end + 1
            else:
                value = self._value_or_blank(name)
            self._context.count_against_limits(self._location, values=1, characters=len(value))
            parts.append(value)
        parts.append(text[position:])
        return "".join(parts)

    def _closing_brace(self, text: str, start: int, name: str) -> int:
        """Returns the index of the brace that ends an expression, or else of the last one on its line."""
        open_braces = 1
        last = -1
        for brace in _BRACE.finditer(text, start):
            if brace[0] == "\n":
                break
            self._context.count_against_limits(self._location, values=1)
            if brace[0].endswith("}"):
                last = brace.end() - 1
            open_braces += -1 if brace[0] == "}" else 1
            if open_braces == 0:
                break
        if last < 0:
            raise ValueError(f'"${{{name}" lacks its closing "}}"; write "$$" for a dollar sign')
        return last

    def _apply(self, name: str, operator: str, argument: str, depth: int) -> str:
        value = self._lookup(name)
        # With a colon, an empty variable counts as unset.
        is_set = bool(value) if operator.startswith(":") else value is not None
        if operator.endswith("+"):
            return self.expand(argument, depth + 1) if is_set else ""
        if is_set:
            return value or ""
        expanded = self.expand(argument, depth + 1)
        if operator.endswith("-"):
            return expanded
        advice = expanded or "set it in the environment or in .env"
        raise ValueError(f"the required variable {name} has no value: {advice}")

    def _value_or_blank(self, name: str) -> str:
        value = self._lookup(name)
        if value is None and name not in self._context.unset_variables:
            self._context.unset_variables.add(name)
            self._context.warn(self._location, f"the variable {name} is not set, so it is empty", self._path)
        return value or ""
