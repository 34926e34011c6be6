"""kubectl's JSONPath templates: text, `{.a.b}`, `[0]`, `[*]`, `..name`, `[?(@.a=="b")]`, `{range}` … `{end}`.

As in Go's templates, the text between a pair of braces is an *action*. A missing field prints nothing.
"""

import json
import math
import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from itertools import takewhile
from typing import Any

from orchestra.base.errors import UsageError

# A field's name. A backslash escapes the next character, as in `kubernetes\.io/hostname`.
_FIELD = re.compile(r"(?:\\.|[^\s.\[\]{}()'\"=<>!,|&])+")
# The text within `?(` and `)`: the left operand, and optionally an operator and the right operand.
_FILTER = re.compile(r"^\s*(.+?)\s*(?:(==|!=|<=|>=|<|>)\s*(.+?)\s*)?$", re.S)
_RANGE_DEPTH_MAX = 64
_TEMPLATE_LENGTH_MAX = 64 * 1024


@dataclass(slots=True)
class _Step:
    """One step of a path. For example, `.items[0]` has the step "field" and then the step "index"."""

    # The kinds, each with its `value`:
    #   "field": the name             "index": the number       "slice": a slice object
    #   "all" (`*`): None             "deep" (`..`): None       "union": a list of steps
    #   "literal": the constant       "filter": (left path, operator or None, right path or None)
    kind: str
    value: Any = None


Path = list[_Step]


@dataclass(slots=True)
class _Node:
    """A piece of a template: plain text, an action with paths such as `{.a .b}`, or a range with a body."""

    text: str = ""
    paths: list[Path] = field(default_factory=list)
    body: "list[_Node] | None" = None


def _parse_error(template: str, why: str) -> UsageError:
    return UsageError(f"error parsing jsonpath {template}, {why}")


class _Reader:
    """Parses the text of a template into nodes."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.position = 0

    def fail(self, why: str) -> UsageError:
        return _parse_error(self.text, why)

    def template(self, in_range: bool = False, depth: int = 0) -> list[_Node]:
        """Parses nodes up to the end of the text or, with `in_range`, up to the matching `{end}`."""
        nodes: list[_Node] = []
        if depth > _RANGE_DEPTH_MAX:
            raise self.fail("ranges are nested too deep")
        while self.position < len(self.text):
            start = self.text.find("{", self.position)
            if start < 0:
                nodes.append(_Node(self.text[self.position :]))
                self.position = len(self.text)
                break
            if start > self.position:
                nodes.append(_Node(self.text[self.position : start]))
            self.position = start + 1
            action = self.action().strip()
            if action == "end":
                if not in_range:
                    raise self.fail("an {end} without a {range}")
                return nodes
            if re.match(r"range\s", action):
                paths = [parse_path(action[5:].strip(), self.text)]
                nodes.append(_Node(paths=paths, body=self.template(in_range=True, depth=depth + 1)))
            else:
                nodes.append(_Node(paths=[parse_path(part, self.text) for part in _split_action(action)]))
        if in_range:
            raise self.fail("a {range} without an {end}")
        return nodes

    def action(self) -> str:
        """Consumes an action, and returns its text without the closing brace. Quoted braces do not count."""
        quote = ""
        start = self.position
        while self.position < len(self.text):
            character = self.text[self.position]
            self.position += 1
            if quote:
                if character == "\\":
                    self.position += 1
                elif character == quote:
                    quote = ""
            elif character in "'\"":
                quote = character
            elif character == "}":
                return self.text[start : self.position - 1]
        raise self.fail("unclosed action")


def _split_action(action: str) -> list[str]:
    """Splits an action at spaces outside quotes and brackets."""
    parts = []
    piece = ""
    quote = ""
    depth = 0
    is_escaped = False
    for character in action:
        if is_escaped:
            is_escaped = False
        elif quote:
            is_escaped = character == "\\"
            quote = "" if character == quote else quote
        elif character in "'\"":
            quote = character
        elif character in "[(":
            depth += 1
        elif character in ")]":
            depth -= 1
        elif character.isspace() and not depth:
            if piece:
                parts.append(piece)
            piece = ""
            continue
        piece += character
    return [*parts, piece] if piece else parts


def parse_path(text: str, template: str = "") -> Path:
    """Parses one path. `template` is the surrounding text, for error messages. Raises: UsageError."""
    template = template or text
    if text[:1] in "'\"" and text[-1:] == text[:1] and len(text) > 1:
        return [_Step("literal", _unquote(text))]
    rest = text.removeprefix("$").removeprefix("@")
    steps: Path = []
    while rest:
        if rest.startswith(".."):
            steps.append(_Step("deep"))
            # Keep one dot before a name: `..name` continues as `.name`, and `..[0]` as `[0]`.
            rest = rest[1:] if rest[2:3] != "[" else rest[2:]
        elif rest.startswith("["):
            end = _closing_bracket(rest, template)
            steps.append(_parse_brackets(rest[1:end].strip(), template))
            rest = rest[end + 1 :]
        elif rest.startswith(".") or not steps:
            rest = rest.removeprefix(".")
            if rest.startswith("*"):
                steps.append(_Step("all"))
                rest = rest[1:]
            elif match := _FIELD.match(rest):
                steps.append(_Step("field", re.sub(r"\\(.)", r"\1", match[0])))
                rest = rest[match.end() :]
            elif rest and not rest.startswith("["):
                raise _parse_error(template, f'"{rest}" is not a field')
        else:
            raise _parse_error(template, f'unexpected "{rest}"')
    return steps


def _unquote(text: str) -> str:
    """Removes the single or double quotes around a string, and decodes its backslash escapes."""
    if text.startswith('"'):
        try:
            return str(json.loads(text))
        except ValueError:
            pass
    return text[1:-1].replace("\\n", "\n").replace("\\t", "\t").replace("\\'", "'")


def _closing_bracket(text: str, template: str) -> int:
    """Returns the index of the `]` that matches the `[` at the start of `text`."""
    depth = 0
    quote = ""
    for index, character in enumerate(text):
        if quote:
            quote = "" if character == quote else quote
        elif character in "'\"":
            quote = character
        elif character == "[":
            depth += 1
        elif character == "]":
            depth -= 1
            if not depth:
                return index
    raise _parse_error(template, "unterminated array")


def _parse_brackets(text: str, template: str) -> _Step:
    """Parses the text between square brackets."""
    if text == "*":
        return _Step("all")
    if text.startswith("?(") and text.endswith(")"):
        match = _FILTER.match(text[2:-1])
        if match is None:
            raise _parse_error(template, f"the filter {text} cannot be read")
        left, operator, right = match.groups()
        sides = [
            _parse_operand(left, template),
            _parse_operand(right, template) if right is not None else None,
        ]
        return _Step("filter", (sides[0], operator, sides[1]))
    if not text:
        # As in kubectl, `[]` is the first item.
        return _Step("index", 0)
    if re.fullmatch(r"-?\d{1,9}", text):
        return _Step("index", int(text))
    if re.fullmatch(r"(-?\d{0,9}):(-?\d{0,9})(:\d{0,9})?", text):
        numbers = [int(part) if part else None for part in text.split(":")]
        if len(numbers) == 3 and numbers[2] == 0:
            raise _parse_error(template, "a slice's step must not be 0")
        return _Step("slice", slice(*numbers))
    if text[:1] in "'\"" and text[-1:] == text[:1] and "," not in text:
        return _Step("field", _unquote(text))
    if "," in text:
        return _Step("union", [_parse_brackets(part.strip(), template) for part in text.split(",")])
    raise _parse_error(template, f"invalid array index {text}")


def _parse_operand(text: str, template: str) -> Path:
    """Parses one operand of a filter's comparison."""
    if text.startswith(("@", "$", ".", "'", '"')):
        return parse_path(text, template)
    try:
        return [_Step("literal", json.loads(text))]
    except ValueError:
        raise _parse_error(template, f"unrecognized identifier {text}") from None


def _members(value: Any) -> Collection[Any]:
    """Returns the values of an object or the items of an array. A scalar has none."""
    if isinstance(value, dict):
        return value.values()
    return value if isinstance(value, list) else ()


def _descendants(value: Any) -> Iterator[Any]:
    """Yields a value and everything nested in it, in document order."""
    stack = [value]
    while stack:
        found = stack.pop()
        yield found
        stack.extend(reversed(list(_members(found))))


class Search:
    """Evaluates paths with a limit on the values visited, since `..*..*..*` can take extremely long.

    After it has visited `visits_max` values in total, over all calls, it finds nothing more.
    """

    def __init__(self, visits_max: float = math.inf) -> None:
        self._visits_left = visits_max

    def find(self, steps: Path, value: Any) -> list[Any]:
        """Returns all values that the path `steps` selects in `value`."""
        found = [value]
        for step in steps:
            inner = (one for outer in found for one in self._apply_step(step, outer))
            found = list(takewhile(self._may_visit, inner))
        return found

    def _may_visit(self, _: Any) -> bool:
        self._visits_left -= 1
        return self._visits_left >= 0

    def _apply_step(self, step: _Step, value: Any) -> Iterator[Any]:
        if step.kind == "literal":
            yield step.value
        elif step.kind == "field":
            if isinstance(value, dict) and step.value in value:
                yield value[step.value]
        elif step.kind == "all":
            yield from _members(value)
        elif step.kind == "deep":
            yield from _descendants(value)
        elif step.kind == "union":
            for part in takewhile(self._may_visit, step.value):
                yield from self._apply_step(part, value)
        elif step.kind == "filter":
            items = takewhile(self._may_visit, _members(value))
            yield from (item for item in items if self._passes_filter(step.value, item))
        elif isinstance(value, list):
            if step.kind == "slice":
                yield from value[step.value]
            elif -len(value) <= step.value < len(value):
                yield value[step.value]

    def _passes_filter(self, condition: tuple[Path, str | None, Path | None], item: Any) -> bool:
        """Whether an item passes a filter. A filter without an operator tests that its path exists."""
        left, operator, right = condition
        found = self.find(left, item)
        if operator is None or right is None:
            return bool(found)
        other = self.find(right, item)
        if not found or not other:
            return False
        a = found[0]
        b = other[0]
        if operator == "==":
            return bool(a == b)
        if operator == "!=":
            return bool(a != b)
        try:
            return bool({"<": a < b, "<=": a <= b, ">": a > b, ">=": a >= b}[operator])
        except TypeError:
            return False


def find(steps: Path, value: Any) -> list[Any]:
    """Returns all values that the path `steps` selects in `value`, however many it has to visit."""
    return Search().find(steps, value)


def format_value(value: Any) -> str:
    """Formats a value: a string as it is, and others as JSON with <, > and & escaped, as Go does."""
    if isinstance(value, str):
        return value
    if value is None:
        return ""
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
    return text.replace("<", "\\u003c").replace(">", "\\u003e").replace("&", "\\u0026")


class Template:
    """A parsed template."""

    def __init__(self, text: str) -> None:
        if len(text) > _TEMPLATE_LENGTH_MAX:
            raise UsageError(f"the jsonpath is longer than {_TEMPLATE_LENGTH_MAX} characters")
        self._nodes = _Reader(text).template()

    def fill(self, data: Any) -> str:
        """Returns the template's output for one object or list."""
        return "".join(_render(self._nodes, data))

    def values(self, data: Any) -> list[Any]:
        """Returns the values that the template's paths select, for `-o jsonpath-as-json`."""
        return [value for node in self._nodes for steps in node.paths for value in find(steps, data)]


def _render(nodes: list[_Node], data: Any) -> Iterator[str]:
    for node in nodes:
        if node.body is not None:
            for item in find(node.paths[0], data):
                yield from _render(node.body, item)
        elif node.paths:
            for steps in node.paths:
                yield " ".join(format_value(value) for value in find(steps, data))
        else:
            yield node.text


def relaxed_path(text: str) -> Path:
    """Parses a path as --sort-by and custom-columns accept it: `a.b`, `.a.b` or `{.a.b}`."""
    inner = text.strip()
    if inner.startswith("{") and inner.endswith("}"):
        inner = inner[1:-1].strip()
    return parse_path(inner, text)
