"""Merges the TLS settings and the streams that several Ingresses or Gateway API objects have for one host.

A "stream" forwards whole connections, as with TLS passthrough. These settings affect all rules of a host, so
a source may not impose them on an older source of another namespace. Gateway API objects are exempt among
themselves, because their Gateway decides who may share a host.
"""

from collections.abc import Sequence
from typing import NamedTuple

from orchestra.features.ingress.control.route_table.ranking import RankedRule, rank_rule
from orchestra.features.ingress.control.route_table.sources import namespace_of
from orchestra.features.ingress.model import client_certificates
from orchestra.features.ingress.model.route_revisions import unguard_rules
from orchestra.pb import routes_v1_pb2 as routes


class TlsPart(NamedTuple):
    """One source's contribution to a host."""

    source: str
    tls: routes.HostTls | None
    stream: routes.Stream | None
    rules: Sequence[RankedRule]
    scripts: Sequence[routes.HostScript]


class TlsConflict(NamedTuple):
    """A setting or the routing of the source `loser`, which has no effect because of the source `winner`."""

    loser: str
    winner: str
    # It completes the sentence "... has no effect".
    subject: str


def merge_tls(host: routes.Host, parts: Sequence[TlsPart]) -> list[TlsConflict]:
    """Sets a host's `tls` and `stream` from its sources' parts, the oldest first.

    Conflicting client certificates are not returned. The proxies refuse the rules that need other ones.
    """
    conflicts = []
    ciphers_source = ""
    for index, part in enumerate(parts):
        tls = part.tls
        if tls is None:
            continue
        if tls.listener:
            host.tls.listener = tls.listener
        foreign = _older_foreign_source(parts, index)
        if tls.HasField("client_certificates") and not (foreign or host.tls.HasField("client_certificates")):
            host.tls.client_certificates.CopyFrom(tls.client_certificates)
        if _ciphers(tls) in (_ciphers(routes.HostTls()), _ciphers(host.tls)):
            continue
        if winner := foreign or ciphers_source:
            conflicts.append(TlsConflict(part.source, winner, "The choice of ciphers"))
        else:
            ciphers_source = part.source
            host.tls.ciphers = tls.ciphers
            host.tls.prefers_client_ciphers = tls.prefers_client_ciphers
    return conflicts + _merge_streams(host, parts)


def needed_client_certificates(
    host: routes.Host, parts: Sequence[TlsPart]
) -> dict[str, routes.ClientCertificates]:
    """Returns the client certificates that must protect each source's rules. Call it after `merge_tls`.

    These are the host's, unless an Ingress of the source's own namespace asks for others. The proxies then
    refuse the source's rules, instead of serving them without the protection that the namespace relies on.
    """
    requested: dict[str, routes.ClientCertificates] = {}
    for part in parts:
        if part.source.startswith("Ingress/") and part.tls and part.tls.HasField("client_certificates"):
            requested.setdefault(namespace_of(part.source), part.tls.client_certificates)
    needed = {
        part.source: requested.get(namespace_of(part.source), host.tls.client_certificates) for part in parts
    }
    return {source: settings for source, settings in needed.items() if _asks_for_certificates(settings)}


def _asks_for_certificates(settings: routes.ClientCertificates) -> bool:
    return bool(settings.id) and settings.mode != settings.OFF


def with_client_certificates(ranked: RankedRule, settings: routes.ClientCertificates) -> RankedRule:
    """Returns a rule that is served only with these settings, and so never by an agent that ignores them."""
    (rule,) = _decoded([ranked])
    if rule.access.HasField("client_certificates") or client_certificates.is_challenge_solver(rule):
        return ranked
    if not rule.backends:
        # A redirect to HTTPS has to work without a certificate.
        return ranked
    client_certificates.require(rule, settings)
    return ranked._replace(encoded=rank_rule(rule).encoded)


def _decoded(rules: Sequence[RankedRule]) -> Sequence[routes.Rule]:
    return unguard_rules(routes.Host.FromString(b"".join(rule.encoded for rule in rules))).rules


def _ciphers(tls: routes.HostTls) -> tuple[str, bool]:
    return tls.ciphers, tls.prefers_client_ciphers


def _merge_streams(host: routes.Host, parts: Sequence[TlsPart]) -> list[TlsConflict]:
    conflicts = []
    for index, part in enumerate(parts):
        stream = part.stream
        if stream is None or not stream.source:
            continue
        winner = host.stream.source or _older_foreign_source(parts, index) or _bypassed_source(parts, stream)
        if winner:
            conflicts.append(TlsConflict(part.source, winner, "TLS passthrough"))
        else:
            host.stream.CopyFrom(stream)
    if host.stream.source:
        hidden = (part for part in parts if part.rules and part.stream is None and _is_route(part.source))
        conflicts += (TlsConflict(part.source, host.stream.source, "Routing of HTTPS") for part in hidden)
    elif any(part.stream is not None for part in parts) and not any(part.rules for part in parts):
        # This is a Gateway's listener without a route. An empty stream rejects its connections.
        host.stream.SetInParent()
    return conflicts


def _is_route(source: str) -> bool:
    """Whether a source has a user's rules, as opposed to the answer to an ACME challenge, for example."""
    kind = source.partition("/")[0]
    return kind == "Ingress" or kind.endswith("Route")


def _older_foreign_source(parts: Sequence[TlsPart], index: int) -> str:
    """Returns an older source of another namespace that keeps `parts[index]` from its settings, or ""."""
    kind, namespace, *_ = parts[index].source.split("/")
    for older in parts[:index]:
        older_kind, older_namespace, *_ = older.source.split("/")
        is_user = _is_route(older.source) or older_kind in ("Gateway", "ListenerSet")
        if is_user and older_namespace != namespace and "Ingress" in (kind, older_kind):
            return older.source
    return ""


def _bypassed_source(parts: Sequence[TlsPart], stream: routes.Stream) -> str:
    """Returns a source whose access control a stream would bypass, or ""."""
    services = {(backend.namespace, backend.service) for backend in stream.backends}
    for part in parts:
        namespace = namespace_of(part.source)
        if part.source == stream.source:
            continue
        if namespace == namespace_of(stream.source) and _protects_whole_host(part):
            return part.source
        for rule in _decoded(part.rules):
            # The rule of a refused Ingress has no backends, but names its Service in `protection`.
            targets = [(namespace, rule.protection.service)]
            targets += ((backend.namespace, backend.service) for backend in rule.backends)
            if _restricts_more(rule, stream) and not services.isdisjoint(targets):
                return part.source
    return ""


def _protects_whole_host(part: TlsPart) -> bool:
    """Whether a source has client certificates, or a server-snippet that may refuse a request."""
    if part.tls and _asks_for_certificates(part.tls.client_certificates):
        return True
    return any(script.script.steps or script.sources or script.locations for script in part.scripts)


def _restricts_more(rule: routes.Rule, stream: routes.Stream) -> bool:
    """Whether a rule may refuse a client that a stream admits."""
    if rule.HasField("access") and rule.access != stream.access:
        return True
    return rule.HasField("protection") and (rule.HasField("answer") or bool(rule.script.steps))
