"""Traefik's annotations of an Ingress. They are read after ingress-nginx's.

Traefik calls the rules of an Ingress "routers". It ignores the case of these annotations' names.
"""

import re
from typing import Final

from orchestra.features.ingress.model.annotations.declarations import (
    Declaration,
    Support,
    ignored,
    no_effect,
    supported,
)
from orchestra.features.ingress.model.annotations.other_controllers import is_needless
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.traefik import (
    entry_points,
    services,
    tls_options,
    version_1,
)
from orchestra.features.ingress.model.annotations.traefik.fields import Annotations
from orchestra.features.ingress.model.annotations.traefik.middlewares import (
    apply_middlewares,
    named_middlewares,
)
from orchestra.features.ingress.model.annotations.traefik.names import CLASS, services_of
from orchestra.features.ingress.model.annotations.traefik.references import Referenced
from orchestra.features.ingress.model.annotations.values import (
    choice_parser,
    integer_parser,
    parse_boolean,
    split_list,
)
from orchestra.features.ingress.model.https import CERTIFICATE

_DOMAINS: Final = no_effect("Certificates are for the hosts in `spec.tls`.")
_MATCHING: Final = "An Ingress of the class `orchestra` then matches and ranks all its paths as Traefik does."
ANNOTATIONS: Final[dict[str, Declaration]] = {
    "router.entrypoints": supported(
        "With only `websecure`, HTTP is redirected to HTTPS. See "
        "[Entry points](../how-to/ingress-traefik.md#entry-points)."
    ),
    "router.middlewares": supported("See the table of Middlewares below."),
    "router.pathmatcher": supported(_MATCHING),
    "router.priority": supported(f"It orders the paths of one host. {_MATCHING}"),
    "router.rulesyntax": supported("With `v2`, a path cannot have placeholders such as `{id:[0-9]+}`."),
    "router.tls": supported("Only HTTPS is served, and HTTP is redirected."),
    tls_options.ANNOTATION: supported(
        "`clientAuth` applies, except for `RequireAnyClientCert`. Versions, ciphers and curves are "
        "[global settings](ingress-settings.md#tls)."
    ),
    "router.tls.certresolver": ignored(
        "To have Orchestra get a certificate, list the hosts in `spec.tls`, and set the annotation "
        f"`{CERTIFICATE}` to `auto`."
    ),
    "router.tls.domains.n.main": _DOMAINS,
    "router.tls.domains.n.sans": _DOMAINS,
    "router.observability.accesslogs": supported("Like `enable-access-log`."),
    "router.observability.metrics": no_effect("The proxy counts the requests of every route."),
    "router.observability.tracing": no_effect("The proxy records no traces, and passes trace headers on."),
    "router.observability.traceverbosity": no_effect(
        "The proxy records no traces, and passes trace headers on."
    ),
}

# Recognizes the undeclared names that may be meant to restrict access, such as a misspelled one.
_RESTRICTING_NAMES: Final = re.compile(r"middleware|entry-?point|tls\.option|auth|(white|allow)-?list")
# The limit on a rule's size, multiplied by the number of the Ingress's paths.
_TOTAL_BYTES_MAX: Final = 16 * 1024 * 1024


def read(reader: AnnotationReader, settings: IngressSettings) -> None:
    """Applies the annotations of an Ingress and of its Services."""
    annotations = Annotations(reader, reader.ingress.metadata.annotations)
    entry_points.read(reader, annotations, settings)
    version_1.read(annotations, settings)
    _read_matching(reader, annotations, settings)
    settings.access_log = annotations.parse(
        "router.observability.accesslogs", parse_boolean, settings.access_log
    )
    tls_options.read(reader, annotations, settings)
    middlewares = named_middlewares(reader, annotations, "router.middlewares")
    middlewares += _read_services(reader, settings)
    apply_middlewares(reader, settings, middlewares)
    if middlewares or reader.ingress_class == CLASS:
        settings.rule.transport.removes_traefik_headers = True
    _report_unsupported(reader, annotations)

    copies = sum(1 + len(rule.ingressRuleValue.http.paths) for rule in reader.ingress.spec.rules)
    size = settings.rule.ByteSize() + settings.host_tls.ByteSize()
    size += max((each.backend.ByteSize() for each in settings.ports.values()), default=0)
    if size * copies > _TOTAL_BYTES_MAX:
        reader.refusals.append(
            "The Middlewares and certificates are too large for so many paths. Split the Ingress"
        )


def _read_matching(reader: AnnotationReader, annotations: Annotations, settings: IngressSettings) -> None:
    parse_matcher = choice_parser("PathPrefix", "Path", "PathRegexp")
    matcher = annotations.parse("router.pathmatcher", parse_matcher, "", is_essential=True)
    settings.path_matcher = matcher or settings.path_matcher
    settings.priority = annotations.parse("router.priority", integer_parser(-(10**18), 10**18), 0)
    # A chart for ingress-nginx may have these annotations only as copies for another controller.
    if (matcher or settings.priority) and reader.ingress_class != "nginx":
        settings.ingress_class = CLASS
    syntax = annotations.parse("router.rulesyntax", choice_parser("v2", "v3", "default"), "")
    paths = (path.path for rule in reader.ingress.spec.rules for path in rule.ingressRuleValue.http.paths)
    if syntax == "v2" and any("{" in path for path in paths):
        annotations.refuse(
            "router.rulesyntax", "asks for placeholders in paths. Use router.pathmatcher: PathRegexp instead"
        )


def _read_services(reader: AnnotationReader, settings: IngressSettings) -> list[Referenced]:
    """Applies the annotations of the Ingress's Services, and returns the Middlewares that these name."""
    name = "service.middlewares"
    # The annotations of one Service for each distinct list of Middlewares.
    by_middlewares = {}
    for service in services_of(reader):
        annotations = Annotations(
            reader, service.metadata.annotations, f' of the Service "{service.metadata.name}"'
        )
        services.read(reader, service, annotations, settings)
        by_middlewares[tuple(split_list(annotations.text(name)))] = annotations
    if not any(by_middlewares):
        return []
    annotations = by_middlewares[max(by_middlewares)]
    if settings.is_canary:
        annotations.refuse(name, "cannot apply to a canary, which has the Middlewares of its main Ingress")
    elif len(by_middlewares) > 1:
        annotations.refuse(
            name, "differs from that of the Ingress's other Services. Use one Ingress for each"
        )
    return named_middlewares(reader, annotations, name)


def _report_unsupported(reader: AnnotationReader, annotations: Annotations) -> None:
    for name in annotations.keys:
        value = annotations.text(name)
        declaration = ANNOTATIONS.get(re.sub(r"\.[0-9]+\.", ".n.", name)) or version_1.ANNOTATIONS.get(name)
        if value.lower() in ("", "false") or (
            declaration is not None and declaration.support is Support.SUPPORTED
        ):
            continue
        if declaration is None and _RESTRICTING_NAMES.search(name):
            why = (
                "belongs on the Service"
                if name in services.ANNOTATIONS
                else "is unknown, and may restrict access"
            )
            annotations.refuse(name, f"{why}. Correct it, or remove it")
        elif declaration is None:
            annotations.ignore(name, "It belongs on the Service" if name in services.ANNOTATIONS else "")
        elif declaration.support is Support.REFUSED:
            annotations.refuse(name, f"is for Traefik 1, and cannot be enforced. {declaration.plain_note}")
        elif declaration.support is Support.IGNORED:
            has_certificate = name == "router.tls.certresolver" and any(
                it.secretName for it in reader.ingress.spec.tls
            )
            if not has_certificate and not is_needless(name, value, reader.keys):
                annotations.ignore(name, declaration.plain_note)
