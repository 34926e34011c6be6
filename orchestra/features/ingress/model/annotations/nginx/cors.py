"""The ingress-nginx annotations for cross-origin resource sharing (CORS)."""

import re
from typing import Final

from orchestra.features.ingress.model.annotations.declarations import Declaration, supported
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.values import TOKEN_PATTERN, integer_parser, split_list

ANNOTATIONS: Final[dict[str, Declaration]] = {
    "enable-cors": supported("With a list of origins, responses also get `Vary: Origin`."),
    "cors-allow-origin": supported(
        "At most 256 origins. An invalid one is left out with a warning, and never stands for `*`."
    ),
    "cors-allow-methods": supported("`*` allows any method."),
    "cors-allow-headers": supported("`*` allows any header."),
    "cors-allow-credentials": supported(),
    "cors-expose-headers": supported(),
    "cors-max-age": supported(),
}
SETTINGS: Final[dict[str, Declaration]] = {}

# The defaults of ingress-nginx.
_METHODS: Final = split_list("GET, PUT, POST, DELETE, PATCH, OPTIONS")
_HEADERS: Final = split_list(
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,"
    "Authorization"
)
_MAX_AGE_SECONDS: Final = 1_728_000

_ORIGINS_MAX: Final = 256
_ORIGIN: Final = re.compile(r"\*|null|[a-z][-+.a-z0-9]{0,30}://(\*\.)?[-.a-z0-9]{1,253}(:[0-9]{1,5})?")
# The lists of names have to fit into the space that the proxy reserves for added headers.
_LIST_LENGTH_MAX: Final = 2048


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    if not reader.boolean("enable-cors"):
        return
    cors = settings.rule.filters.cors
    cors.one_label = True
    cors.sends_wildcard = True
    cors.answers_all_options = True
    cors.origins.extend(_read_origins(reader))
    cors.methods.extend(reader.parse("cors-allow-methods", _parse_names, _METHODS))
    cors.headers.extend(
        reader.parse("cors-allow-headers", _parse_names, _HEADERS, length_max=_LIST_LENGTH_MAX)
    )
    cors.exposed_headers.extend(reader.parse("cors-expose-headers", _parse_names, list[str]()))
    cors.allows_credentials = reader.boolean("cors-allow-credentials", default=True)
    cors.max_age_seconds = reader.parse("cors-max-age", integer_parser(-1, 2**31 - 1), _MAX_AGE_SECONDS)


def _read_origins(reader: AnnotationReader) -> list[str]:
    if not reader.text("cors-allow-origin"):
        return ["*"]
    listed = [each.lower().removesuffix("/") for each in split_list(reader.text("cors-allow-origin"))]
    valid = [each for each in listed if _ORIGIN.fullmatch(each)]
    subject = f"of the annotation {reader.keys['cors-allow-origin']}"
    if len(valid) < len(listed):
        invalid = next(each for each in listed if not _ORIGIN.fullmatch(each))
        reader.warnings.append(
            f"Orchestra ignores the origin {invalid[:100]!r} {subject}. An origin has to look like "
            "https://example.org, https://*.example.org:8443, null or *"
        )
    if len(valid) > _ORIGINS_MAX:
        reader.warnings.append(f"Orchestra uses only the first {_ORIGINS_MAX} origins {subject}")
    return valid[:_ORIGINS_MAX]


def _parse_names(text: str) -> list[str]:
    names = text.replace(",", " ").split()
    if not all(re.fullmatch(TOKEN_PATTERN, name) for name in names):
        raise ValueError("a list of names, separated by commas")
    return names
