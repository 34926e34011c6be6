"""Runs a Go template on a JSON value, for `-o go-template`.

It counts the evaluation steps, so that no template runs forever. The terms (action, pipeline, dot) are those
of Go's text/template.
"""

from collections import ChainMap
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Any, Final, NamedTuple

from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.printing.go_template.formats import format_value, type_name
from orchestra.cli.printing.go_template.functions import FUNCTIONS
from orchestra.cli.printing.go_template.parsing import Action, Body, Operand, Parser, Pipeline, check_depth
from orchestra.cli.printing.go_template.tokens import Scanner, TemplateError

STEPS_MAX: Final = 10_000_000
# A string costs one more step for this many characters, so that the limit on steps also bounds the memory.
_CHARACTERS_PER_STEP: Final = 16


class GoTemplate:
    """A parsed template, which `fill` can render any number of times.

    Raises: UsageError if the text is not a valid template.
    """

    def __init__(self, text: str) -> None:
        self._text = text
        scanner = Scanner(text)
        parser = Parser(scanner)
        try:
            self._body = parser.parse()
            self._named_templates = parser.named_templates
        except TemplateError as error:
            raise UsageError(
                f"cannot parse the template at {self._line_and_column(scanner.offset)}: {error}"
            ) from None

    def fill(self, data: Any, steps: int = STEPS_MAX) -> str:
        """Returns the template's output for `data`.

        Output bytes that are not valid UTF-8 appear as surrogates, so encode it with "surrogateescape".

        Raises: OrchestraError if the template does not fit the data, or takes more than `steps` steps.
        """
        run = _Run(self._named_templates, steps)
        try:
            run.body(self._body, _Scope(dot=data, variables=ChainMap({"$": data}), depth=0))
        except TemplateError as error:
            raise OrchestraError(
                f"cannot fill the template at {self._line_and_column(run.offset)}: {error}"
            ) from None
        return "".join(run.output)

    def _line_and_column(self, offset: int) -> str:
        lines = self._text[:offset].split("\n")
        return f"line {len(lines)}, column {len(lines[-1]) + 1}"


class _Scope(NamedTuple):
    """What an action sees: the value of `.`, the variables, and how deeply it is nested."""

    dot: Any
    variables: ChainMap[str, Any]
    depth: int

    def inner(self, dot: Any) -> "_Scope":
        return _Scope(dot, self.variables.new_child(), self.depth)

    def variables_with(self, name: str) -> Any:
        """Returns the innermost dictionary of variables that has this variable."""
        for each in self.variables.maps:
            if name in each:
                return each
        raise TemplateError(f"undefined variable {name:.40}")


class _Run:
    """One run of a template, which collects the output and counts the steps.

    The methods that run actions return "break" or "continue" if they meet that action, and otherwise "".
    """

    def __init__(self, named: Mapping[str, Body], steps: int) -> None:
        self.output: list[str] = []
        # The offset of the current action in the template's text, for error messages.
        self.offset = 0
        self._named_templates = named
        self._steps_left = steps

    def _count(self, value: Any = None, *, recursive: bool = False) -> None:
        """Counts one step, and more for a long string. `recursive` also counts each nested key and item."""
        self._steps_left -= 1 + (len(value) // _CHARACTERS_PER_STEP if isinstance(value, str) else 0)
        if self._steps_left < 0:
            raise TemplateError("it takes too many steps, or makes too much text")
        if recursive and isinstance(value, list | dict):
            for item in chain(value, value.values()) if isinstance(value, dict) else value:
                self._count(item, recursive=True)

    def _write(self, value: Any) -> None:
        self._count(value, recursive=True)
        self.output.append("<no value>" if value is None else format_value(value))

    def body(self, body: Body, scope: _Scope) -> str:
        # Limits the nesting, so that a recursive template cannot overflow Python's stack.
        check_depth(scope.depth)
        self._count()
        scope = scope._replace(depth=scope.depth + 1)
        for part in body:
            if isinstance(part, str):
                self._write(part)
            elif jump := self._action(part, scope):
                return jump
        return ""

    def _action(self, action: Action, scope: _Scope) -> str:
        self.offset = action.offset
        keyword = action.keyword
        if keyword in ("break", "continue"):
            return keyword
        if keyword in ("if", "with", "range"):
            scope = scope.inner(scope.dot)
        value = self._pipeline(action.pipeline, scope)
        if keyword == "range":
            return self._range(action, value, scope)
        if keyword == "template":
            if action.name not in self._named_templates:
                raise TemplateError(f"template {action.name[:40]!r} not defined")
            return self.body(
                self._named_templates[action.name], _Scope(value, ChainMap({"$": value}), scope.depth)
            )
        if keyword:
            # It is `if` or `with`.
            dot = value if value and keyword == "with" else scope.dot
            return self.body(action.body if value else action.otherwise, scope._replace(dot=dot))
        # An action that assigns to variables, such as `{{$x := 1}}`, prints nothing.
        if not action.pipeline.variables:
            self._write(value)
        return ""

    def _range(self, action: Action, value: Any, scope: _Scope) -> str:
        is_empty = True
        for key, item in _entries(value):
            is_empty = False
            # `range $item := ...` sets one variable, and `range $key, $item := ...` sets two.
            for name, each in zip(reversed(action.pipeline.variables), (item, key), strict=False):
                scope.variables_with(name)[name] = each
            if self.body(action.body, scope.inner(item)) == "break":
                break
        return self.body(action.otherwise, scope) if is_empty else ""

    def _pipeline(self, pipeline: Pipeline, scope: _Scope) -> Any:
        value = None
        piped = list[Operand]()
        # The commands are separated by `|`. Each one gets the previous result as its last argument.
        for first, *rest in pipeline.commands:
            value = self._value(first, scope, rest + piped)
            piped = [Operand("constant", value)]
        for name in pipeline.variables:
            (scope.variables if pipeline.declares else scope.variables_with(name))[name] = value
        return value

    def _value(self, operand: Operand, scope: _Scope, arguments: Sequence[Operand] = ()) -> Any:
        kind, value, fields = operand
        if kind == "function":
            value = self._call(value, arguments, scope)
        elif arguments:
            raise TemplateError("only a function takes arguments")
        elif kind == "pipeline":
            value = self._pipeline(value, scope)
        elif kind != "constant":
            value = scope.dot if kind == "dot" else scope.variables_with(value)[value]
        for field in fields:
            if value is None:
                break
            if not isinstance(value, dict):
                raise TemplateError(f"can't evaluate field {field:.40} in type {type_name(value)}")
            value = value.get(field)
        self._count(value)
        return value

    def _call(self, name: str, arguments: Sequence[Operand], scope: _Scope) -> Any:
        if name in ("and", "or") and arguments:
            # As in Go, the result is the first argument that decides the outcome, or else the last one.
            for argument in arguments:
                value = self._value(argument, scope)
                if bool(value) == (name == "or"):
                    break
            return value
        # The parser has refused unknown names, so None means `and` or `or` without arguments.
        function = FUNCTIONS.get(name)
        if function is None or not function.arguments_min <= len(arguments) <= function.arguments_max:
            raise TemplateError(f"wrong number of arguments for {name}: {len(arguments)}")
        values = [self._value(argument, scope) for argument in arguments]
        self._count(values, recursive=function.reads_all)
        try:
            return function.call(*values)
        except TemplateError as error:
            raise TemplateError(f"error calling {name}: {error}") from None


def _entries(value: Any) -> Iterable[tuple[Any, Any]]:
    if isinstance(value, dict):
        return sorted(value.items())
    if value is None or isinstance(value, list):
        return enumerate(value or ())
    if type(value) is int:
        return enumerate(range(value))
    raise TemplateError(f"range can't iterate over a {type_name(value)}")
