"""Parses the syntax of nginx's configuration files into a tree of directives, for the snippets of Ingresses.

It splits words, quotes and comments exactly as nginx does, and knows nothing about what a directive means.
The size of the text, the number of directives and their nesting are limited.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

CHARACTERS_MAX: Final = 32 * 1024
DIRECTIVES_MAX: Final = 500
# A `location` may contain an `if`. The third level only gets a more specific error message.
_DEPTH_MAX: Final = 3
_ARGUMENTS_MAX: Final = 64

# In a word without quotes, only white space, `;` and `{` are special, and `{` is not special after `$`.
_TOKEN: Final = re.compile(
    r"""(?P<ignored>[ \t\r\n]+|\#[^\n]*)
    |(?P<symbol>[;{}])
    |(?P<quoted>"(?:[^"\\]|\\.)*+"|'(?:[^'\\]|\\.)*+')
    |(?P<plain>(?!["'])(?:\$\{|\\.|[^ \t\r\n;{\\])++)""",
    re.VERBOSE | re.DOTALL,
)
_AFTER_QUOTE: Final = " \t\r\n;{)"
_ESCAPE: Final = re.compile(r"""\\(["'\\trn])""")
_CONTROL_ESCAPES: Final = {"t": "\t", "r": "\r", "n": "\n"}


class SnippetError(Exception):
    """A snippet is invalid, or has no exact translation. `why` has sentences, without the last full stop."""

    def __init__(self, line: int, directive: str, why: str) -> None:
        name = "".join(each if each.isprintable() else "?" for each in directive[:40])
        super().__init__(f"line {line} ({name}): {why}" if name else f"line {line}: {why}")


class Directive(NamedTuple):
    """A directive, with its arguments free of quotes and escapes."""

    name: str
    arguments: Sequence[str]
    # Where its name is, counted from 1.
    line: int
    # The directives between its braces, or None if it ends with a semicolon.
    block: list["Directive"] | None = None

    def error(self, why: str) -> SnippetError:
        """Returns an error about this directive, which the caller raises."""
        return SnippetError(self.line, self.name, why)

    def expect_arguments(self, fewest: int, most: int, usage: str) -> None:
        """Checks the number of arguments. `usage` shows them in the error. Raises: SnippetError."""
        if not fewest <= len(self.arguments) <= most:
            raise self.error(f"It has to be written as `{self.name} {usage}`. Is a semicolon missing?")


class _Token(NamedTuple):
    text: str
    line: int
    # Whether it is one of `;{}`, as opposed to a word, which may have the same text.
    is_symbol: bool


def parse_snippet(text: str) -> list[Directive]:
    """Returns the directives at the top level of a snippet. Raises: SnippetError."""
    if len(text) > CHARACTERS_MAX:
        line = text.count("\n", 0, CHARACTERS_MAX) + 1
        raise SnippetError(line, "", f"A snippet may have at most {CHARACTERS_MAX} characters")
    top: list[Directive] = []
    # The directives whose closing brace has not come yet, each with its block.
    open_blocks: list[tuple[Directive, list[Directive]]] = []
    words: list[_Token] = []
    count = 0
    for token in _tokens(text.removeprefix("\ufeff")):
        if not token.is_symbol:
            words.append(token)
            if len(words) > _ARGUMENTS_MAX + 1:
                raise _directive(words).error(f"A directive may have at most {_ARGUMENTS_MAX} arguments")
        elif token.text == "}" and words:
            raise _directive(words).error("A semicolon is missing")
        elif token.text == "}" and open_blocks:
            open_blocks.pop()
        elif not words:
            raise SnippetError(token.line, "", f'There is an unexpected "{token.text}"')
        else:
            count += 1
            directive = _directive(words, [] if token.text == "{" else None)
            words = []
            _check_limits(directive, count, depth=len(open_blocks))
            (open_blocks[-1][1] if open_blocks else top).append(directive)
            if directive.block is not None:
                open_blocks.append((directive, directive.block))
    if words:
        raise _directive(words).error("A semicolon is missing")
    if open_blocks:
        raise open_blocks[-1][0].error('A closing "}" is missing')
    return top


def all_directives(directives: Sequence[Directive]) -> Iterator[Directive]:
    """Yields directives together with those in their blocks."""
    for directive in directives:
        yield directive
        yield from all_directives(directive.block or ())


def _directive(words: list[_Token], block: list[Directive] | None = None) -> Directive:
    return Directive(words[0].text, [each.text for each in words[1:]], words[0].line, block)


def _check_limits(directive: Directive, count: int, depth: int) -> None:
    if count > DIRECTIVES_MAX:
        raise directive.error(f"A snippet may have at most {DIRECTIVES_MAX} directives")
    if directive.block is not None and depth == _DEPTH_MAX:
        raise directive.error("The blocks are nested too deeply")
    # Such a block has Lua's syntax. Reading on would give a confusing error about a later line.
    if "_by_lua" in directive.name:
        raise directive.error(
            "The proxy runs no Lua code of an Ingress. Move the code into the application, or into a service "
            "that the annotation auth-url names"
        )


def _tokens(text: str) -> Iterator[_Token]:
    position = 0
    line = 1
    while position < len(text):
        found = _TOKEN.match(text, position)
        if found is None:
            why = (
                "The snippet ends with a backslash"
                if text[position] == "\\"
                else "A closing quote is missing"
            )
            raise SnippetError(line, "", why)
        position = found.end()
        if found.lastgroup == "quoted":
            if text[position : position + 1] not in _AFTER_QUOTE:
                raise SnippetError(line, "", "A space is missing after a closing quote")
            yield _Token(_unescape(found[0][1:-1]), line, is_symbol=False)
        elif found.lastgroup != "ignored":
            yield _Token(_unescape(found[0]), line, is_symbol=found.lastgroup == "symbol")
        line += found[0].count("\n")


def _unescape(word: str) -> str:
    """Resolves nginx's escapes. Any other backslash stays, as in the regular expression `\\.php`."""
    return _ESCAPE.sub(lambda found: _CONTROL_ESCAPES.get(found[1], found[1]), word)
