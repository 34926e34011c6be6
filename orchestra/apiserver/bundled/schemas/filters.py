"""The filters of HTTPRoutes and GRPCRoutes, which change, copy or answer a request."""

from collections.abc import Iterator, Sequence
from typing import Final

from orchestra.apiserver.bundled.schemas import common
from orchestra.apiserver.bundled.schemas.routes import backend
from orchestra.objects.custom.declared import (
    Fields,
    Schema,
    boolean,
    choice,
    integer,
    list_of,
    record,
    set_of,
    text,
    union,
)

METHODS: Final = ("GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH")
HEADER_NAME: Final = text(
    "A header's name, in any case.",
    min_length=1,
    max_length=256,
    pattern=r"^[A-Za-z0-9!#$%&'*+\-.^_\x60|~]+$",
)
HEADER_VALUE: Final = text("The header's value.", min_length=1, max_length=4096)
_REPEATABLE: Final = ("RequestMirror", "ExtensionRef")


def _header_changes(description: str) -> Schema:
    header = record("One header.", required={"name": HEADER_NAME, "value": HEADER_VALUE})
    return record(
        description,
        optional={
            "set": list_of("Headers that replace any of the same name.", header, max_items=16, key="name"),
            "add": list_of("Headers that join any of the same name.", header, max_items=16, key="name"),
            "remove": set_of("The names of headers to drop.", text(), max_items=16),
        },
    )


def _check_fraction(fraction: Fields) -> Iterator[str]:
    if fraction["numerator"] > fraction["denominator"]:
        yield "the numerator cannot exceed the denominator"


def _check_one_share(mirror: Fields) -> Iterator[str]:
    if "percent" in mirror and "fraction" in mirror:
        yield "cannot have both percent and fraction"


_MIRROR: Final = record(
    "Sends copies of requests to another backend, and ignores its responses.",
    required={"backendRef": backend("The backend that gets the copies.")},
    optional={
        "percent": integer("The share of requests to copy. By default, all.", minimum=0, maximum=100),
        "fraction": record(
            "The share of requests to copy, in place of percent.",
            required={"numerator": integer("This many requests are copied.", minimum=0)},
            optional={"denominator": integer("Out of this many.", minimum=1).default(100)},
        ).checked(_check_fraction),
    },
).checked(_check_one_share)

_NEW_PATH: Final = union(
    "How the path changes.",
    {
        "ReplaceFullPath": ("replaceFullPath", text("The whole new path.", max_length=1024)),
        "ReplacePrefixMatch": (
            "replacePrefixMatch",
            text("What replaces the prefix that the rule has matched.", max_length=1024),
        ),
    },
)
_REDIRECT: Final = record(
    "Answers with a redirect. The parts of the URL that it omits come from the request.",
    optional={
        "scheme": choice("The new scheme.", "http", "https"),
        "hostname": common.dns_name("The new host."),
        "port": common.port("The new port. By default, that of the new scheme, or else the listener's."),
        "path": _NEW_PATH,
        "statusCode": choice("The response's status.", 301, 302, 303, 307, 308).default(302),
    },
)
_REWRITE: Final = record(
    "Changes the URL that the backend sees.",
    optional={"hostname": common.dns_name("The new Host header."), "path": _NEW_PATH},
)


def _check_lone_wildcard(values: Sequence[str]) -> Iterator[str]:
    if "*" in values and len(values) > 1:
        yield '"*" allows everything, so it must be the only item'


_ORIGIN: Final = text(
    "A scheme, a host and perhaps a port. The host may be `*`, or start with `*.`.",
    min_length=1,
    max_length=253,
    pattern=r"(^\*$)|(^(http(s)?):\/\/(((\*\.)?([a-zA-Z0-9\-]+\.)*[a-zA-Z0-9-]+|\*)(:([0-9]{1,5}))?)$)",
)


def _allowed(what: str, items: Schema, max_items: int) -> Schema:
    description = f"The {what} that are allowed, or `*` for all."
    return set_of(description, items, max_items=max_items).checked(_check_lone_wildcard)


_CORS: Final = record(
    "Lets pages from other origins call the route (CORS).",
    optional={
        "allowOrigins": _allowed("origins", _ORIGIN, max_items=64),
        "allowMethods": _allowed("methods", choice(None, *METHODS, "*"), max_items=9),
        "allowHeaders": _allowed("request headers", HEADER_NAME, max_items=64),
        "allowCredentials": boolean("Whether a page may send cookies and other credentials."),
        "exposeHeaders": set_of("The response headers that a page may read.", HEADER_NAME, max_items=64),
        "maxAge": integer("The seconds for which a browser may cache a preflight.", minimum=1).default(5),
    },
)

# For each type of filter: the field with its settings, and the schema of that field.
_TYPES: Final = {
    "RequestHeaderModifier": ("requestHeaderModifier", _header_changes("Changes the request's headers.")),
    "ResponseHeaderModifier": ("responseHeaderModifier", _header_changes("Changes the response's headers.")),
    "RequestMirror": ("requestMirror", _MIRROR),
    "RequestRedirect": ("requestRedirect", _REDIRECT),
    "URLRewrite": ("urlRewrite", _REWRITE),
    "ExtensionRef": ("extensionRef", common.reference("An object in this namespace that defines a filter.")),
    "CORS": ("cors", _CORS),
}


def _filters(*types: str) -> Schema:
    def check_combination(filters: Sequence[Fields]) -> Iterator[str]:
        used = [each["type"] for each in filters if each["type"] in types]
        if "RequestRedirect" in used and "URLRewrite" in used:
            yield "cannot have both a RequestRedirect and a URLRewrite filter"
        for name in types:
            if name not in _REPEATABLE and used.count(name) > 1:
                yield f"can have only one {name} filter"

    one = union("One filter.", {name: _TYPES[name] for name in types})
    return list_of("What is done to requests and responses.", one, max_items=16).checked(check_combination)


HTTP_FILTERS: Final = _filters(*_TYPES)
GRPC_FILTERS: Final = _filters(
    "ResponseHeaderModifier", "RequestHeaderModifier", "RequestMirror", "ExtensionRef"
)
