"""The frontend rules that accept the requests that nginx accepts, and remove what could mislead a backend.

nginx allows bytes above 127 in a request's target, and some clients send UTF-8 there without encoding it.
HAProxy allows that only with an option that also disables other checks of its HTTP/1 parser. Some of those
prevent request smuggling, so the rules here repeat them. No backend gets a request before they have run.
The parser is "relaxed" in this way only while an Ingress is written for ingress-nginx or Traefik.
"""

from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import escape_word
from orchestra_agent.features.ingress.haproxy.frontends.handover import return_socket
from orchestra_agent.features.ingress.haproxy.global_sections import Version
from orchestra_agent.features.ingress.haproxy.plan import Frontend

# This pattern matches the whole block of headers, in which HAProxy has converted the names to lower case.
# In a valid block, each name is an HTTP token and no value has a null byte.
_VALID_HEADERS: Final = r"^(?:[-!#$%&'*+.^_`|~0-9a-z]++: [^\x00\r\n]*+\r\n)*+\r\n\z"
# The headers that `repair_rules` removes or changes. HAProxy has already removed the values `close` and
# `keep-alive` from Connection.
_REPAIRED_NAMES: Final = "connection|forwarded|keep-alive|proxy|x-orchestra-(?:spool|user|groups)"
_REFUSE: Final = "http-request deny deny_status 400"
# Holds the request's version for a moment.
_VERSION_HEADER: Final = "x-orchestra-version"
# The script for buffered requests drops all trailers.
_FROM_SPOOL: Final = "{ req.fhdr(x-orchestra-spool) -m found }"
_WITHOUT_PATH: Final = r"^https?://[^/?]*+(\?.*)?$"
_ROOT_AND_QUERY: Final = r"/\1"
# CGI, PHP and WSGI do not distinguish X_Real_IP from X-Real-IP.
_DISGUISED_NAMES: Final = r"^(?=.*_)x[-_](?:forwarded[-_](?:for|host|port|proto|scheme)|real[-_]ip|scheme)$"
# The headers in which `../policies/sign_in.py` names the user, in all the spellings that CGI and PHP merge.
_IDENTITY_NAMES: Final = "^x[^a-z]orchestra[^a-z](user|groups)$"


def relaxed_parsing(version: Version) -> str:
    """Returns the option. Without the rules, it suits only a frontend whose requests have passed them."""
    name = "accept-unsafe-violations-in-http-request" if version >= (3, 1) else "accept-invalid-http-request"
    return f"option {name}"


def relaxing_rules(version: Version) -> list[str]:
    """Returns the option, and the rules that check the request line. `repair_rules` checks the headers."""
    return [
        relaxed_parsing(version),
        # No sample has the part of the version before its slash. But if this ACL is true, HAProxy forwards
        # the request as HTTP/1.1, whatever that part is.
        "acl modern_version capture.req.ver -m str HTTP/1.1",
        # HTTP/2 has no request line. Only older versions of HAProxy call it HTTP/1.1 in the sample above.
        "acl modern_version fc_http_major eq 2",
        f"{_REFUSE} if {{ url -m sub \\x23 }} or !{{ req.ver -m str 1.1 1.0 2.0 }}",
        # The log's field %HV has the whole version, unless the request line has more than 1024 bytes.
        f"http-request set-header {_VERSION_HEADER} %HV if !modern_version",
        f"{_REFUSE} if !modern_version !{{ req.fhdr({_VERSION_HEADER}) -m str HTTP/1.0 }}"
        " { url,length lt 990 }",
        f"http-request del-header {_VERSION_HEADER} if !modern_version",
    ]


def trailer_rules(front: str, frontend: Frontend) -> list[str]:
    """Returns the `use_backend` rule that has the trailers of a chunked HTTP/1 request checked.

    The relaxed parser accepts any bytes in trailers, and no rule can see them. So such a request is handed
    over to its own frontend with HTTP/2 (see `handover.py`), whose parser is always strict about fields.
    """
    socket, _ = return_socket(front, frontend)
    return [f"use_backend b{socket}.h2 if {{ req.fhdr(transfer-encoding) -m found }} !{_FROM_SPOOL}"]


def classifying_rules(further_names: str = "") -> list[str]:
    """Returns the rule that decides the ACL `irregular`, mostly with one regular expression.

    A request is irregular if `repair_rules` may have to change or refuse it, or if it has a header whose name
    matches the pattern `further_names`.
    """
    names = f"{_REPAIRED_NAMES}|{further_names}" if further_names else _REPAIRED_NAMES
    ordinary = escape_word(rf"^(?:(?!(?:{names}):)[-0-9a-z]++: [^\x00\r\n]*+\r\n)*+\r\n\z")
    return [
        "acl irregular var(txn.irregular) -m found",
        # HAProxy gives each HTTP/2 request an absolute URL, and has checked its authority.
        "acl ordinary_target url -m beg /",
        "acl ordinary_target fc_http_major eq 2",
        "http-request set-var(txn.irregular) bool(1)"
        f" unless ordinary_target {{ req.hdrs -m reg {ordinary} }}",
    ]


def repair_rules(options: routes.ProxyOptions) -> list[str]:
    """Returns the rules that refuse or change an irregular request."""
    removed_names = "_ -m sub" if options.no_underscores else f"{escape_word(_DISGUISED_NAMES)} -m reg"
    return [
        f"{_REFUSE} if irregular !{{ req.hdrs -m reg {escape_word(_VALID_HEADERS)} }}",
        # The Host header decides the route, so the backend must not find another host in an absolute URL.
        "http-request set-uri %[pathq] if irregular { fc_http_major eq 1 } { path -m beg / }",
        # An absolute URL may have no path, which then is "/".
        f"http-request replace-uri {escape_word(_WITHOUT_PATH)} {escape_word(_ROOT_AND_QUERY)} if irregular",
        "http-request set-var(txn.path) path if irregular",
        f"http-request del-header {removed_names} if irregular",
        "http-request del-header forwarded if irregular",
        "http-request del-header keep-alive if irregular",
        # See `spool.py`.
        "http-request del-header x-orchestra-spool if irregular !handed_over",
        # This applies even while no rule requires sign-in. The Ingress that protects an application may be
        # refused, while another Ingress still serves the application's public paths.
        f"http-request del-header {escape_word(_IDENTITY_NAMES)} -m reg if irregular",
        # CGI would turn this header into the variable HTTP_PROXY.
        "http-request del-header proxy if irregular",
        # A proxy in the backend would remove each header that Connection names, such as X-Real-IP.
        "http-request del-header connection if irregular !{ req.hdr(connection) -i -m str upgrade }",
        "http-request set-header connection upgrade if irregular { req.fhdr(connection) -m found }",
    ]
