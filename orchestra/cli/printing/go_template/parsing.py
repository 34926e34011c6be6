"""Parses a template's tokens into a tree of text and actions, which template.py runs."""

from collections import deque
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from orchestra.cli.printing.go_template.functions import FUNCTIONS
from orchestra.cli.printing.go_template.tokens import Mistake, Scanner, Token, constant

DEPTH_MAX: Final = 50
_END: Final = Token("", "}}")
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
    """What stands between `{{` and `}}`, together with the parts of the template that it encloses."""

    # A word such as "if" or "range", or "" for an action that only prints or assigns its pipeline.
    keyword: str
    # The action's offset in the template's text, for error messages.
    at: int
    pipeline: Pipeline = Pipeline()
    body: Sequence["str | Action"] = ()
    # The part after `{{else}}`.
    otherwise: Sequence["str | Action"] = ()
    # The name of the template that a `template` action calls.
    name: str = ""


Body = Sequence[str | Action]


class Parser:
    """Parses one template by recursive descent. Its methods raise Mistake for wrong syntax."""

    def __init__(self, scanner: Scanner) -> None:
        # The templates that `define` and `block` have declared, by name.
        self.named: dict[str, Body] = {}
        self._scanner = scanner
        self._parts = scanner.parts()
        self._tokens: deque[Token] = deque()

    def parse(self) -> Body:
        """Parses the whole template, and returns its body."""
        body, ending = self._body(0, in_loop=False)
        if ending:
            raise Mistake(f"unexpected {{{{{ending}}}}}")
        return body

    def _peek(self, ahead: int = 0) -> Token:
        return self._tokens[ahead] if ahead < len(self._tokens) else _END

    def _next(self) -> Token:
        return self._tokens.popleft() if self._tokens else _END

    def _take(self, *texts: str) -> str:
        return self._next().text if self._peek().text in texts else ""

    def _expect(self, text: str = _END.text) -> None:
        if not self._take(text):
            raise Mistake(f"expected {text} in place of {self._peek().text:.40}")

    def _body(self, depth: int, *, in_loop: bool) -> tuple[Body, str]:
        """Parses text and actions. Returns them, and what ended them: "else", "end", or "" at the end."""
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

    def _ended(self, body: Body, ending: str) -> Body:
        if ending != "end":
            raise Mistake("{{end}} is missing")
        self._expect()
        return body

    def _action(self, depth: int, *, in_loop: bool) -> str | Action:
        at = self._scanner.at
        if keyword := self._take("define", "block", "template"):
            return self._named(keyword, at, depth)
        if keyword := self._take("break", "continue"):
            if not in_loop:
                raise Mistake(f"{keyword} is outside of a range")
            self._expect()
            return Action(keyword, at)
        keyword = self._take("if", "with", "range")
        pipeline = self._pipeline(depth, is_range=keyword == "range")
        if not keyword:
            return Action("", at, pipeline)
        body, ending = self._body(depth, in_loop=in_loop or keyword == "range")
        if ending != "else":
            return Action(keyword, at, pipeline, self._ended(body, ending))
        if self._peek().text == keyword != "range":
            return Action(keyword, at, pipeline, body, [self._action(depth + 1, in_loop=in_loop)])
        self._expect()
        return Action(keyword, at, pipeline, body, self._ended(*self._body(depth, in_loop=in_loop)))

    def _named(self, keyword: str, at: int, depth: int) -> str | Action:
        if self._peek().kind != "string":
            raise Mistake(f"{keyword} needs a name in quotes")
        name = constant(self._next())
        pipeline = self._pipeline(depth) if self._tokens and keyword != "define" else Pipeline()
        self._expect()
        if keyword != "template":
            self.named[name] = self._ended(*self._body(depth, in_loop=False))
        return "" if keyword == "define" else Action("template", at, pipeline, name=name)

    def _pipeline(self, depth: int, end: str = _END.text, *, is_range: bool = False) -> Pipeline:
        check_depth(depth)
        variables = []
        sign = ""
        count = 2 if is_range and self._peek().kind == "variable" and self._peek(1).text == "," else 1
        if self._peek(2 * count - 2).kind == "variable" and self._peek(2 * count - 1).text in (":=", "="):
            for _ in range(count):
                variables.append(self._next().text)
                sign = self._next().text
        commands = [self._command(depth)]
        while self._take("|"):
            commands.append(self._command(depth))
        self._expect(end)
        return Pipeline(commands, variables, sign == ":=")

    def _command(self, depth: int) -> list[Operand]:
        operands: list[Operand] = []
        while not operands or (self._peek().is_apart and self._peek().text not in ("|", ")", _END.text)):
            operand = self._term(depth)
            fields = list(operand.fields)
            while self._peek().kind == "field" and not self._peek().is_apart:
                fields.append(self._next().text[1:])
            operands.append(operand._replace(fields=fields))
        return operands

    def _term(self, depth: int) -> Operand:
        kind, text, _ = token = self._next()
        if kind in ("string", "character", "number"):
            return Operand("constant", constant(token))
        if text in _CONSTANTS:
            return Operand("constant", _CONSTANTS[text])
        if text.startswith("."):
            return Operand("dot", fields=[text[1:]] if kind == "field" else ())
        if text == "(":
            return Operand("pipeline", self._pipeline(depth + 1, ")"))
        if kind == "variable" or text in FUNCTIONS or text in ("and", "or"):
            return Operand("function" if kind == "word" else kind, text)
        raise Mistake(
            f'function "{text:.40}" not defined' if kind == "word" else f"missing value before {text}"
        )


def check_depth(depth: int) -> None:
    """Raises Mistake if a template is nested too deeply, before Python's stack overflows."""
    if depth > DEPTH_MAX:
        raise Mistake(f"it is nested more than {DEPTH_MAX} levels deep")
