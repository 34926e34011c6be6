"""Checks the regular expressions of Ingresses, which have PCRE's syntax as in ingress-nginx.

A master has no PCRE library, but it has RE2. So `check_pcre` has RE2 compile a stand-in: an expression with
the same structure, in which everything that only PCRE knows is replaced. That finds unbalanced parentheses
and oversized repetitions. HAProxy checks the real expression later, on each node.

Recursion, conditions and verbs such as `(*LIMIT_MATCH=9)` are not replaced, so RE2 rejects them.
"""

import re
from typing import Final

from orchestra.objects.cel.patterns import PatternError, Spend, compile_pattern

_TOKEN: Final = re.compile(
    r"""
      (?P<quotation> \\Q.*?\\E )
    | (?P<open_quotation> \\Q )
    | (?P<atom> \\[1-9hHRNKZG] | \\g\{-?\d+\} | \\k<\w+> | \(\?P=\w+\) )
    | \\.
    | \[\^?\]? (?: \[:\^?[a-z]+:\] | \\. | [^\]\\] )*+ \]
    | (?P<group> \(\? (?: <?[=!] | [>|] | P?<\w+> | '\w+' ) )
    | (?P<quantifier> [*+?] | \{\d+(?:,\d*)?\} ) \+
    """,
    re.VERBOSE | re.DOTALL | re.ASCII,
)


def check_pcre(pattern: str, spend: Spend | None = None) -> None:
    """Checks an expression. `spend` is that of `compile_pattern`. Raises: PatternError."""
    stand_in = _re2_stand_in(pattern)
    try:
        compile_pattern(stand_in, spend)
    except PatternError as error:
        raise PatternError(str(error).replace(f"`{stand_in}`", f"`{pattern}`")) from None


def _re2_stand_in(pattern: str) -> str:
    """Replaces lookaround, atomic and named groups, backreferences and possessive quantifiers."""

    def replace(token: re.Match[str]) -> str:
        if token["open_quotation"]:
            # It would swallow the parenthesis in which the expression is wrapped for the proxy.
            return "("
        if token["atom"]:
            return "."
        if token["group"]:
            return "(?:"
        return token["quantifier"] or token[0]

    return _TOKEN.sub(replace, pattern)
