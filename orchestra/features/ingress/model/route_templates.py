"""Templates: texts in routing rules that contain values of the request, such as its host name.

In a template, `${NAME}` stands for a variable and `$$` for a dollar sign. The variables have the names and
the meanings of nginx's. The master converts the texts of Ingress annotations into templates, and the agent
compiles templates into HAProxy's syntax.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

VARIABLES: Final = frozenset(
    (
        "host",  # The request's host name, in lower case and without a port.
        "best_http_host",  # The Host header, or the X-Forwarded-Host of a trusted proxy.
        "scheme",
        "server_port",
        "remote_addr",  # The client's IP address.
        "remote_user",  # The user name in an Authorization header of the type Basic. It is not verified.
        "request_method",
        "request_uri",  # The path and the query, before any rewrite.
        "escaped_request_uri",  # The same, percent-encoded for use as a query parameter.
        "uri",  # The normalized path, before any rewrite.
        "args",  # The query.
        "is_args",  # "?" if there is a query.
        "request_id",
        "fastcgi_script_name",  # The decoded path. For a FastCGI backend, see `FastCgi.index` too.
    )
)
# The variables for the scheme, the host and the port of the request's URL.
ORIGIN_VARIABLES: Final = ("scheme", "host", "http_host", "best_http_host", "server_port")
# The variables for a request header, a cookie and a query parameter.
NAMED_VARIABLE: Final = re.compile(r"(http|cookie|arg)_(\w{1,100})", re.ASCII)
# The variables for the backend's Service and its port. They are empty in a rule without a backend.
BACKEND_VARIABLES: Final = ("service_name", "service_port")
# The groups of a regular expression. They are variables only where `routes_v1.proto` says so.
GROUP_VARIABLES: Final = frozenset("123456789")
# Other names for the variables, from nginx and from ingress-nginx's configuration.
_ALIASES: Final = {
    "binary_remote_addr": "remote_addr",
    "document_uri": "uri",
    "pass_access_scheme": "scheme",
    "pass_port": "server_port",
    "pass_server_port": "server_port",
    "query_string": "args",
    "req_id": "request_id",
    "server_name": "host",
    "the_real_ip": "remote_addr",
}
_NGINX_VARIABLE: Final = re.compile(r"\$(?:\{(\w+)\}|([0-9]|\w+))?", re.ASCII)
_PART: Final = re.compile(r"\$\{(\w+)\}|\$(\$)|([^$]+|\$)", re.ASCII)


class TemplatePart(NamedTuple):
    """Either literal text or the name of a variable. The other field is ""."""

    text: str
    variable: str


def template_from_nginx(text: str, constants: Mapping[str, str], *, has_groups: bool = False) -> str:
    """Converts a text with nginx's `$name` and `${name}` into a template.

    `constants` has the variables whose values are already known, such as the Ingress's namespace. With
    `has_groups`, $1 to $9 are variables too.
    Raises: ValueError for an unknown variable. Its text completes "The annotation has to be ...".
    """

    def convert(found: re.Match[str]) -> str:
        name = found[1] or found[2]
        if name is None:
            return "$$"
        if name in constants:
            return literal_template(constants[name])
        name = _ALIASES.get(name, name)
        is_known = name in VARIABLES or name in BACKEND_VARIABLES or (has_groups and name in GROUP_VARIABLES)
        if not is_known and not NAMED_VARIABLE.fullmatch(name):
            raise ValueError(f"a text without the variable ${name[:64]}, which Orchestra does not have")
        return f"${{{name}}}"

    return _NGINX_VARIABLE.sub(convert, text)


def literal_template(text: str) -> str:
    """Returns the template that yields exactly this text."""
    return text.replace("$", "$$")


def template_parts(template: str) -> Iterator[TemplatePart]:
    """Splits a template. It does not check the names of the variables."""
    for variable, dollar, text in _PART.findall(template):
        yield TemplatePart(dollar or text, variable)
