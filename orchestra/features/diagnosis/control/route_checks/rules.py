"""Converts the rules of Ingresses, HTTPRoutes and GRPCRoutes into one form, and matches them against a URL.

The rules are read from the API objects, and not from the route table. That table lacks the rules of rejected
objects, which the diagnosis has to find too.
"""

from collections.abc import Iterable, Iterator
from enum import Enum, auto
from itertools import islice
from typing import Final, NamedTuple
from urllib.parse import unquote, urlsplit

from orchestra.base.errors import BadRequest
from orchestra.features.ingress.control.gateways.plans.hostnames import covers
from orchestra.features.ingress.control.gateways.plans.inputs import STREAM_ROUTE_KINDS, UDP_ROUTE, Json
from orchestra.features.ingress.control.ingresses.paths import (
    PATH_LENGTH_MAX,
    PathKind,
    asks_for_patterns,
    path_kind,
    prefix_of,
    traefik_precedence,
)
from orchestra.features.ingress.control.ingresses.redirects import www_counterpart
from orchestra.features.ingress.control.ingresses.translation import PATHS_MAX
from orchestra.features.ingress.control.route_table import Precedence
from orchestra.features.ingress.model.annotations.parsing import parse_ingress_settings
from orchestra.features.ingress.model.path_patterns import literal_prefix
from orchestra.pb import networking
from orchestra.pb import routes_v1_pb2 as routes

_URL_CHARS_MAX: Final = 4096
_SHOWN_PATH_CHARS_MAX: Final = 100


class RuleBackend(NamedTuple):
    """A port of a Service, by its number or its name."""

    namespace: str
    service: str
    port: int | str
    protocol: str = "TCP"
    # An Ingress may also give the port's targetPort.
    may_name_target_port: bool = False
    # Whether it is the rule's authentication service, which gets only the headers of each request.
    authenticates: bool = False


class PathType(Enum):
    """How a rule compares paths."""

    PREFIX = auto()
    # A prefix that may end within a segment.
    TEXT_PREFIX = auto()
    EXACT = auto()
    # A regular expression.
    PATTERN = auto()


_PATH_TYPES: Final = {
    PathKind.EXACT: PathType.EXACT,
    PathKind.PREFIX: PathType.PREFIX,
    PathKind.TEXT_PREFIX: PathType.TEXT_PREFIX,
    PathKind.PATTERN: PathType.PATTERN,
    PathKind.TRAEFIK_PATTERN: PathType.PATTERN,
}


class RouteRule(NamedTuple):
    """One path of an Ingress, or one entry in the `matches` of an HTTPRoute's or a GRPCRoute's rule."""

    # The host names that the rule applies to. They may be wildcards, and "" stands for all hosts.
    hosts: tuple[str, ...]
    path: str
    path_type: PathType
    # Empty if the rule forwards to no Service, for example because it redirects.
    backends: tuple[RuleBackend, ...]
    # Whether it also has conditions on the scheme, the method, headers or query parameters.
    is_conditional: bool = False
    # Whether it is an Ingress's default backend, which comes after every path.
    is_default: bool = False
    # Whether the length of all of `path` decides its precedence, even if it is a regular expression.
    ranks_by_text: bool = False
    # Whether it belongs to a TLSRoute, a TCPRoute or a UDPRoute, whose rules have no paths.
    is_stream: bool = False
    # Set if it ranks as in Traefik, where the type of a path does not count.
    precedence: Precedence | None = None
    # Whether its Ingress is not served over HTTPS.
    is_http_only: bool = False

    def relation_to(self, backend: RuleBackend) -> str:
        """Returns the words between the rule and one of its backends in a sentence, such as "leads to"."""
        return "is authenticated by" if backend.authenticates else "leads to"

    def __str__(self) -> str:
        if self.is_stream:
            return self.hosts[0] or "The route"
        if self.is_default:
            return "The default backend"
        path = self.path[:_SHOWN_PATH_CHARS_MAX]
        if not self.hosts[0]:
            return f"The path {path or '/'}"
        return self.hosts[0] if path in ("", "/") else self.hosts[0] + path


def rules_of_ingress(
    ingress: networking.Ingress, served_auth: routes.Backend | None = None
) -> list[RouteRule]:
    """Returns at most PATHS_MAX rules of an Ingress. The ingress controller refuses one with more paths.

    `served_auth` is its authentication backend in the route table, which the annotations alone may not show.
    """
    # The annotations can make the Ingress redirect all requests, or turn its paths into regular expressions.
    settings = parse_ingress_settings(ingress)
    # Requests also fail while the authentication service is down. If that is in another namespace, a user
    # without permissions there learns only that it has a fault, which the failing requests show anyway.
    auth = served_auth or settings.rule.access.external.destination.backend
    # The URL of a headless Service has the targetPort.
    auth_backend = RuleBackend(
        auth.namespace, auth.service, auth.port, may_name_target_port=True, authenticates=True
    )
    auth_backends = [auth_backend] if auth.service else []

    def backends(backend: networking.IngressBackend) -> tuple[RuleBackend, ...]:
        if settings.redirect is not None or not backend.HasField("service"):
            return ()
        service = backend.service
        return (
            RuleBackend(
                ingress.metadata.namespace,
                service.name,
                service.port.name or service.port.number,
                may_name_target_port=True,
            ),
            *auth_backends,
        )

    def rules() -> Iterator[RouteRule]:
        for rule in ingress.spec.rules[:PATHS_MAX]:
            for path in rule.ingressRuleValue.http.paths:
                kind = path_kind(path, settings, has_patterns=asks_for_patterns(path, settings))
                text = prefix_of(path) if kind is PathKind.PREFIX else path.path
                yield RouteRule(
                    (rule.host, *settings.aliases),
                    text,
                    _PATH_TYPES[kind],
                    backends(path.backend),
                    # A canary gets only some of the requests for its path.
                    is_conditional=settings.is_canary or not settings.serves_https,
                    is_http_only=not settings.serves_https,
                    precedence=traefik_precedence(rule.host, path.path, kind, settings),
                    ranks_by_text=kind is PathKind.PATTERN,
                )
        if settings.from_to_www:
            own_hosts = dict.fromkeys(rule.host for rule in ingress.spec.rules[:PATHS_MAX])
            for name in map(www_counterpart, own_hosts):
                if name and name not in own_hosts:
                    # The redirect yields to all paths that are defined for this name.
                    yield RouteRule((name,), "", PathType.PREFIX, backends=(), is_default=True)
        if ingress.spec.HasField("defaultBackend"):
            # The default backend applies to all hosts (""). The Ingress's own hosts are listed too, so that
            # for them it outranks the default backends of Ingresses that do not name the host.
            hosts = ("", *dict.fromkeys(rule.host for rule in ingress.spec.rules[:PATHS_MAX]))
            yield RouteRule(
                hosts, "", PathType.PREFIX, backends(ingress.spec.defaultBackend), is_default=True
            )

    return list(islice(rules(), PATHS_MAX))


def rules_of_route(kind: str, namespace: str, spec: Json) -> list[RouteRule]:
    """Returns up to PATHS_MAX rules of a Gateway API route, given its kind and its spec as parsed JSON.

    A malformed spec raises KeyError, TypeError etc.
    """
    hosts = tuple(str(each) for each in spec.get("hostnames") or ("",))
    types = {"Exact": PathType.EXACT, "RegularExpression": PathType.PATTERN}
    protocol = "UDP" if kind == UDP_ROUTE else "TCP"
    is_stream = kind in STREAM_ROUTE_KINDS
    rules = []
    for rule in spec.get("rules", ()):
        references = [each for each in rule.get("backendRefs", ()) if each.get("weight", 1)]
        auth_references = [
            each["externalAuth"]["backendRef"]
            for owner in (rule, *references)
            for each in owner.get("filters", ())
            if each.get("type") == "ExternalAuth"
        ]
        backends = (
            *_services(references, namespace, protocol),
            *(each._replace(authenticates=True) for each in _services(auth_references, namespace, "TCP")),
        )
        for match in rule.get("matches") or [{}]:
            path = match.get("path", {})
            path_type = types.get(path.get("type"), PathType.PREFIX)
            is_conditional = any(match.get(each) for each in ("method", "headers", "queryParams"))
            rules.append(
                RouteRule(
                    hosts,
                    str(path.get("value", "/")),
                    path_type,
                    backends,
                    is_conditional,
                    is_stream=is_stream,
                )
            )
            if len(rules) == PATHS_MAX:
                return rules
    return rules


def _services(references: Iterable[Json], namespace: str, protocol: str) -> Iterator[RuleBackend]:
    for each in references:
        if not each.get("group") and each.get("kind", "Service") == "Service":
            port = int(each.get("port", 0))
            yield RuleBackend(str(each.get("namespace") or namespace), str(each["name"]), port, protocol)


class QueriedUrl(NamedTuple):
    """The URL that a user asks about."""

    host: str
    # Percent-decoded. It is "" if the question is about all paths of the host.
    path: str

    def __str__(self) -> str:
        return self.host + self.path


def parse_url(text: str) -> QueriedUrl:
    """Parses a URL, whose scheme, port and path may be missing. Raises: BadRequest."""
    if len(text) > _URL_CHARS_MAX:
        raise BadRequest(f"a URL has at most {_URL_CHARS_MAX} characters")
    try:
        parts = urlsplit(text if "://" in text else f"//{text}")
        host = (parts.hostname or "").removesuffix(".").encode("idna").decode()
    except ValueError:
        host = ""
    if not host:
        raise BadRequest(f'"{text[:100]}" is neither a host name nor a URL')
    return QueriedUrl(host, unquote(parts.path))


def host_rank(rule_host: str, url_host: str, *, one_label: bool) -> int | None:
    """Returns how specifically a rule's host name matches a host (higher is better), or None if it does not.

    With `one_label`, a wildcard stands for exactly one label, as in an Ingress.
    """
    if rule_host == url_host:
        # This is greater than the length of any wildcard.
        return _URL_CHARS_MAX
    if rule_host and one_label and rule_host != f"*.{url_host.partition('.')[2]}":
        return None
    return len(rule_host) if covers(rule_host, url_host) else None


class RuleMatch(NamedTuple):
    """How well a rule matches a URL."""

    # The rule with the highest rank gets the request. Ranks compare first by the host's rank. Then a path
    # beats a default backend, an exact path beats a prefix, and a longer path beats a shorter one.
    rank: tuple[int, ...]
    # False if the match also depends on something that is not evaluated: a regular expression, or the
    # request's method, headers or query parameters.
    is_certain: bool


def match_rule(rule: RouteRule, rank_of_host: int, path: str) -> RuleMatch | None:
    """Matches a rule against a path, given the result of `host_rank`. Returns None if it does not match."""
    if not path:
        return RuleMatch((rank_of_host,), is_certain=True)
    if rule.path_type is PathType.PATTERN:
        # The pattern is not evaluated. Only the literal text with which it begins is compared, ignoring case.
        prefix = literal_prefix(rule.path[:PATH_LENGTH_MAX])
        matches = path.lower().startswith(prefix.lower())
    elif rule.path_type is PathType.EXACT:
        prefix = unquote(rule.path)
        matches = path == prefix
    elif rule.path_type is PathType.TEXT_PREFIX:
        prefix = unquote(rule.path)
        # For the prefix /a/, the proxy redirects /a.
        matches = f"{path}/".startswith(prefix)
    else:
        prefix = unquote(rule.path).rstrip("/")
        matches = f"{path}/".startswith(f"{prefix}/")
    if not matches:
        return None
    length = len(rule.path) if rule.ranks_by_text else len(prefix.rstrip("/"))
    rank = rank_of_host, not rule.is_default, rule.path_type is PathType.EXACT, length
    if rule.precedence is not None:
        rank = rank_of_host, True, False, rule.precedence.length
    is_certain = rule.path_type is not PathType.PATTERN and not rule.is_conditional
    return RuleMatch(rank, is_certain)
