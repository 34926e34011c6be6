"""The ingress-nginx annotations of a canary Ingress.

A canary Ingress repeats a host and a path of a "main" Ingress, and its backend gets some of that path's
requests. This module reads which ones, and `control/ingresses/canaries.py` joins the two Ingresses.
"""

from typing import Final

from orchestra.features.ingress.model.annotations.declarations import Declaration, supported
from orchestra.features.ingress.model.annotations.pcre_patterns import check_pcre
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import (
    TOKEN_PATTERN,
    choice_parser,
    integer_parser,
    pattern_parser,
)
from orchestra.objects.cel.patterns import PatternError
from orchestra.pb import routes_v1_pb2 as routes

ANNOTATIONS: Final[dict[str, Declaration]] = {
    "canary": supported("The main Ingress has to be in the same namespace."),
    "canary-weight": supported(),
    "canary-weight-total": supported("The smallest share is 1 in 10,000."),
    "canary-by-header": supported(),
    "canary-by-header-value": supported(),
    "canary-by-header-pattern": supported(),
    "canary-by-cookie": supported(),
    "affinity-canary-behavior": supported(),
}
SETTINGS: Final[dict[str, Declaration]] = {}

# In RE2's instructions, as for the pattern of a path.
_PATTERN_INSTRUCTIONS_MAX: Final = 10_000
_parse_weight: Final = integer_parser(0, 2**31 - 1)


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    if not reader.boolean("canary"):
        unused = [key for name, key in reader.keys.items() if name.startswith("canary-")]
        if unused and not reader.text("canary"):
            reader.warnings.append(f'The annotation {unused[0]} has no effect without canary: "true"')
        return
    settings.is_canary = True
    canary = settings.canary
    # Like ingress-nginx, count a total below 100 as 100.
    canary.total_weight = max(reader.parse("canary-weight-total", _parse_weight, 0), 100)
    canary.weight = min(reader.parse("canary-weight", _parse_weight, 0), canary.total_weight)
    canary.cookie = reader.parse(
        "canary-by-cookie", pattern_parser(TOKEN_PATTERN, "the name of a cookie"), ""
    )
    behavior = reader.parse("affinity-canary-behavior", choice_parser("sticky", "legacy"), "sticky")
    settings.canary_inherits_affinity = behavior == "sticky"
    header = reader.parse("canary-by-header", pattern_parser(TOKEN_PATTERN, "the name of a header"), "")
    if header:
        _read_header_match(reader, header, canary)


def _read_header_match(reader: AnnotationReader, header: str, canary: routes.Canary) -> None:
    if reader.text("canary-by-header-value"):
        match_type = routes.Match.EXACT
        value = reader.parse("canary-by-header-value", _parse_line, "")
    elif reader.text("canary-by-header-pattern"):
        match_type = routes.Match.PATTERN
        value = reader.parse("canary-by-header-pattern", _parse_pattern, "")
    else:
        canary.header.name = header
        return
    # With an invalid value, the header chooses nothing.
    if value:
        canary.header.CopyFrom(routes.Match(type=match_type, name=header, value=value))


def _parse_line(text: str) -> str:
    if not text.isprintable():
        raise ValueError("one line of text")
    return text


def _limit_instructions(instructions: int) -> None:
    if instructions > _PATTERN_INSTRUCTIONS_MAX:
        raise PatternError("the pattern is too complex")


def _parse_pattern(text: str) -> str:
    """Returns a pattern for the whole value. The annotation's pattern may match any part of it."""
    try:
        check_pcre(_parse_line(text), _limit_instructions)
    except PatternError as error:
        raise ValueError(f"a regular expression ({error})") from None
    return f".*?(?:{text}).*"
