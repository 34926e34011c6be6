"""Translates the TLS annotations that apply to a whole host of an Ingress: passthrough, handshakes and
HSTS.
"""

from collections.abc import Callable, Sequence
from typing import Final

from orchestra.features.ingress.control.ingresses.redirects import UnrankedRule
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.objects.copying import copy_of
from orchestra.objects.network.private_hosts import is_in_domain
from orchestra.pb import routes_v1_pb2 as routes

_HSTS: Final = "Strict-Transport-Security"


def handshake_settings(settings: IngressSettings) -> routes.HostTls | None:
    """Returns the TLS settings of a host on port 443, or None if it has the usual ones."""
    return settings.host_tls if settings.host_tls.ByteSize() else None


def plain_settings(settings: IngressSettings) -> routes.HostTls | None:
    """Returns the settings that keep clients from avoiding a host's client certificates by plain HTTP."""
    if not settings.host_tls.HasField("client_certificates"):
        return None
    tls = routes.HostTls(client_certificates=settings.host_tls.client_certificates)
    tls.client_certificates.ClearField("authorities")
    tls.client_certificates.ClearField("revocation_lists")
    tls.client_certificates.ClearField("pinned_fingerprints")
    return tls


def passthrough(
    host: str, rules: Sequence[UnrankedRule], settings: IngressSettings, warn: Callable[[str, str], None]
) -> routes.Stream | None:
    """Returns the stream for ssl-passthrough. As in ingress-nginx, it goes to the root path's backend."""
    if not settings.is_passthrough or settings.refusals:
        return None
    forwarding = [each for each in rules if each.rule.backends]
    root = next((each.rule for each in forwarding if each.ranked().start in ("", "/")), None)
    if root is None or not host:
        why = 'it has no backend for the path "/"' if host else "passthrough needs a host name"
        warn(
            "IgnoredAnnotation",
            f"The proxy terminates TLS for {host or 'all hosts'}, because {why}. Remove ssl-passthrough if "
            "that is what you want",
        )
        return None
    backend = _service_port(root)
    if any(_service_port(each.rule) != backend for each in forwarding):
        warn(
            "IgnoredAnnotation",
            f'With ssl-passthrough, all paths of {host} go to the Service "{backend.service}"',
        )
    stream = routes.Stream(source=root.source, backends=[backend])
    if root.access.sources:
        stream.access.sources.extend(root.access.sources)
    return stream


def _service_port(rule: routes.Rule) -> routes.Backend:
    backend = rule.backends[0]
    return routes.Backend(namespace=backend.namespace, service=backend.service, port=backend.port, weight=1)


def sends_hsts(host: str, settings: IngressSettings, *, is_secured: bool) -> bool:
    """Whether a host's HTTPS responses get the HSTS header. `is_secured` means that it has a certificate."""
    return bool(settings.hsts) and is_secured and not is_in_domain(host, "localhost")


def with_hsts(original: UnrankedRule, settings: IngressSettings) -> UnrankedRule:
    """Returns a rule that also sets the HSTS header, unless it has a header of that name already."""
    changes = original.rule.filters.response_headers
    names = [header.name for header in (*changes.set, *changes.add)]
    for script in (original.rule.script, *(each.script for each in settings.host_scripts)):
        names += (edit.name for edit in script.response_headers if edit.operation != edit.HIDE)
    if _HSTS.lower() in map(str.lower, names) or original.rule.HasField("answer"):
        return original
    rule = copy_of(original.rule)
    rule.filters.response_headers.set.add(name=_HSTS, value=settings.hsts)
    return original._replace(rule=rule)
