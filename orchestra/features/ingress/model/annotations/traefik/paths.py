"""Traefik's middlewares that change a request's path.

Each becomes a `Rewrite` that keeps the unmatched text, so the path keeps the client's percent-encoding.
"""

import re
from typing import Final
from urllib.parse import quote

from orchestra.features.ingress.model.annotations.traefik.chain import Chain
from orchestra.features.ingress.model.annotations.traefik.fields import Fields, Unusable
from orchestra.features.ingress.model.annotations.traefik.patterns import (
    checked_pattern,
    replacement_template,
)
from orchestra.features.ingress.model.annotations.traefik.references import Referenced
from orchestra.features.ingress.model.path_patterns import escape_pattern
from orchestra.features.ingress.model.route_templates import literal_template

# The proxy has 32 rewrites for a rule, and a middleware takes up to two.
_REWRITES_MAX: Final = 30
_PATH_CHARACTERS: Final = "/:@!$&'()*+,;="
# Recognizes the patterns that match at most once: they begin at the path's start, or reach its end.
_MATCHES_ONCE: Final = re.compile(r"(\(\?[a-zA-Z]+\))?(\((\?:)?)*\^.*|.*(?<!\\)(\$|\.[*+])(\)[?*]?)*")


def strip_prefix(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware stripPrefix. Raises: Unusable."""
    # A request's path is never empty, so the proxy always sends a slash.
    fields.accept("forceSlash")
    _strip(chain, [escape_pattern(each) for each in fields.texts("prefixes")])


def strip_prefix_regex(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware stripPrefixRegex. Raises: Unusable."""
    # Only a pattern's first match counts, and only if it is not empty.
    _strip(
        chain, [f"(?>{checked_pattern(fields, 'regex', each)})(?<=(?s:.))" for each in fields.texts("regex")]
    )


def add_prefix(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware addPrefix. Raises: Unusable."""
    prefix = quote(fields.text("prefix", is_required=True), safe=_PATH_CHARACTERS)
    _add_rewrite(chain, "^", literal_template(prefix))


def replace_path(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware replacePath. Raises: Unusable."""
    _add_rewrite(chain, "^((?s:.*))", _encoded_template(fields.text("path")), header="X-Replaced-Path")


def replace_path_regex(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware replacePathRegex. Raises: Unusable."""
    text = fields.text("regex", is_required=True)
    pattern = checked_pattern(fields, "regex", text)
    if not _MATCHES_ONCE.fullmatch(text):
        raise fields.invalid(
            "regex",
            "a pattern that begins with ^, or ends with $ or .*, since the proxy replaces only one match",
        )
    if "%" in text:
        raise fields.invalid("regex", "a pattern without %, since the proxy matches the decoded path")

    def group(number: int) -> str:
        if not 1 <= number <= 9:
            raise fields.invalid("replacement", "a text with no other groups than $1 to $9")
        return f"${{{number}}}"

    replacement = replacement_template(pattern, fields.text("replacement"), _encoded_template, group)
    # This rewrite matches an empty text, and only sets the header.
    _add_rewrite(chain, f"^(?=((?s:.*)))(?=(?s:.*?){pattern})", "", header="X-Replaced-Path")
    _add_rewrite(chain, pattern, replacement)


def _strip(chain: Chain, alternatives: list[str]) -> None:
    if alternatives:
        _add_rewrite(chain, f"^({'|'.join(alternatives)})", "", header="X-Forwarded-Prefix")


def _encoded_template(text: str) -> str:
    """Returns the template for a part of a path that may already have percent-encoding."""
    return literal_template(quote(text, safe=f"%{_PATH_CHARACTERS}"))


def _add_rewrite(chain: Chain, pattern: str, replacement: str, header: str = "") -> None:
    """Replaces the match of a pattern. The request header `header` gets the pattern's first group."""
    if chain.settings.rewrite is not None:
        raise Unusable("the annotation rewrite-target changes the path too. Remove one of them")
    if len(chain.rule.rewrites) >= _REWRITES_MAX:
        raise Unusable("too many middlewares change the path")
    rewrite = chain.rule.rewrites.add(pattern=pattern, replacement=replacement, keeps_unmatched=True)
    if header:
        rewrite.request_headers.add(name=header, value="${1}")
        chain.changed_headers[header.lower()] = None
    chain.has_changed_path = True
