"""Splits a CEL expression into tokens, and decodes its literals.

Three spellings that cel-go refuses are accepted, because stored expressions may have them: `0X1`, `rb''`, and
a double beyond the range, such as `1e999`.

Source: https://github.com/google/cel-spec/blob/v0.24.0/doc/langdef.md#syntax
"""

import re
import sys
from typing import Final, NamedTuple

from orchestra.objects.cel.errors import SourceError
from orchestra.objects.cel.values import Uint

END: Final = "<EOF>"
NAME: Final = "IDENTIFIER"
# A field's name in backquotes.
QUOTED_NAME: Final = "ESC_IDENTIFIER"
# Text that begins no token. The parser reports it, unless it finds an earlier error.
UNKNOWN: Final = "unknown"
_KEYWORD_VALUES: Final = {"true": True, "false": False, "null": None}
# The kinds of the tokens that have a value.
LITERALS: Final = frozenset({"int", "uint", "double", "string", *_KEYWORD_VALUES})

# No repetition can match a text in two ways, so a token takes linear time also if it has no end.
_TOKEN: Final = re.compile(
    r"""
    (?: [\t\n\f\r ]++ | //[^\n]*+ )*
    (?: (?P<double> [0-9]*+ \. [0-9]++ (?:[eE][+-]?[0-9]++)? | [0-9]++ [eE][+-]?[0-9]++ )
      | (?P<uint> (?: 0[xX][0-9a-fA-F]++ | [0-9]++ ) [uU] )
      | (?P<int> 0[xX][0-9a-fA-F]++ | [0-9]++ )
      | (?P<string>
            (?: [bB]?[rR] | [rR][bB] ) (?: (?P<raw>"{3}|'{3}) .*? (?P=raw) | "[^"\n\r]*+" | '[^'\n\r]*+' )
          | [bB]? (?: (?P<long>"{3}|'{3}) (?: [^\\] | \\. )*? (?P=long)
                    | " (?: [^"\\\n\r] | \\. )* " | ' (?: [^'\\\n\r] | \\. )* ' ) )
      | (?P<symbol> [<>=!]= | && | \|\| | [-+*/%!<>?:.,()\[\]{}] | (?:in|true|false|null)\b )
      | (?P<IDENTIFIER> \w++ )
      | (?P<ESC_IDENTIFIER> `[\w./ -]++` )
      | (?P<unknown> [=&|].? | ["'`][^\n]*+ | . )
      | \Z )
    """,
    re.VERBOSE | re.DOTALL | re.ASCII,
)
_ESCAPE: Final = re.compile(
    r"""\\(?: (?P<octal>[0-3][0-7]{2}) | (?P<byte>[xX][0-9a-fA-F]{2})
            | (?P<code_point>u[0-9a-fA-F]{4} | U[0-9a-fA-F]{8}) | . )""",
    re.VERBOSE | re.DOTALL,
)
_SHORT_ESCAPES: Final = dict(zip("abfnrtv\\?\"'`", "\a\b\f\n\r\t\v\\?\"'`", strict=True))
_SURROGATES: Final = range(0xD800, 0xE000)
_INTEGER_RANGES: Final = {"int": range(-(2**63), 2**63), "uint": range(2**64)}
# No 64-bit integer has more digits. Python needs quadratic time to convert a longer one.
_DIGITS_MAX: Final = 20


class Token(NamedTuple):
    # END, NAME, QUOTED_NAME, UNKNOWN or one of LITERALS. For an operator or a bracket, it is the text.
    kind: str
    text: str
    offset: int


def tokenize(text: str) -> list[Token]:
    """Returns the tokens without spaces and comments. The last one is END."""
    tokens = []
    for found in _TOKEN.finditer(text):
        group = found.lastgroup
        if group is None:
            break
        kind = found[group] if group == "symbol" else group
        tokens.append(Token(kind, found[group], found.start(group)))
        if kind == UNKNOWN:
            break
    return [*tokens, Token(END, END, len(text))]


def literal_value(token: Token, *, is_negative: bool = False) -> object:
    """Returns the value of one of LITERALS. Raises: SourceError."""
    match token.kind:
        case "string":
            return _string_value(token)
        case "double":
            return -float(token.text) if is_negative else float(token.text)
        case "int" | "uint":
            return _integer_value(token, is_negative)
    return _KEYWORD_VALUES[token.kind]


def _integer_value(token: Token, is_negative: bool) -> int:
    text = token.text.lower().removesuffix("u")
    digits = text.removeprefix("0x").lstrip("0") or "0"
    if len(digits) <= _DIGITS_MAX:
        magnitude = int(digits, 16 if text.startswith("0x") else 10)
        value = -magnitude if is_negative else magnitude
        if value in _INTEGER_RANGES[token.kind]:
            return Uint(value) if token.kind == "uint" else value
    raise SourceError(token.offset, f"invalid {token.kind} literal")


def _string_value(token: Token) -> str | bytes:
    quoted = token.text.lstrip("bBrR")
    prefix = token.text.removesuffix(quoted).lower()
    is_bytes = "b" in prefix
    quote_length = 3 if quoted.startswith(('"""', "'''")) else 1
    body = quoted[quote_length:-quote_length].replace("\r\n", "\n").replace("\r", "\n")

    def unescape(escape: re.Match[str]) -> str:
        if escape["octal"]:
            return chr(int(escape["octal"], 8))
        if escape["byte"]:
            return chr(int(escape["byte"][1:], 16))
        if escape["code_point"] and not is_bytes:
            code_point = int(escape["code_point"][1:], 16)
            if code_point <= sys.maxunicode and code_point not in _SURROGATES:
                return chr(code_point)
        if escape[0][1] in _SHORT_ESCAPES:
            return _SHORT_ESCAPES[escape[0][1]]
        raise SourceError(token.offset, f"Syntax error: invalid escape sequence '{escape[0]}'")

    if is_bytes:
        # With one character for each byte, an escape sequence is replaced in the same way as in a string.
        body = body.encode().decode("latin-1")
    if "r" not in prefix:
        body = _ESCAPE.sub(unescape, body)
    return body.encode("latin-1") if is_bytes else body
