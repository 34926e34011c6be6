"""Builds the redirects that an Ingress implies: to HTTPS, to a final slash, to app-root, and to or from
www.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple
from urllib.parse import unquote

from orchestra.features.ingress.control.ingresses.paths import PathKind
from orchestra.features.ingress.control.route_table import Precedence, RankedRule, Tier, rank_rule
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.https import ACME_CHALLENGE_PATH
from orchestra.features.ingress.model.route_templates import literal_template
from orchestra.objects.copying import copy_of
from orchestra.objects.network.private_hosts import is_in_domain
from orchestra.pb import networking
from orchestra.pb import routes_v1_pb2 as routes

# At equal length, the redirect to a final slash comes after prefixes, text prefixes and patterns.
_AFTER_PATHS: Final = (3,)


class UnrankedRule(NamedTuple):
    """A rule of an Ingress, with the arguments of `rank_rule`."""

    rule: routes.Rule
    tier: Tier
    precedence: Precedence | None = None
    is_widened: bool = False
    # Whether it is served over HTTP even if its host redirects to HTTPS.
    allows_http: bool = False

    def ranked(self) -> RankedRule:
        ranked = rank_rule(self.rule, self.tier, self.precedence)
        return ranked._replace(is_widened=True) if self.is_widened else ranked


def redirect_rule(source: str, match: routes.Match, redirect: routes.Redirect) -> routes.Rule:
    return routes.Rule(source=source, path=match, redirect=redirect)


def slash_redirect(
    source: str, path: networking.HTTPIngressPath, kind: PathKind, tier: Tier, settings: IngressSettings
) -> UnrankedRule | None:
    """Returns nginx's redirect from /a to /a/, if the path ends with a slash and does not match without it.

    For the path types Exact and Prefix, this contradicts Kubernetes, and applies only to the class "nginx".
    """
    without_slash = path.path.removesuffix("/")
    if without_slash in ("", path.path) or settings.ingress_class == "traefik":
        return None
    if kind is PathKind.PATTERN or (kind is not PathKind.TEXT_PREFIX and settings.ingress_class != "nginx"):
        return None
    redirect = routes.Redirect(status=301, path=routes.PathChange(whole=path.path))
    if settings.has_relative_redirects:
        redirect.location = literal_template(path.path) + "${is_args}${args}"
    rule = redirect_rule(source, routes.Match(type=routes.Match.EXACT, value=without_slash), redirect)
    # It yields to a rule for the path without the slash, but not to a shorter prefix.
    return UnrankedRule(rule, tier, Precedence(len(unquote(without_slash)), _AFTER_PATHS))


def app_root_redirect(source: str, redirect: routes.Redirect) -> UnrankedRule:
    """Returns the rule for the annotation app-root."""
    match = routes.Match(type=routes.Match.EXACT, value="/")
    return UnrankedRule(redirect_rule(source, match, redirect), Tier.ROUTE)


def www_counterpart(host: str) -> str:
    """Returns the name that from-to-www-redirect redirects to a host, or "" if there is none."""
    if not host or "*" in host:
        return ""
    return host.removeprefix("www.") if host.startswith("www.") else f"www.{host}"


def www_redirect(source: str, host: str, settings: IngressSettings) -> UnrankedRule:
    """Returns the rule that redirects to `host`. It yields to the paths that are defined for its name."""
    redirect = routes.Redirect(status=settings.redirect_status, host=host)
    return UnrankedRule(redirect_rule(source, routes.Match(), redirect), Tier.DEFAULT, allows_http=True)


def redirects_to_https(host: str, settings: IngressSettings, *, is_secured: bool) -> bool:
    """Whether HTTP requests for a host are redirected to HTTPS. `is_secured` means that it has a certificate.

    By default, hosts such as app.localhost are not, since a browser may not trust their certificate.
    """
    by_default = is_secured and settings.ssl_redirect and not is_in_domain(host, "localhost")
    return by_default or settings.force_ssl_redirect or settings.forbids_http


def https_redirects(
    original: UnrankedRule, ranked: RankedRule, settings: IngressSettings
) -> Iterator[RankedRule]:
    """Yields the HTTP rules that redirect the requests of a rule to HTTPS. `ranked` is `original.ranked()`.

    ACME challenges are not redirected, because an application may answer them itself. An Ingress that
    forbids HTTP has that exception only for a path of its own that is meant for them.
    """
    if original.allows_http:
        yield ranked
        return
    rule = original.rule
    path = rule.path
    covered_start = path.value if path.is_text else f"{path.value}/"
    covers_challenges = path.type == routes.Match.PREFIX and ACME_CHALLENGE_PATH.startswith(covered_start)
    if covers_challenges and not settings.forbids_http:
        challenges = copy_of(rule)
        challenges.path.CopyFrom(routes.Match(value=ACME_CHALLENGE_PATH))
        # Forward the challenges with the original rule's rank. With the rank of its longer path, this
        # copy could take precedence over a rule that a user has written for ACME_CHALLENGE_PATH.
        yield rank_rule(challenges)._replace(rank=ranked.rank)
    redirect = routes.Redirect(
        status=settings.redirect_status,
        scheme="https",
        drops_final_slash=not settings.keeps_final_slash,
        keeps_method=settings.redirect_keeps_method,
    )
    redirecting = redirect_rule(rule.source, path, redirect)
    if rule.HasField("protection"):
        redirecting.protection.CopyFrom(rule.protection)
    if rule.HasField("access_log"):
        redirecting.access_log = rule.access_log
    result = original._replace(rule=redirecting).ranked()
    if settings.forbids_http and settings.serves_https:
        # With Traefik, another Ingress often has the same path for HTTP. That one wins, without a conflict.
        result = result._replace(rank=(*result.rank, 1))
    yield result


def allows_http(path: networking.HTTPIngressPath, settings: IngressSettings) -> bool:
    """Whether a path is exempt from the redirect to HTTPS."""
    is_challenge = f"{path.path}/".startswith(f"{ACME_CHALLENGE_PATH}/")
    is_listed = (path.path or "/").startswith(settings.no_tls_redirect_paths)
    return is_challenge or (is_listed and not settings.forbids_http)
