"""The format and the switch of the ingress proxy's access log, which masters and agents both need.

A format has the syntax and the variables of nginx's `log_format`. The master checks the cluster's format, and
the agent compiles it for HAProxy.
"""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

# The kinds of routes whose requests are counted and logged, each with its API group and its resource.
ROUTE_KINDS: Final = {
    "Ingress": ("networking.k8s.io", "ingresses"),
    "HTTPRoute": ("gateway.networking.k8s.io", "httproutes"),
    "GRPCRoute": ("gateway.networking.k8s.io", "grpcroutes"),
}
# With "true" or "false", this annotation turns the access log of a route of any of these kinds on or off.
ACCESS_LOG_ANNOTATION: Final = "orchestra.dev/access-log"
# ingress-nginx's default, which the parsers of CrowdSec, fail2ban, Fluent Bit and others expect.
DEFAULT_FORMAT: Final = (
    '$remote_addr - $remote_user [$time_local] "$request" $status $body_bytes_sent "$http_referer" '
    '"$http_user_agent" $request_length $request_time [$proxy_upstream_name] '
    "[$proxy_alternative_upstream_name] $upstream_addr $upstream_response_length $upstream_response_time "
    "$upstream_status $req_id"
)
FORMAT_CHARS_MAX: Final = 3000
# The variables that have a value, besides those for request headers.
VARIABLES: Final = frozenset(
    [
        "args",
        "best_http_host",
        "body_bytes_sent",
        "bytes_sent",
        "host",
        "ingress_name",
        "msec",
        "namespace",
        "proxy_add_x_forwarded_for",
        "proxy_protocol_addr",
        "proxy_upstream_name",
        "query_string",
        "remote_addr",
        "remote_user",
        "req_id",
        "request",
        "request_id",
        "request_length",
        "request_method",
        "request_time",
        "request_uri",
        "scheme",
        "server_name",
        "server_port",
        "server_protocol",
        "service_name",
        "service_port",
        "ssl_cipher",
        "ssl_protocol",
        "status",
        "termination_state",
        "the_real_ip",
        "time_iso8601",
        "time_local",
        "upstream_addr",
        "upstream_response_length",
        "upstream_response_time",
        "upstream_status",
        "uri",
    ]
)
# The variables that are accepted without a warning, but are always empty.
EMPTY_VARIABLES: Final = frozenset(("proxy_alternative_upstream_name",))
# A header or a query parameter whose name contains one of these texts is never logged.
CREDENTIAL_NAMES: Final = "auth|cookie|credential|jwt|key|passw|pwd|secret|session|signature|token"

_HEADER_VARIABLE: Final = re.compile(r"http_([a-z0-9_]{1,100})")
_PART: Final = re.compile(r"\$\{(\w+)\}|\$(\w+)|([^$]+|\$)", re.ASCII)


class FormatPart(NamedTuple):
    """Either literal text or the name of a variable. The other field is ""."""

    text: str
    variable: str


def format_parts(log_format: str) -> Iterator[FormatPart]:
    """Splits a format. A log entry is one line, so each run of white space becomes one space."""
    for in_braces, bare, text in _PART.findall(" ".join(log_format.split())):
        yield FormatPart(text, (in_braces or bare).lower())


def logged_header(variable: str) -> str:
    """Returns the request header that a variable stands for, or "" if there is none that may be logged."""
    found = _HEADER_VARIABLE.fullmatch(variable)
    if found is None or re.search(CREDENTIAL_NAMES, found[1]):
        return ""
    return found[1].replace("_", "-")


def unavailable_variables(log_format: str) -> list[str]:
    """Returns the variables of a format that are unknown, or that would reveal credentials."""
    used = {part.variable for part in format_parts(log_format) if part.variable}
    return sorted(name for name in used - VARIABLES - EMPTY_VARIABLES if not logged_header(name))
