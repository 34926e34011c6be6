"""Finds where long chains can be cut, such as `a + b + c`, `a.f().g()` and `a ? b : c ? d : e`.

The library's parser counts each link of a chain as a level, and stops at 32. So it gets such an expression in
pieces, each of which is a whole expression.
"""

import re
from collections.abc import Iterator
from dataclasses import field
from typing import Final

from orchestra.base.records import dataclass

# The start and the end of a piece in the expression.
Span = tuple[int, int]

_LINKS_OF_PIECE: Final = 6
_TOKEN: Final = re.compile(
    r"""(?P<comment>//[^\n]*+)
    |(?P<operand>
        (?:[bB]?[rR]|[rR][bB])(?P<raw>"{3}|'{3}|["'`]).*?(?:(?P=raw)|\Z)
        |[bB]?(?P<quote>"{3}|'{3}|["'`])(?:(?!(?P=quote))\\?+.)*+(?P=quote)?
        |(?:\d*+\.)?\d++[eE][+-]\d++|\d*+\.\d\w*+|(?!in\b)\w++)
    |[<>=!]=|&&|\|\||in|\S""",
    re.VERBOSE | re.DOTALL,
)
_SIGNED: Final = re.compile(r"-\s*+\.?\d\w*+(?<![uU])")
# From the weakest operators to the strongest. The library does not count those of level 0.
_LEVELS: Final = {
    operator: level
    for level, operators in enumerate((", ? : && ||", "< <= > >= == != in", "+ -", "* / %", "."))
    for operator in operators.split()
}
_MEMBER: Final = _LEVELS["."]


@dataclass(slots=True)
class _Brackets:
    """What is open between a pair of brackets."""

    # By level: the start of the current chain, and its links so far.
    chains: dict[int, list[int]] = field(default_factory=dict)
    # The start of each `else` of the current chain of conditions.
    branches: list[int] = field(default_factory=list)
    awaits_else: bool = False

    def begin(self, at: int, levels: int) -> None:
        """An operand starts here. It is the first one of each chain that has none yet."""
        for level in range(1, levels + 1):
            self.chains.setdefault(level, [at, 0])

    def link(self, operator: str, at: int) -> Iterator[Span]:
        """Takes an operator that follows an operand."""
        level = _LEVELS[operator]
        self.chains = {each: chain for each, chain in self.chains.items() if each <= level}
        if chain := self.chains.get(level):
            chain[1] += 1
            if chain[1] % _LINKS_OF_PIECE == 0:
                yield chain[0], at
        elif operator == "?":
            self.awaits_else = True
        elif operator == ":" and self.awaits_else:
            self.awaits_else = False
            self.branches.append(at + 1)
        elif operator in (",", ":"):
            yield from self.end(at)

    def end(self, at: int) -> Iterator[Span]:
        """An expression ends here."""
        yield from ((start, at) for start in self.branches[_LINKS_OF_PIECE::_LINKS_OF_PIECE])
        self.branches = []


def pieces(text: str) -> Iterator[Span]:
    """The pieces of an expression. Two of them are apart, or one is within the other."""
    open_ = [_Brackets()]
    follows_operand = False
    for found in _TOKEN.finditer(text):
        token = found[0]
        at = found.start()
        inner = open_[-1]
        if found["comment"]:
            continue
        if token in (")", "]", "}") and len(open_) > 1:
            yield from open_.pop().end(at)
        elif follows_operand and token in _LEVELS:
            yield from inner.link(token, at)
        elif token != "?":
            # A sign belongs to a number, and otherwise applies to a whole chain of members.
            is_unary = token == "!" or (token == "-" and not _SIGNED.match(text, at))
            inner.begin(at, _MEMBER - is_unary)
            if token in ("(", "[", "{"):
                open_.append(_Brackets())
        follows_operand = bool(found["operand"]) or token in (")", "]", "}")
    yield from open_[0].end(len(text))
