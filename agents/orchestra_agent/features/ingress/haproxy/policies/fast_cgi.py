"""Compiles the directives with which HAProxy speaks FastCGI to a backend, such as PHP-FPM.

The application gets the parameters of nginx's file fastcgi_params, and those of the rule. As in nginx, it
gets no SCRIPT_FILENAME unless the rule has one.
"""

import re
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import (
    UnservableRule,
    digest,
    escape_word,
    header_value,
    quote_for_message,
)
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.spec import Resource, section

_NAME: Final = re.compile(r"[-.\w]{1,100}", re.ASCII)
# Templates read $fastcgi_script_name from this variable. It is the path after any rewrite, with the index.
_SCRIPT_NAME: Final = "txn.v_fastcgi_script_name"
# The parameters that HAProxy does not set, or sets differently than nginx.
_DEFAULT_PARAMETERS: Final = {
    "SCRIPT_FILENAME": "%[str()]",
    "SCRIPT_NAME": f"%[var({_SCRIPT_NAME})]",
    "DOCUMENT_URI": "%[path,url_dec]",
    "REQUEST_SCHEME": "%[req.fhdr(x-forwarded-proto)]",
    "REMOTE_ADDR": "%[req.fhdr(x-real-ip)]",
    "SERVER_PORT": "%[req.fhdr(x-forwarded-port)]",
    # PHP refuses to run without it if it was built with --enable-force-cgi-redirect.
    "REDIRECT_STATUS": "200",
}


def add(builder: BackendBuilder) -> None:
    """Adds the directives, if the backend speaks FastCGI. Raises: UnservableRule."""
    if builder.backend is None or builder.backend.protocol != routes.Backend.FCGI:
        return
    fast_cgi = builder.rule.transport.fast_cgi
    parameters = _DEFAULT_PARAMETERS | {"REQUEST_URI": builder.template("${request_uri}")}
    parameters["HTTPS"] = "on if { req.fhdr(x-forwarded-proto) -m str https }"
    for each in fast_cgi.parameters:
        value = builder.template(each.value) if each.is_template else header_value(each.value)
        parameters[_checked_name(each.name)] = value
    lines = [
        "docroot /",
        # An idle connection would occupy one of PHP-FPM's few worker processes.
        "no option keep-conn",
        *(f"set-param {name} {value}" for name, value in parameters.items()),
    ]
    name = f"g{digest(lines)}"
    builder.resources.add(Resource("section", name, f"fcgi-app {name}\n{section(lines)}"))
    with_index = f",regsub(/$,/{_checked_name(fast_cgi.index)})" if fast_cgi.index else ""
    builder.add(
        Phase.FORWARDING,
        f"http-request set-var({_SCRIPT_NAME}) {escape_word(f'path,url_dec{with_index}')}",
        f"use-fcgi-app {name}",
        # HAProxy rejects that directive without a FastCGI server, and the Service may have no endpoints.
        "server placeholder unix@placeholder proto fcgi disabled",
    )


def _checked_name(name: str) -> str:
    if not _NAME.fullmatch(name):
        raise UnservableRule(f"{quote_for_message(name)} cannot be a name in FastCGI's settings")
    return name
