"""Translates nginx's directives `gzip`, `gzip_types` and `gzip_min_length` in the snippets of an Ingress.

As in nginx, they override the global settings use-gzip, gzip-types and gzip-min-length one by one.
"""

import re
from collections.abc import Mapping
from typing import Final

from orchestra.features.ingress.model.annotations.global_settings import GlobalSettings
from orchestra.features.ingress.model.annotations.nginx.proxy_ports import read_proxy_options
from orchestra.features.ingress.model.annotations.snippets.syntax import Directive
from orchestra.features.ingress.model.annotations.values import parse_size
from orchestra.pb import routes_v1_pb2 as routes

GZIP_DIRECTIVES: Final = ("gzip", "gzip_types", "gzip_min_length")
_MEDIA_TYPE: Final = re.compile(r"\*|[-+.\w]{1,100}/[-+.\w]{1,100}", re.ASCII)
# nginx compresses this type whatever `gzip_types` says.
_HTML: Final = "text/html"
_DEFAULT_BYTES_MIN: Final = 20
_BYTES_MIN_LIMIT: Final = 1 << 30
# A rule cannot turn the cluster's compression off, but its list of types replaces the cluster's.
_NO_TYPE: Final = "none/none"


def check_gzip(directive: Directive) -> None:
    """Validates one of GZIP_DIRECTIVES. Raises: SnippetError."""
    if directive.name == "gzip_types":
        if not directive.arguments or not all(map(_MEDIA_TYPE.fullmatch, directive.arguments)):
            raise directive.error("It needs media types, such as text/css, or *. Is a semicolon missing?")
    elif directive.name == "gzip":
        directive.expect_arguments(1, 1, "on|off")
        if directive.arguments[0].lower() not in ("on", "off"):
            raise directive.error("The value has to be on or off")
    else:
        directive.expect_arguments(1, 1, "SIZE")
        try:
            parse_size(directive.arguments[0])
        except ValueError as expectation:
            raise directive.error(f"The value has to be {expectation}") from None


def apply_gzip(directives: Mapping[str, Directive], settings: GlobalSettings, rule: routes.Rule) -> None:
    """Sets a rule's compression. `directives` are by name, and have passed `check_gzip`."""
    options = routes.ProxyOptions()
    read_proxy_options(settings, options)
    is_on_globally = options.HasField("compression")
    is_on = directives["gzip"].arguments[0].lower() == "on" if "gzip" in directives else is_on_globally
    if not is_on:
        if is_on_globally:
            rule.transport.compression.types.append(_NO_TYPE)
        return
    compression = rule.transport.compression
    defaults = routes.Compression(types=[_HTML], bytes_min=_DEFAULT_BYTES_MIN)
    compression.CopyFrom(options.compression if is_on_globally else defaults)
    if "gzip_min_length" in directives:
        compression.bytes_min = min(parse_size(directives["gzip_min_length"].arguments[0]), _BYTES_MIN_LIMIT)
    if "gzip_types" in directives:
        types = directives["gzip_types"].arguments
        # Each of these is the beginning of a type. An empty list would leave the cluster's list in effect.
        all_types = ("application/", "audio/", "font/", "image/", "model/", "text/", "video/")
        compression.types[:] = all_types if "*" in types else dict.fromkeys([_HTML, *types])
