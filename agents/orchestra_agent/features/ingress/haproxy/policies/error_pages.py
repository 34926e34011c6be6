"""Compiles custom error pages (`ErrorPages`) into directives of an HAProxy backend.

`../lua/error_page.lua` fetches a page with a subrequest (see `../subrequests.py`), and sends it in place of
an endpoint's response, or of a "refusal": the response to a request that access control, a limit or a
snippet rejects. The request may be gone by then, so the directives store what the Lua script needs of it.

HAProxy runs no script that may wait when it fails to reach an endpoint, so such errors keep their own text.
"""

import re
from collections.abc import Collection, Iterator
from typing import Final

from orchestra.features.ingress.model.route_templates import literal_template
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule, checked_token, escape_word
from orchestra_agent.features.ingress.haproxy.lua_scripts import lua_resources
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.subrequests import add_destination

_HEADERS_MAX: Final = 16
# By this header the script tells a page from HAProxy's own response, for which `http-response` does not run.
_PAGE_DIRECTIVES: Final = ("http-response set-header x-orchestra-page 1",)
# A directive that sends a refusal. Its words are escaped, so every space in it separates two words.
_REFUSAL: Final = re.compile(
    r"(?P<response>http-request return status (?P<status>\d+) content-type \S+ \S+ \S+"
    r"(?P<headers>(?: hdr \S+ \S+)*))(?P<condition> (?:if|unless) .*)?"
)


def add(builder: BackendBuilder) -> None:
    """Adds the directives, if the rule needs any. It has to run last. Raises: UnservableRule."""
    if builder.backend is None or not builder.rule.error_pages.statuses:
        return
    pages = builder.rule.error_pages
    statuses = sorted(set(pages.statuses))
    if statuses[0] < 300 or statuses[-1] > 599 or len(pages.headers) > _HEADERS_MAX:
        raise UnservableRule(f"error pages need statuses from 300 to 599, and at most {_HEADERS_MAX} headers")
    builder.resources |= lua_resources("error_page")
    _store_request(builder, pages)
    name = add_destination(builder, routes.Destination(backend=pages.backend), _PAGE_DIRECTIVES)
    # A colon stands for no header.
    status_header = ":"
    if pages.status_header:
        status_header = escape_word(checked_token(pages.status_header, "the header name").lower())
    action = f"lua.error_page {name} {status_header} {_status_source(pages)}"
    if not pages.spares_refusals:
        for phase in (Phase.ACCESS, Phase.LATE_LIMITS):
            builder.rewrite(phase, lambda line: _with_page(line, statuses, action))
    if not pages.spares_refusals and not pages.follows_source_check:
        for phase in (Phase.LIMITS, Phase.SOURCES):
            builder.rewrite(phase, lambda line: _with_page(line, statuses, action))
        # As in nginx, a script's response keeps a text of its own, which HAProxy gets as an `lf-string`.
        builder.rewrite(
            Phase.SCRIPT, lambda line: [line] if " lf-string " in line else _with_page(line, statuses, action)
        )
    # A response of the pages' own Service, as the fallback, is a page already.
    if _service_of(pages.backend) != _service_of(builder.backend):
        builder.add(
            Phase.FORWARDING,
            *(f"acl has_page status {status}" for status in statuses),
            "http-response set-var(txn.page_status) status if has_page",
            "http-response set-var(txn.page_challenge) res.fhdr(www-authenticate) if has_page",
            f"http-response {action} if has_page",
        )


def _status_source(pages: routes.ErrorPages) -> str:
    """Returns the Lua script's argument that decides the client's status. Raises: UnservableRule."""
    if not pages.keeps_status:
        return "page"
    rewrites = sorted(pages.status_rewrites.items())
    if not all(200 <= new <= 599 for _, new in rewrites):
        raise UnservableRule("an error page needs a status from 200 to 599")
    return "original" + "".join(f",{old}={new}" for old, new in rewrites)


def _store_request(builder: BackendBuilder, pages: routes.ErrorPages) -> None:
    lines = [
        "http-request set-var(txn.page_request) req.hdrs",
        builder.store("txn.page_target", pages.path or "/"),
    ]
    for number, header in enumerate(pages.headers, 1):
        name = literal_template(checked_token(header.name, "the header name").lower())
        value = header.value if header.is_template else literal_template(header.value)
        lines.append(builder.store(f"txn.page_header{number}", f"{name}: {value}"))
    builder.add(Phase.VARIABLES, *lines)


def _with_page(line: str, statuses: Collection[int], action: str) -> Iterator[str]:
    """Yields the directives that stand for `line`. If it sends a refusal, they try the page first."""
    refusal = _REFUSAL.fullmatch(line)
    if refusal is None or int(refusal["status"]) not in statuses:
        yield line
        return
    # The condition is evaluated once, so the request is refused even if the script fails.
    is_refused = "{ var(txn.page_status) -m found }"
    yield f"http-request set-var(txn.page_status) int({refusal['status']}){refusal['condition'] or ''}"
    yield f"http-request {action} if {is_refused}"
    yield f"{refusal['response']} if {is_refused}"
    # The page gets the refusal's headers, such as the challenge that makes a browser ask for the password.
    for name, value in re.findall(r" hdr (\S+) (\S+)", refusal["headers"]):
        yield (
            f"http-after-response set-header {name} {value}"
            f" if {{ var(txn.page_status) -m int {refusal['status']} }} !{{ res.fhdr({name}) -m found }}"
        )


def _service_of(backend: routes.Backend) -> tuple[str, str, int]:
    return backend.namespace, backend.service, backend.port
