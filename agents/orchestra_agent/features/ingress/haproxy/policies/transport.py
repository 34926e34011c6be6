"""Compiles a routing rule's timeouts, limits and buffering into directives of its HAProxy backend.

It also makes the changes that nginx's proxy module makes to a response: to cookies, to redirects, and by
compression. The cluster's settings have some of the same fields, and are compiled with the same functions.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Final

from orchestra.features.ingress.model.route_templates import ORIGIN_VARIABLES, template_parts
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import (
    HEADER_NAME,
    UnservableRule,
    checked_header_text,
    escape_word,
)
from orchestra_agent.features.ingress.haproxy.lua_scripts import lua_resources
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.spec import (
    LONGEST_TIMEOUT_MS,
    Resource,
    error_response_rule,
    section,
)
from orchestra_agent.features.ingress.haproxy.templates import ADD_REQUEST_ID

_KIB: Final = 1024
# The default size of HAProxy's buffers. All headers of a message have to fit into one.
BUFFER_BYTES: Final = 32 * _KIB
# The part of a buffer that is reserved for added headers and for HAProxy's bookkeeping.
_RESERVED_BYTES: Final = 8 * _KIB
# The sizes to which the limit on headers can be raised. All routes share it, and each open request has
# several buffers, so the largest size bounds what one tenant can make the proxy allocate.
_LARGER_HEADER_BYTES: Final = (32 * _KIB, 64 * _KIB, 128 * _KIB)
# Begins the comment by which `frontends/spool.py` finds the backends whose requests take the detour.
BUFFERING_MARK: Final = "# buffers request bodies:"
# How `../lua/spool.lua` treats a body without a length. It only counts the bytes of a streamed one.
_SPOOL_MODES: Final[Mapping[int, str]] = {
    routes.Transport.STREAM: "streamed",
    routes.Transport.PREFERRED: "preferred",
}
# The conditions for the script's probe, and for the request that follows a successful probe.
_IS_PROBE: Final = "{ req.fhdr(x-orchestra-spool) -m str probe }"
FOLLOWS_PROBE: Final = "{ req.fhdr(x-orchestra-spool) -m str admitted }"
# The status that tells the script of a successful probe. A route's rules could remove a header instead.
_ADMITTED_STATUS: Final = 299
# With HAProxy before 2.8, a buffered request ends after this much silence beyond its route's timeouts. The
# client is also silent while its stored body is sent to a slow backend, so the time is long.
_STALLED_UPLOAD_MS: Final = 3_600_000
_CONTENT_TYPE: Final = re.compile(r"[-+.\w]{1,100}/[-+.\w]{0,100}", re.ASCII)
# A line of HAProxy's configuration has at most 64 words.
_TYPES_PER_LINE: Final = 50
# These directives make HAProxy spell header names by the table of `frontends/header_names.py`.
SPELL_REQUESTS: Final = "option h1-case-adjust-bogus-server"
SPELL_RESPONSES: Final = "option h1-case-adjust-bogus-client"
# While any backend has this resource, all frontends spell the headers of responses, and accept UTF-8 in URLs.
# HAProxy cannot decide on either for a single route.
LENIENT_FRONTENDS: Final = Resource("global", "lenient", section(["# the frontends are lenient"]))
# Older applications read the client's scheme from one of these headers.
SCHEME_HEADERS: Final = ("x-forwarded-scheme", "x-scheme")
_FRAMING_HEADERS: Final = ("content-length", "transfer-encoding")
# Applications behind Traefik trust these headers. Many read an underscore in a name as a dash.
_TRAEFIK_HEADERS: Final = "^x-forwarded-(?:prefix|uri|method|server|tls-client-cert(?:-info)?)$".replace(
    "-", "[-_]"
)


def add(builder: BackendBuilder) -> None:
    """Adds the directives, if the rule needs any. Raises: UnservableRule."""
    if builder.backend is None:
        _mark_https_redirect(builder)
    elif builder.rule.HasField("transport"):
        transport = builder.rule.transport
        _add_header_conventions(builder, transport)
        _add_timeouts(builder, transport)
        _add_body_handling(builder, transport)
        _add_response_changes(builder, transport)
        builder.resources.update(larger_buffers(transport.header_bytes))
        if transport.request_id:
            builder.add(Phase.VARIABLES, ADD_REQUEST_ID)
        if transport.refuses_trace:
            builder.add(Phase.LIMITS, f"{error_response_rule(405, 'TRACE is not allowed')} if METH_TRACE")
        if transport.removes_traefik_headers:
            builder.add(Phase.VARIABLES, f"http-request del-header {escape_word(_TRAEFIK_HEADERS)} -m reg")
        if transport.closes_connections:
            builder.add(Phase.FORWARDING, "option http-server-close")
        if transport.HasField("compression"):
            builder.add(Phase.FORWARDING, *compression_directives(transport.compression))


def timeout(name: str, milliseconds: int) -> str:
    """Returns a `timeout` directive. A negative time means no limit."""
    return f"timeout {name} {milliseconds if 0 < milliseconds < LONGEST_TIMEOUT_MS else LONGEST_TIMEOUT_MS}"


def larger_buffers(header_bytes: int) -> list[Resource]:
    """Returns the global setting that makes room for headers of this size, unless the default suffices."""
    if header_bytes + _RESERVED_BYTES <= BUFFER_BYTES:
        return []
    room = next((size for size in _LARGER_HEADER_BYTES if size >= header_bytes), _LARGER_HEADER_BYTES[-1])
    # Resources are written in the order of their names, and HAProxy uses the last value: the largest.
    return [Resource("global", f"bufsize {room:07}", section([f"tune.bufsize {room + _RESERVED_BYTES}"]))]


def hiding_rules(names: Iterable[str]) -> list[str]:
    """Returns the rules that remove headers from a backend's response."""
    return [
        f"http-response del-header {name}"
        for name in names
        if HEADER_NAME.fullmatch(name) and name.lower() not in _FRAMING_HEADERS
    ]


def compression_directives(compression: routes.Compression) -> list[str]:
    """Returns the directives that compress responses, for a frontend or a backend."""
    types = [each for each in compression.types if _CONTENT_TYPE.fullmatch(each)]
    starts = range(0, len(types), _TYPES_PER_LINE)
    return [
        "compression algo gzip",
        *(f"compression type {' '.join(types[at : at + _TYPES_PER_LINE])}" for at in starts),
        ".if version_atleast(3.2)",
        f"compression minsize-res {max(compression.bytes_min, 0)}",
        ".endif",
    ]


def https_redirect_mark(port: int) -> str:
    """Returns the comment by which `frontends/handover.py` finds the backends that only redirect to HTTPS."""
    return f"# redirects to the same URL with HTTPS, at port {port}"


def _mark_https_redirect(builder: BackendBuilder) -> None:
    redirect = builder.rule.redirect
    keeps_url = not (redirect.host or redirect.location or redirect.path.WhichOneof("change"))
    if redirect.scheme == "https" and keeps_url and not builder.front.tls:
        builder.add(Phase.VARIABLES, https_redirect_mark(redirect.port or 443))


def _add_header_conventions(builder: BackendBuilder, transport: routes.Transport) -> None:
    if transport.scheme_headers:
        # The frontend has removed the client's copies.
        for name in SCHEME_HEADERS:
            builder.add(Phase.VARIABLES, f"http-request add-header {name} %[req.fhdr(x-forwarded-proto)]")
    if transport.spells_headers:
        builder.add(Phase.FORWARDING, SPELL_REQUESTS)
        builder.resources.add(LENIENT_FRONTENDS)


def _add_timeouts(builder: BackendBuilder, transport: routes.Transport) -> None:
    if transport.connect_timeout_ms:
        builder.add(Phase.FORWARDING, timeout("connect", transport.connect_timeout_ms))
    if transport.tunnel_timeout_ms:
        builder.add(Phase.FORWARDING, timeout("tunnel", transport.tunnel_timeout_ms))
    if transport.send_timeout_ms > 0:
        # HAProxy has one timeout for both directions. Only a request with a body can stall while it is sent.
        milliseconds = min(transport.send_timeout_ms, LONGEST_TIMEOUT_MS)
        has_body = "!{ method GET HEAD OPTIONS } !{ req.hdr_val(content-length) eq 0 }"
        builder.add(Phase.FORWARDING, f"http-request set-timeout server {milliseconds} if {has_body}")


def _add_body_handling(builder: BackendBuilder, transport: routes.Transport) -> None:
    limit = transport.body_bytes_max
    if limit > 0:
        why = f"the request's body is larger than the route's limit of {limit} bytes"
        is_too_large = f"{{ req.hdr_val(content-length) gt {limit} }}"
        builder.add(Phase.LIMITS, f"{error_response_rule(413, why)} if {is_too_large}")
    if transport.request_buffering == routes.Transport.STREAM and limit <= 0:
        return
    mode = _SPOOL_MODES.get(transport.request_buffering, "required")
    builder.resources |= lua_resources("spool", is_optional=mode != "required")
    access = "guarded" if is_probed(builder.rule) else "open"
    timeout_ms = max(builder.rule.timeout_ms, transport.send_timeout_ms) + _STALLED_UPLOAD_MS
    if builder.rule.timeout_ms < 0 or timeout_ms > LONGEST_TIMEOUT_MS:
        timeout_ms = LONGEST_TIMEOUT_MS
    builder.add(Phase.VARIABLES, f"{BUFFERING_MARK} {max(limit, 0)}:{mode}:{access}:{timeout_ms}")
    if is_probed(builder.rule):
        # This is the first phase after all checks of access.
        builder.add(
            Phase.REWRITES,
            f"http-request set-log-level silent if {_IS_PROBE}",
            f"http-request return status {_ADMITTED_STATUS} if {_IS_PROBE}",
        )
    if mode != "streamed":
        # This makes HAProxy respond to `Expect: 100-continue` itself, which not every backend can.
        builder.add(
            Phase.FORWARDING,
            "http-request wait-for-body time 10m at-least 1 if { req.fhdr(expect) -m found }",
        )
    builder.add(Phase.FORWARDING, "http-request del-header x-orchestra-spool")


def is_probed(rule: routes.Rule) -> bool:
    """Whether `../lua/spool.lua` asks the rule's backend for admission before it writes a body to disk."""
    may_refuse = rule.HasField("access") or rule.script.steps or rule.script.late_steps
    return bool(may_refuse) and rule.transport.request_buffering != routes.Transport.STREAM


def _add_response_changes(builder: BackendBuilder, transport: routes.Transport) -> None:
    builder.add(Phase.HEADERS, *hiding_rules(transport.hidden_headers))
    if transport.HasField("cookie_domain"):
        # nginx ignores the case of both domains, and a dot at their beginning.
        domain = _literal(transport.cookie_domain.old.removeprefix("."))
        pattern = rf"(?i)^([^;]*+(?:;[^;]*+)*?; *domain *= *\.?){domain}( *(?:;.*)?)$"
        _add_replacement(
            builder, "set-cookie", pattern, transport.cookie_domain.replacement.removeprefix(".")
        )
    if transport.HasField("cookie_path"):
        pattern = rf"^([^;]*+(?:;[^;]*+)*?; *(?i:path) *= *){_literal(transport.cookie_path.old)}(.*)$"
        _add_replacement(builder, "set-cookie", pattern, transport.cookie_path.replacement)
    if transport.HasField("location"):
        old = _literal(transport.location.old)
        _add_replacement(builder, "location", f"^(){old}(.*)$", transport.location.replacement)
        _add_replacement(builder, "refresh", f"^(.*?(?i:url)=){old}(.*)$", transport.location.replacement)


def _add_replacement(builder: BackendBuilder, header: str, pattern: str, template: str) -> None:
    """Adds the rule that replaces what lies between the two groups of a pattern, in a response's header."""
    if any(variable and variable not in ORIGIN_VARIABLES for _, variable in template_parts(template)):
        raise UnservableRule(f"a replacement in the header {header} has a variable that is not allowed there")
    # HAProxy expands the variables first, and then interprets escapes such as \x0a in the result. Of the
    # allowed variables, only the Host header can have a backslash.
    is_safe = "!{ var(txn.host) -m sub \\x5c }"
    middle = builder.template(template.replace("\\", "\\\\")) if template else ""
    first_group = escape_word(r"\1")
    second_group = escape_word(r"\2")
    builder.add(
        Phase.HEADERS,
        f"http-response replace-header {header} {escape_word(pattern)} {first_group}{middle}{second_group}"
        f" if {is_safe}",
    )


def _literal(text: str) -> str:
    """Returns the regular expression that matches exactly this text. Raises: UnservableRule."""
    return re.sub(r"[^\w\x80-\U0010ffff]", r"\\\g<0>", checked_header_text(text))
