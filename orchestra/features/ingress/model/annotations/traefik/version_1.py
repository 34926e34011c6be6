"""The annotations of Traefik 1, which old Helm charts still ship.

Traefik 2 and 3 ignore all of them, so a cluster from k3s has worked without them. Orchestra therefore honors
only the annotations that restrict access or ask for HTTPS, and tells the user what replaces the others.
"""

from typing import Final

from orchestra.features.ingress.model.annotations.declarations import (
    Declaration,
    ignored,
    no_effect,
    refused,
    supported,
)
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.source_ranges import (
    EVERYBODY,
    parse_ranges,
    restrict_sources,
)
from orchestra.features.ingress.model.annotations.traefik.fields import Annotations
from orchestra.features.ingress.model.annotations.traefik.redirects import redirect_to_https
from orchestra.features.ingress.model.annotations.values import choice_parser, parse_boolean

_ENTRY_POINT_REDIRECTS: Final = ("redirect-entry-point", "traefik.frontend.redirect.entrypoint")
_ALLOW_LISTS: Final = ("whitelist-source-range", "traefik.frontend.whitelist.sourcerange")


def _replaced_by(middleware: str, *names: str) -> dict[str, Declaration]:
    return dict.fromkeys(names, ignored(f"Use a Middleware of the type {middleware}."))


ANNOTATIONS: Final[dict[str, Declaration]] = {
    **dict.fromkeys(
        ("frontend-entry-points", "traefik.frontend.entrypoints"), supported("Like `router.entrypoints`.")
    ),
    **dict.fromkeys(
        (*_ENTRY_POINT_REDIRECTS, "redirect-permanent", "ssl-redirect", "ssl-temporary-redirect"),
        supported("Only for redirects to HTTPS."),
    ),
    **dict.fromkeys(_ALLOW_LISTS, supported()),
    **dict.fromkeys(
        (
            "auth-type",
            "auth-secret",
            "auth-url",
            "traefik.frontend.auth.basic",
            "traefik.frontend.auth.forward.address",
        ),
        refused("Use a Middleware of the type `basicAuth` or `forwardAuth`."),
    ),
    "allowed-hosts": refused("Use a Middleware of the type `headers`."),
    "whitelist-x-forwarded-for": refused("Use the setting `use-forwarded-headers`."),
    **dict.fromkeys(
        ("preserve-host", "traefik.frontend.passhostheader"),
        no_effect("The backend gets the client's Host header."),
    ),
    **_replaced_by("`stripPrefix`", "rule-type", "traefik.frontend.rule.type"),
    **_replaced_by("`replacePathRegex`", "rewrite-target", "request-modifier"),
    **_replaced_by("`redirectRegex`", "app-root", "redirect-regex", "redirect-replacement"),
    **_replaced_by("`headers`", "custom-request-headers", "custom-response-headers", "hsts-max-age"),
    **_replaced_by("`rateLimit`", "rate-limit"),
    **_replaced_by("`errors`", "error-pages"),
    **dict.fromkeys(("priority", "traefik.frontend.priority"), ignored("Use `router.priority`.")),
    **dict.fromkeys(
        ("affinity", "session-cookie-name"),
        ignored("Use the annotation `service.sticky.cookie` of the Service."),
    ),
    "protocol": ignored("Use the annotation `service.serversscheme` of the Service."),
}


def read(annotations: Annotations, settings: IngressSettings) -> None:
    """Applies the supported annotations, except for the entry points."""
    is_temporary = annotations.parse("ssl-temporary-redirect", parse_boolean, False)
    if annotations.parse("ssl-redirect", parse_boolean, False) or is_temporary:
        redirect_to_https(settings, is_permanent=not is_temporary)
    for name in _ENTRY_POINT_REDIRECTS:
        if annotations.parse(name, choice_parser("https", "websecure"), ""):
            redirect_to_https(
                settings, is_permanent=annotations.parse("redirect-permanent", parse_boolean, False)
            )
    for name in _ALLOW_LISTS:
        ranges = annotations.parse(name, parse_ranges, list[str](), is_essential=True)
        # Charts write 0.0.0.0/0 for "everybody".
        if ranges and set(ranges) - {EVERYBODY[1]} != {EVERYBODY[0]}:
            if settings.rule.access.satisfy_any:
                annotations.refuse(name, "would be undone by the annotation satisfy: any")
            restrict_sources(settings.rule.access, ranges)
