"""Parses the annotations of an Ingress, and the global settings of the built-in ingress controller.

Orchestra honors the annotations of ingress-nginx and Traefik, and warns about each one that it ignores. If an
unsupported annotation would restrict access, the controller refuses to serve the Ingress, because otherwise
the application would be open to everybody.

`parse_ingress_settings` is the entry point.
"""

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Final, Protocol

from orchestra.features.ingress.model.annotations import sign_in
from orchestra.features.ingress.model.annotations.declarations import Declaration, Support, refused
from orchestra.features.ingress.model.annotations.global_settings import GlobalSettings
from orchestra.features.ingress.model.annotations.nginx import (
    access,
    balancing,
    canaries,
    cors,
    error_pages,
    external_auth,
    headers,
    internals,
    limits,
    logs,
    mirrors,
    proxy_ports,
    routing,
    snippets,
    tls,
    transport,
)
from orchestra.features.ingress.model.annotations.other_controllers import is_needless
from orchestra.features.ingress.model.annotations.reader import (
    LEGACY_PREFIX,
    NGINX_PREFIX,
    AnnotationReader,
    ObjectLookup,
)
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.traefik import names as traefik_names
from orchestra.features.ingress.model.annotations.values import is_enabled
from orchestra.objects.network.sign_in import SIGN_IN
from orchestra.pb import networking
from orchestra.pb import routes_v1_pb2 as routes


class AnnotationGroup(Protocol):
    """A module that implements the annotations and the global settings of one subject."""

    @property
    def ANNOTATIONS(self) -> Mapping[str, Declaration]:
        """Its annotations, by their names without the prefix."""
        ...

    @property
    def SETTINGS(self) -> Mapping[str, Declaration]:
        """Its global settings."""
        ...

    def read(self, reader: AnnotationReader, settings: IngressSettings) -> None:
        """Applies an Ingress's annotations, and the global settings that are their defaults."""
        ...


# By the title of their section in the manual. They run in this order, so a snippet can build on the others.
GROUPS: Final[Mapping[str, AnnotationGroup]] = {
    "Paths, rewrites and redirects": routing,
    "Transport": transport,
    "Clients and other proxies": proxy_ports,
    "Rate limits": limits,
    "External authentication": external_auth,
    "Source ranges and passwords": access,
    "TLS": tls,
    "Sticky sessions, load balancing and retries": balancing,
    "Canaries": canaries,
    "CORS": cors,
    "Error pages": error_pages,
    "Mirroring": mirrors,
    "Logs and tracing": logs,
    "Headers": headers,
    "Snippets": snippets,
    "Internals of nginx": internals,
}
_ANNOTATIONS: Final = {name: each for group in GROUPS.values() for name, each in group.ANNOTATIONS.items()}
_SETTINGS: Final = {
    name: each for group in GROUPS.values() for name, each in group.SETTINGS.items()
} | traefik_names.SETTINGS

# How the keys of common annotations begin that have nothing to do with `IngressSettings`.
_UNRELATED_KEYS: Final = (
    "kubectl.kubernetes.io/",
    "meta.helm.sh/",
    "argocd.argoproj.io/",
    "cert-manager.io/",
)
# The annotation prefixes of well-known ingress controllers.
_CONTROLLER_PREFIXES: Final = re.compile(
    r"(.*\.)?ingress\.kubernetes\.io|nginx\.(org|com)|haproxy\.(org|com)|haproxy-ingress\.github\.io"
    r"|haproxy\.router\.openshift\.io|konghq\.com|k8s\.apisix\.apache\.org|ingress\.pomerium\.io"
)
# Recognizes the undeclared annotations that restrict access, or that can contain such restrictions, by their
# names without the prefix.
_ACCESS_CONTROL_NAMES: Final = re.compile(
    r"^o?auth|-auth(-|$)|^jwt-|(white|allow|black|block|deny)-?list|snippet$|modsecurity$|^enable-owasp|^waf"
    r"|^proxy-ssl-verify$|^inbound-cidrs$|^router\.(middlewares|entrypoints|tls)|^plugins$|^polic(y|ies)$"
    r"|^config-(backend|frontend)$"
)
# Recognizes the undeclared global settings that are meant to restrict access, such as a misspelled one.
_ACCESS_CONTROL_SETTINGS: Final = re.compile(r"source.?range|^(global.?)?auth|^block.?(cidr|ref|user)", re.I)
_UNKNOWN_RESTRICTION: Final = refused("No setting has this name. Check its spelling, or remove it.")


def parse_ingress_settings(
    ingress: networking.Ingress, objects: ObjectLookup | None = None
) -> IngressSettings:
    """Returns the settings that an Ingress's annotations ask for. Invalid values never raise an error.

    Without `objects`, the Secrets and ConfigMaps that the annotations name are not read, and neither are the
    global settings. Such a result is good for diagnostics, but must never be served.

    The caller must not change the result, which all Ingresses without annotations share.
    """
    reader = AnnotationReader(ingress, objects)
    is_plain = all(key.startswith(_UNRELATED_KEYS) for key in ingress.metadata.annotations)
    # Traefik also takes settings from the annotations of the Ingress's Services.
    if is_plain and not reader.global_settings.data and not traefik_names.is_used(reader):
        return _default_settings(reader.ingress_class)
    return _read_settings(reader)


@lru_cache(maxsize=8)
def _default_settings(ingress_class: str) -> IngressSettings:
    """Running all groups takes longer than the rest of a plain Ingress's translation, so this is cached."""
    ingress = networking.Ingress(spec=networking.IngressSpec(ingressClassName=ingress_class))
    return _read_settings(AnnotationReader(ingress, objects=None))


def _read_settings(reader: AnnotationReader) -> IngressSettings:
    settings = IngressSettings(refusals=reader.refusals, warnings=reader.warnings)
    for group in GROUPS.values():
        group.read(reader, settings)
    if traefik_names.is_used(reader):
        from orchestra.features.ingress.model.annotations.traefik import router

        # Traefik capitalizes the names of headers.
        settings.rule.transport.spells_headers = True
        router.read(reader, settings)
    sign_in.read(reader, settings)
    tls.check_passthrough(reader, settings)
    _report_unsupported(reader)
    return settings


def messages_for_author(ingress: networking.Ingress) -> list[str]:
    """Returns the warnings that the API server sends to the client that writes an Ingress."""
    settings = parse_ingress_settings(ingress)
    return [*(f"This Ingress is not served. {why}" for why in settings.refusals), *settings.warnings]


def parse_proxy_options(data: Mapping[str, str]) -> tuple[routes.ProxyOptions, list[str]]:
    """Returns the global settings for the proxy's ports, and warnings about any of the global settings."""
    global_settings = GlobalSettings(data)
    options = routes.ProxyOptions()
    proxy_ports.read_proxy_options(global_settings, options)
    tls.read_proxy_options(global_settings, options)
    logs.read_proxy_options(global_settings, options)
    # The other settings are defaults for annotations. Reading them for an empty Ingress validates them.
    reader = AnnotationReader(networking.Ingress(), objects=None)
    reader.global_settings = global_settings
    for group in GROUPS.values():
        group.read(reader, IngressSettings(refusals=reader.refusals, warnings=reader.warnings))
    if traefik_names.ENTRY_POINTS_SETTING in data:
        from orchestra.features.ingress.model.annotations.traefik.entry_points import defined_entry_points

        defined_entry_points(global_settings)
    warnings = [f"The setting {name} has to be {what}" for name, what in global_settings.invalid.items()]
    for name in sorted(data):
        declaration = _declaration_of_setting(name)
        if declaration is None:
            warnings.append(f"Orchestra does not know the setting {name}")
        elif declaration.support is Support.IGNORED and is_enabled(data[name]):
            warnings.append(f"Orchestra ignores the setting {name}. {declaration.plain_note}")
        elif declaration.support is Support.REFUSED and is_enabled(data[name]):
            warnings.append(_refusal_of_setting(name, declaration))
    return options, warnings


def restricting_annotations(ingress: networking.Ingress) -> dict[str, str]:
    """Returns the annotations of an Ingress that restrict access, or that can contain such restrictions."""
    found = {}
    for key, value in sorted(ingress.metadata.annotations.items()):
        prefix, _, name = key.rpartition("/")
        is_access_control = _CONTROLLER_PREFIXES.fullmatch(prefix) and _ACCESS_CONTROL_NAMES.search(
            name.lower()
        )
        if key == SIGN_IN or (is_access_control and _restricts_access(name, value)):
            found[key] = value.strip()
    return found


def _report_unsupported(reader: AnnotationReader) -> None:
    """Adds a refusal or a warning for the annotations that no group implements."""
    annotations = reader.ingress.metadata.annotations
    supported_names = {
        name
        for name in reader.keys
        if name in _ANNOTATIONS and _ANNOTATIONS[name].support is Support.SUPPORTED
    }
    unenforceable = []
    unknown = []
    for key in sorted(annotations):
        prefix, _, name = key.rpartition("/")
        if not _CONTROLLER_PREFIXES.fullmatch(prefix) or traefik_names.is_own_key(key):
            continue
        value = annotations[key]
        declaration = _ANNOTATIONS.get(name) if prefix in (NGINX_PREFIX, LEGACY_PREFIX) else None
        if declaration is None:
            # The controller of nginx.org calls its raw configuration "server-snippets", in the plural.
            if not (
                _ACCESS_CONTROL_NAMES.search(name) or (prefix == "nginx.org" and name.endswith("snippets"))
            ):
                if not is_needless(name, value, supported_names) or prefix == NGINX_PREFIX:
                    unknown.append(key)
            elif _restricts_access(name, value):
                unenforceable.append(key)
        elif declaration.support is Support.REFUSED and is_enabled(value):
            reader.refusals.append(f"Orchestra cannot enforce the annotation {key}. {declaration.plain_note}")
        elif declaration.support is Support.IGNORED and is_enabled(value):
            reader.warnings.append(f"Orchestra ignores the annotation {key}. {declaration.plain_note}")
    if unenforceable:
        reader.refusals.append(
            f"Orchestra cannot enforce {_annotations_phrase(unenforceable)}, and would leave the application "
            "open. Remove what you do not need, or use another ingress controller"
        )
    if unknown:
        reader.warnings.append(f"Orchestra ignores {_annotations_phrase(unknown)}")
    for name, value in sorted(reader.global_settings.data.items()):
        declaration = _declaration_of_setting(name)
        if declaration is not None and declaration.support is Support.REFUSED and is_enabled(value):
            reader.refusals.append(_refusal_of_setting(name, declaration))


def _declaration_of_setting(name: str) -> Declaration | None:
    if name not in _SETTINGS and _ACCESS_CONTROL_SETTINGS.search(name):
        return _UNKNOWN_RESTRICTION
    return _SETTINGS.get(name)


def _refusal_of_setting(name: str, declaration: Declaration) -> str:
    return (
        f"Orchestra cannot enforce the global setting {name}, and serves no Ingress while it is set. "
        + declaration.plain_note
    )


def _annotations_phrase(keys: list[str]) -> str:
    """Names up to five annotations for a message."""
    noun = "annotations" if len(keys) > 1 else "annotation"
    more = f" and {len(keys) - 5} more" if len(keys) > 5 else ""
    return f"the {noun} {', '.join(keys[:5])}{more}"


def _restricts_access(name: str, value: str) -> bool:
    """Whether an access control annotation with this value denies any request."""
    ranges = {each.strip() for each in value.split(",")}
    allows_all = name.startswith(("whitelist", "allowlist")) and ranges - {"::/0"} == {"0.0.0.0/0"}
    return not allows_all and is_enabled(value)
