"""Compiles templates, the texts of routing rules that contain request variables, into HAProxy's syntax.

`orchestra.features.ingress.model.route_templates` defines templates and their variables. A backend stores
each variable that it uses before it changes the request, so that the value is the client's, and is still
available for the response's headers.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from orchestra.features.ingress.model.route_templates import NAMED_VARIABLE, template_parts
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    checked_header_text,
    escape_format,
    escape_word,
    quote_argument,
    quote_for_message,
)
from orchestra_agent.features.ingress.haproxy.paths import regsub
from orchestra_agent.features.ingress.haproxy.spec import Line

# The sample expression of each variable. See `origin_assignments` for the variables that these read.
_SAMPLES: Final = {
    "host": "var(txn.host),regsub(:[0-9]*$,),rtrim(.),lower",
    "http_host": "var(txn.host)",
    "best_http_host": "var(txn.public_host)",
    "scheme": "var(txn.scheme)",
    "server_port": "var(txn.public_port)",
    "remote_addr": "req.fhdr(x-real-ip)",
    "remote_user": "http_auth_user",
    "request_method": "method,concat()",
    "request_uri": "pathq",
    "escaped_request_uri": "pathq,url_enc",
    "uri": "var(txn.path)",
    "args": "query",
    "is_args": "query,regsub(.+,?)",
    "fastcgi_script_name": "path,url_dec",
    "request_id": "var(txn.request_id)",
}
# The variables for the URL as the client sees it, each with the header in which the frontend has stored it.
_ORIGIN_HEADERS: Final = {
    "txn.scheme": "x-forwarded-proto",
    "txn.public_host": "x-forwarded-host",
    "txn.public_port": "x-forwarded-port",
}
# Gives a request an ID of 32 hexadecimal digits, as nginx does, unless it has one.
ADD_REQUEST_ID: Final = (
    "http-request set-header x-request-id %[uuid,regsub(-,,g)] if !{ req.fhdr(x-request-id) -m len 1: }"
)


class CompiledTemplate(NamedTuple):
    """A template in HAProxy's syntax."""

    # One word in log-format syntax, already escaped.
    word: str
    # The directives that store the variables which `word` reads.
    assignments: list[Line]


def compile_template(template: str, constants: Mapping[str, str]) -> CompiledTemplate:
    """Compiles a template, which may not contain control characters. Raises: UnservableRule.

    `constants` has the variables whose values do not depend on the request.
    """
    pieces = []
    assignments = []
    for text, variable in template_parts(checked_header_text(template)):
        if variable in constants:
            pieces.append(escape_format(checked_header_text(constants[variable])))
        elif variable:
            assignments += _assignments(variable)
            pieces.append(f"%[var(txn.v_{variable})]")
        else:
            pieces.append(escape_format(text))
    # A word cannot be empty, so an empty template becomes an expression that yields nothing.
    return CompiledTemplate(escape_word("".join(pieces) or "%[str()]"), assignments)


def storing_directive(target: str, template: str) -> str:
    """Returns the directive that puts the value of a compiled template into the variable `target`.

    It concatenates the parts, because HAProxy 2.4 has no `set-var-fmt`.
    """
    converters = [
        f"concat(,txn.v_{variable})" if variable else f"concat({quote_argument(text)})"
        for text, variable in template_parts(template)
    ]
    return f"http-request set-var({target}) {escape_word(','.join(['str()', *converters]))}"


def origin_assignments(text: str) -> list[str]:
    """Returns the directives that set those variables of `frontends/forwarded.py` that a text mentions.

    A frontend's fast path sets none of them, because most backends do not need them.
    """
    lines = [
        f"http-request set-var({variable}) req.fhdr({header})"
        for variable, header in _ORIGIN_HEADERS.items()
        if variable in text
    ]
    return lines + request_id_assignments(text)


def request_id_assignments(text: str) -> list[str]:
    """Returns the directives that set txn.request_id, if a text mentions it."""
    if "txn.request_id" not in text:
        return []
    return [ADD_REQUEST_ID, "http-request set-var(txn.request_id) req.fhdr(x-request-id)"]


def _assignments(variable: str) -> list[Line]:
    """Returns the directives that store a variable's value in txn.v_VARIABLE. Raises: UnservableRule."""

    def store(sample: str, *guard: str) -> Line:
        return Line(f"http-request set-var(txn.v_{variable}) {escape_word(sample)}", guard)

    if variable in _SAMPLES:
        return [store(_SAMPLES[variable])]
    named = NAMED_VARIABLE.fullmatch(variable)
    if named is None:
        raise UnservableRule(f"the proxy has no variable {quote_for_message(variable)}")
    kind, name = named.groups()
    if kind == "arg":
        return [store(f"urlp({name})")]
    header = name.replace("_", "-").lower()
    selection = ""
    if kind == "cookie":
        header = "cookie"
        # As in nginx, the name ignores case and the first cookie counts. `req.cook` would yield the last.
        selection = "," + regsub(rf"^(?:(?:[^;]*+;)*? *{name} *= *([^;]*+))?.*", r"\1", "i")
    # `req.fhdr` yields only the last line of a header. A client could hide another line from a condition or
    # from a cache key, and the backend would still get it.
    is_repeated = f"{{ req.fhdr_cnt({header}) gt 1 }}"
    return [store(f"req.fhdr({header}){selection}"), store(_joined_lines(header) + selection, is_repeated)]


def _joined_lines(header: str) -> str:
    """Returns the sample expression for all lines of a request header, joined as nginx joins them."""
    # This leaves each of the header's values, followed by a carriage return.
    values = regsub(rf"(?:{header}: ([^\r]*+\r)|[^\r]*+\r)\n", r"\1", "g")
    separator = "; " if header == "cookie" else ", "
    return ",".join(("req.hdrs", values, regsub(r"\r\z", ""), regsub(r"\r", separator, "g")))
