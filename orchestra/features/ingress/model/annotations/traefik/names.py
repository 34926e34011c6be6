"""Traefik's names for annotations and custom resources, and the test for whether an Ingress uses any.

This module is imported for every Ingress, so it is small. The rest of the package is imported on demand.
"""

import re
from collections.abc import Iterator
from typing import Final

from orchestra.features.ingress.model.annotations.declarations import Declaration, supported
from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.objects.kinds import SERVICE
from orchestra.pb import core

CLASS: Final = "traefik"
PREFIX: Final = "traefik.ingress.kubernetes.io/"
# Traefik 1 also read its Docker labels as annotations.
LABEL_PREFIXES: Final = ("traefik.frontend.", "traefik.backend.")
# The API groups of the custom resources. The second is Traefik 2's, and loses if both have an object.
API_GROUPS: Final = ("traefik.io", "traefik.containo.us")
MIDDLEWARE: Final = "Middleware"
TLS_OPTION: Final = "TLSOption"
SERVERS_TRANSPORT: Final = "ServersTransport"
KINDS: Final = (MIDDLEWARE, TLS_OPTION, SERVERS_TRANSPORT)
# The name of the TLSOption that applies to Ingresses which name none.
DEFAULT_TLS_OPTION: Final = "default"

ENTRY_POINTS_SETTING: Final = "traefik-entry-points"
SETTINGS: Final[dict[str, Declaration]] = {
    ENTRY_POINTS_SETTING: supported(
        "Orchestra's own setting. It [defines entry points](../how-to/ingress-traefik.md#entry-points) other "
        "than `web` and `websecure`."
    ),
}


def normalized(text: str) -> str:
    """Replaces each run of punctuation by a dash, as Traefik does in the names of custom resources."""
    return "-".join(re.findall(r"[^\W_]+", text))


def identifiers_of(kind: str, namespace: str, name: str) -> tuple[str, ...]:
    """Returns the texts by which an annotation can name a custom resource, before the `@`."""
    identifier = normalized(f"{namespace}-{name}")
    return (identifier, name) if (kind, name) == (TLS_OPTION, DEFAULT_TLS_OPTION) else (identifier,)


def is_own_key(key: str) -> bool:
    """Whether an annotation's key is one that only Traefik reads."""
    return key.startswith((PREFIX, *LABEL_PREFIXES))


def services_of(reader: AnnotationReader) -> Iterator[core.Service]:
    """Yields each existing Service that is a backend of the Ingress, once."""
    if reader.objects is None:
        return
    spec = reader.ingress.spec
    backends = [path.backend for rule in spec.rules for path in rule.ingressRuleValue.http.paths]
    for name in dict.fromkeys(each.service.name for each in (*backends, spec.defaultBackend)):
        service = reader.objects.get(SERVICE, reader.namespace, name) if name else None
        if service is not None:
            yield service


def is_used(reader: AnnotationReader) -> bool:
    """Whether an Ingress has Traefik's class, or it or one of its Services has an annotation for Traefik."""
    metadata = [reader.ingress.metadata, *(service.metadata for service in services_of(reader))]
    return reader.ingress_class == CLASS or any(is_own_key(key) for it in metadata for key in it.annotations)
