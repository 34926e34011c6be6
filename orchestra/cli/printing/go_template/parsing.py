"""Parses the tokens of a Go template (`-o go-template`) into a tree of text and actions.

The terms (action, pipeline, command, dot) are those of Go's text/template.
"""

from collections import deque
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from orchestra.cli.printing.go_template.functions import FUNCTIONS
from orchestra.cli.printing.go_template.tokens import Scanner, TemplateError, Token, parse_constant

DEPTH_MAX: Final = 50
# What `_peek` and `_next` return once the current action has no tokens left.
_END: Final = Token(kind="", text="}}")
_CONSTANTS: Final = {"true": True, "false": False, "nil": None}


class Operand(NamedTuple):
    """One value or function in a command, such as `.a.b`, `$x`, `"text"` or `(len .items)`."""

    # One of "constant", "dot", "variable", "function" and "pipeline".
    kind: str
    # The constant, the name of the variable or the function, or the Pipeline in parentheses.
    value: Any = None
    # The keys to follow from the operand's value: `a` and `b` in `$x.a.b`.
    fields: Sequence[str] = ()


class Pipeline(NamedTuple):
    """A chain of commands in which each passes its result to the next, such as `$a := one | other`."""

    commands: Sequence[Sequence[Operand]] = ()
    # The variables that get the result.
    variables: Sequence[str] = ()
    # True for `:=`, which declares the variables, and False for `=`, which assigns to existing ones.
    declares: bool = False


class Action(NamedTuple):
    """The content between `{{` and `}}`, together with the parts of the template that it encloses."""

    # A word such as "if" or "range", or "" for an action that only prints or assigns its pipeline.
    keyword: str
    # The action's offset in the template's text, for error messages.
    offset: int
    pipeline: Pipeline = Pipeline()
    body: Sequence["str | Action"] = ()
    # The part after `{{else}}`.
    otherwise: Sequence["str | Action"] = ()
    # The name of the template that a `template` action calls.
    name: str = ""


Body = Sequence[str | Action]


class Parser:
    """Parses one template by recursive descent. Its methods raise TemplateError for invalid syntax."""

    def __init__(self, scanner: Scanner) -> None:
        # The templates that `define` and `block` have declared, by name.
        self.named_templates: dict[str, Body] = {}
        self._scanner = scanner
        self._parts = scanner.parts()
        # The remaining tokens of the current action.
        self._tokens: deque[Token] = deque()

    def parse(self) -> Body:
        """Parses the whole template, and returns its body."""
        body, ending = self._body(depth=0, in_loop=False)
        if ending:
            raise TemplateError(f"unexpected {{{{{ending}}}}}")
        return body

    def _peek(self, ahead: int = 0) -> Token:
        return self._tokens[ahead] if ahead < len(self._tokens) else _END

    def _next(self) -> Token:
        return self._tokens.popleft() if self._tokens else _END

    def _take(self, *texts: str) -> str:
        """Consumes the next token and returns its text if that is one of `texts`. Otherwise returns ""."""
        return self._next().text if self._peek().text in texts else ""

    def _expect(self, text: str = _END.text) -> None:
        """Consumes the token `text`. By default, checks that the current action has no tokens left."""
        if not self._take(text):
            raise TemplateError(f"expected {text} in place of {self._peek().text:.40}")

    def _body(self, depth: int, *, in_loop: bool) -> tuple[Body, str]:
        """Parses text and actions. Returns them, and what ended them: "else", "end", or "" (end of input)."""
        check_depth(depth)
        body: list[str | Action] = []
        for part in self._parts:
            if isinstance(part, str):
                body.append(part)
                continue
            self._tokens = deque(part)
            if ending := self._take("else", "end"):
                return body, ending
            body.append(self._action(depth + 1, in_loop=in_loop))
        return body, ""

    def _expect_end(self, body: Body, ending: str) -> Body:
        """Checks that `{{end}}` has ended a body, and returns the body."""
        if ending != "end":
            raise TemplateError("{{end}} is missing")
        self._expect()
        return body

    def _action(self, depth: int, *, in_loop: bool) -> str | Action:
        offset = self._scanner.offset
        if keyword := self._take("define", "block", "template"):
            return self._named_template_action(keyword, offset, depth)
        if keyword := self._take("break", "continue"):
            if not in_loop:
                raise TemplateError(f"{keyword} is outside of a range")
            self._expect()
            return Action(keyword, offset)
        keyword = self._take("if", "with", "range")
        pipeline = self._pipeline(depth, is_range=keyword == "range")
        if not keyword:
            return Action("", offset, pipeline)
        body, ending = self._body(depth, in_loop=in_loop or keyword == "range")
        if ending != "else":
            return Action(keyword, offset, pipeline, self._expect_end(body, ending))
        if keyword != "range" and self._peek().text == keyword:
            # `{{else if ...}}` or `{{else with ...}}`: one `{{end}}` closes both. The nested one consumes it.
            return Action(keyword, offset, pipeline, body, [self._action(depth + 1, in_loop=in_loop)])
        self._expect()
        return Action(keyword, offset, pipeline, body, self._expect_end(*self._body(depth, in_loop=in_loop)))

    def _named_template_action(self, keyword: str, offset: int, depth: int) -> str | Action:
        if self._peek().kind != "string":
            raise TemplateError(f"{keyword} needs a name in quotes")
        name = parse_constant(self._next())
        pipeline = self._pipeline(depth) if self._tokens and keyword != "define" else Pipeline()
        self._expect()
        if keyword != "template":
            self.named_templates[name] = self._expect_end(*self._body(depth, in_loop=False))
        return "" if keyword == "define" else Action("template", offset, pipeline, name=name)

    def _pipeline(self, depth: int, end: str = _END.text, *, is_range: bool = False) -> Pipeline:
        check_depth(depth)
        variables = []
        operator = ""
        # Look ahead for `$a :=` or `$a =`, and in a range also for `$a, $b :=`. Each variable and the `,` or
        # operator after it are two tokens.
        has_two_variables = is_range and self._peek().kind == "variable" and self._peek(1).text == ","
        variable_count = 2 if has_two_variables else 1
        last_variable_index = 2 * (variable_count - 1)
        is_variable = self._peek(last_variable_index).kind == "variable"
        if is_variable and self._peek(last_variable_index + 1).text in (":=", "="):
            for _ in range(variable_count):
                variables.append(self._next().text)
                operator = self._next().text
        commands = [self._command(depth)]
        while self._take("|"):
            commands.append(self._command(depth))
        self._expect(end)
        return Pipeline(commands, variables, declares=operator == ":=")

    def _command(self, depth: int) -> list[Operand]:
        operands: list[Operand] = []
        while not operands or (self._peek().follows_space and self._peek().text not in ("|", ")", _END.text)):
            operand = self._term(depth)
            fields = list(operand.fields)
            while self._peek().kind == "field" and not self._peek().follows_space:
                fields.append(self._next().text[1:])
            operands.append(operand._replace(fields=fields))
        return operands

    def _term(self, depth: int) -> Operand:
        kind, text, _ = token = self._next()
        if kind in ("string", "character", "number"):
            return Operand("constant", parse_constant(token))
        if text in _CONSTANTS:
            return Operand("constant", _CONSTANTS[text])
        if text.startswith("."):
            return Operand("dot", fields=[text[1:]] if kind == "field" else ())
        if text == "(":
            return Operand("pipeline", self._pipeline(depth + 1, ")"))
        # `and` and `or` are not in FUNCTIONS, because `template.py` evaluates their arguments lazily.
        if kind == "variable" or text in FUNCTIONS or text in ("and", "or"):
            return Operand("function" if kind == "word" else kind, text)
        raise TemplateError(
            f'function "{text:.40}" not defined' if kind == "word" else f"missing value before {text}"
        )


def check_depth(depth: int) -> None:
    """Raises TemplateError if a template is nested too deeply, before Python's stack overflows."""
    if depth > DEPTH_MAX:
        raise TemplateError(f"it is nested more than {DEPTH_MAX} levels deep")
