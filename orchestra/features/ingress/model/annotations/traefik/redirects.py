"""Traefik's middlewares redirectScheme and redirectRegex."""

import re
from typing import Final

from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.traefik.chain import (
    Chain,
    assign,
    equal,
    group_of_condition,
    respond,
    when,
)
from orchestra.features.ingress.model.annotations.traefik.fields import Fields, Unusable
from orchestra.features.ingress.model.annotations.traefik.patterns import (
    checked_pattern,
    group_names,
    replacement_template,
)
from orchestra.features.ingress.model.annotations.traefik.references import Referenced
from orchestra.features.ingress.model.route_templates import literal_template
from orchestra.pb import routes_v1_pb2 as routes

_USUAL_PORTS: Final = {"http": "80", "https": "443"}
_URL: Final = "${scheme}://${http_host}${request_uri}"
# A condition has nine groups, of which two hold the text before and after the match.
_GROUPS_MAX: Final = 7


def redirect_to_https(settings: IngressSettings, *, is_permanent: bool) -> None:
    """Redirects all of an Ingress's HTTP requests to HTTPS, with Traefik's statuses."""
    settings.forbids_http = True
    settings.redirect_status = 301 if is_permanent else 302
    settings.redirect_keeps_method = True


def redirect_scheme(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware redirectScheme. Raises: Unusable."""
    scheme = fields.text("scheme")
    port = fields.text("port")
    if scheme not in _USUAL_PORTS:
        raise fields.invalid("scheme", '"http" or "https"')
    if port and not (re.fullmatch("[1-9][0-9]{0,4}", port) and int(port) < 65536):
        raise fields.invalid("port", "a number from 1 to 65535")
    port = "" if port == _USUAL_PORTS[scheme] else port
    add_scheme_redirect(chain, scheme, port, is_permanent=fields.flag("permanent"))


def add_scheme_redirect(chain: Chain, scheme: str, port: str, *, is_permanent: bool) -> None:
    """Redirects requests with another scheme, or another port unless `port` is "". Raises: Unusable."""
    if (scheme, port) == ("https", ""):
        if chain.position == 0:
            # The most common use needs no script, so the rule for HTTPS may stay a plain one.
            redirect_to_https(chain.settings, is_permanent=is_permanent)
        # Traefik believes the header if an earlier middleware has set it.
        if chain.position == 0 or chain.changed_headers.get("x-forwarded-proto") in ("https", "wss"):
            return
    _check_path_is_unchanged(chain)
    suffix = f":{port}" if port else ""
    is_elsewhere = routes.Condition(
        subject="${scheme}://${http_host}", pattern=f"^{scheme}://.*{suffix}$", negated=True
    )
    location = f"{scheme}://${{host}}{suffix}${{request_uri}}"
    chain.add_steps(when(is_elsewhere, *_redirecting_steps(location, is_permanent=is_permanent)))


def redirect_regex(chain: Chain, fields: Fields, _: Referenced) -> None:
    """Applies the middleware redirectRegex. Raises: Unusable."""
    _check_path_is_unchanged(chain)
    if chain.check_precedes and chain.check_follows:
        raise Unusable("it stands between two middlewares that restrict access. Put it before or after both")
    pattern = checked_pattern(fields, "regex", fields.text("regex", is_required=True))
    count = len(group_names(pattern))
    if count > _GROUPS_MAX:
        raise fields.invalid("regex", f"a pattern with at most {_GROUPS_MAX} groups")
    before = 1
    after = count + 2
    groups = {before, after}

    def group(number: int) -> str:
        if not number:
            raise fields.invalid(
                "replacement", "a text without $0. Put the pattern in parentheses, and use $1"
            )
        groups.add(before + number)
        return group_of_condition(before + number)

    replacement = replacement_template(pattern, fields.text("replacement"), literal_template, group)
    variable = chain.variable("location")
    location = f"${{{variable}}}"
    chain.add_steps(
        when(
            routes.Condition(subject=_URL, pattern=f"^((?s:.*?)){pattern}((?s:.*))", groups=sorted(groups)),
            assign(variable, group_of_condition(before) + replacement + group_of_condition(after)),
            # Users rely on this: a pattern for all spellings of a URL also matches the right one.
            when(
                equal(location, _URL, negated=True),
                *_redirecting_steps(location, is_permanent=fields.flag("permanent")),
            ),
        )
    )


def _redirecting_steps(location: str, *, is_permanent: bool) -> list[routes.Step]:
    status_for_get, other_status = (301, 308) if is_permanent else (302, 307)
    return [
        when(equal("${request_method}", "GET"), respond(status_for_get, location)),
        respond(other_status, location),
    ]


def _check_path_is_unchanged(chain: Chain) -> None:
    if chain.has_changed_path:
        raise Unusable(
            "it follows a middleware that changes the path, but the proxy redirects by the original URL. "
            "Put the redirect first"
        )
