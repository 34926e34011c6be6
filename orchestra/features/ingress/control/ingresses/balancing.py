"""Completes the sticky sessions and the error pages of an Ingress for each of its paths.

The annotations apply to a whole Ingress, but a cookie's path and the headers for an error backend depend on
the path and its Service.
"""

from typing import Final

from orchestra.features.ingress.model.path_patterns import literal_prefix
from orchestra.pb import core, networking
from orchestra.pb import routes_v1_pb2 as routes

# The headers for an error backend whose values come from the request, as templates.
_REQUEST_HEADERS: Final = {
    "X-Format": "${http_accept}",
    "X-Original-URI": "${request_uri}",
    "X-Request-ID": "${request_id}",
}
# How ingress-nginx's documentation ends a prefix in a regular expression.
_END_OF_SEGMENT: Final = "(/|$)"


def complete_rule(
    rule: routes.Rule, ingress: networking.Ingress, path: str, service: core.Service | None
) -> None:
    """Completes a rule that has one backend. `path` is as in the Ingress, and `service` is the backend's."""
    if rule.balancing.HasField("affinity"):
        complete_affinity(rule.balancing.affinity, rule.path, path, service)
    backend = rule.backends[0]
    if not rule.HasField("error_pages") and not backend.HasField("fallback"):
        return
    headers = [
        routes.Header(name="X-Namespace", value=backend.namespace),
        routes.Header(name="X-Ingress-Name", value=ingress.metadata.name),
        routes.Header(name="X-Service-Name", value=backend.service),
        routes.Header(name="X-Service-Port", value=str(backend.port)),
        *(
            routes.Header(name=name, value=value, is_template=True)
            for name, value in _REQUEST_HEADERS.items()
        ),
    ]
    # Only ingress-nginx's error pages have this header.
    if rule.error_pages.status_header:
        rule.error_pages.headers.extend(headers)
    if backend.HasField("fallback"):
        backend.fallback.filters.request_headers.set.extend(
            [routes.Header(name="X-Code", value="503"), *headers]
        )


def complete_affinity(
    affinity: routes.Affinity, match: routes.Match, path: str, service: core.Service | None
) -> None:
    """Sets the salt, and the cookie's default path."""
    # With the Service's UID, all Ingresses for one Service understand each other's cookies.
    affinity.salt = service.metadata.uid if service is not None else ""
    affinity.path = affinity.path or _cookie_path(match, path)


def _cookie_path(match: routes.Match, path: str) -> str:
    """Returns the Ingress's path, or for a regular expression the whole segments with which it begins."""
    if match.type == routes.Match.PATTERN:
        prefix = literal_prefix(path)
        ends_segment = path.removeprefix("^")[len(prefix) :].startswith(_END_OF_SEGMENT)
    else:
        prefix = match.value
        ends_segment = not match.is_text
    # The path /a of a cookie covers /a/b, but not /ab.
    if not ends_segment and prefix != path:
        prefix = prefix.rpartition("/")[0]
    is_valid = prefix.isascii() and prefix.startswith("/") and ";" not in prefix
    if is_valid and match.is_text and prefix == path:
        # With exactly ingress-nginx's path, the cookie replaces one that a browser has from there.
        return path
    return (prefix.rstrip("/") if is_valid else "") or "/"
