"""Reduces the route table to what an away node may have: nothing secret of a private name. It is pure.

The node keeps every host and every certificate's name, so that no request falls through to another rule. A
certificate that it must not have is replaced by a self-signed one, and a rule with secrets responds with 503.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from google.protobuf.message import Message

from orchestra.control.home.nodes import is_private_at
from orchestra.features.ingress.control.route_table import parent_wildcard
from orchestra.features.sign_in.model.tickets import away_key
from orchestra.objects.exposure import defaults
from orchestra.objects.exposure.nodes import NodePlace
from orchestra.objects.exposure.policy import Policy
from orchestra.objects.exposure.verdicts import Exposure
from orchestra.objects.generic.exposed import Route
from orchestra.pb import routes_v1_pb2 as routes

# The fields, at any depth of a rule, that have credentials or texts in which users put them.
_SECRET_FIELDS: Final = frozenset(
    (
        "basic",
        "sign_in",
        "external",
        "client_certificate",
        "client_certificates",
        "fast_cgi",
        "script",
        "set",
        "add",
    )
)
_AT_HOME: Final = "Only the nodes at home serve this name, because it is private.\n"
_KEY_START: Final = b"-----BEGIN PRIVATE KEY-----"


class SharedKey(NamedTuple):
    """A public name whose TLS key the node does not get, because a private name uses it too."""

    source: str
    public_name: str
    private_name: str


class AwayTable(NamedTuple):
    hosts: list[routes.Host]
    # The names of the certificates that the node gets.
    certificates: set[str]
    shared_keys: set[SharedKey]


def away_table(
    hosts: Iterable[routes.Host],
    fronts: Mapping[str, routes.Front],
    pems: Mapping[str, bytes],
    covers: Callable[[str, str], bool],
    place: NodePlace,
    policy: Policy | None,
) -> AwayTable:
    """Returns the hosts in their order.

    `pems` are the certificates by name, and `covers` says whether one of them is valid for a host name.
    """
    hosts = list(hosts)
    certificate_names = {(host.front, host.name): host.certificate for host in hosts if host.certificate}
    table = AwayTable([], set(), set())
    # A private name by its key, since several Secrets can have the same one.
    private_names: dict[bytes, str] = {}
    public_uses: list[tuple[str, str, str]] = []
    for host in hosts:
        exposures = _exposures(host)
        default = defaults.of_host(host.name)
        private = {
            source for source, each in exposures.items() if is_private_at(place, each, default, policy)
        }
        public = exposures.keys() - private
        table.hosts.append(_without_secrets(host, private, is_all=not public))
        front = fronts.get(host.front)
        passes_through = host.HasField("stream") and not host.stream.terminates_tls and not host.rules
        if front is None or not front.tls or passes_through:
            continue
        found = (certificate_names.get((host.front, name)) for name in _less_specific(host.name))
        certificate = next(filter(None, found), front.default_certificate)
        if certificate not in pems:
            continue
        public_uses += ((source, host.name, certificate) for source in public)
        if private and not public and (host.certificate or covers(certificate, host.name)):
            private_names.setdefault(_key_of(pems[certificate]), host.name or defaults.ANY_HOST)
    for source, name, certificate in public_uses:
        if private_name := private_names.get(_key_of(pems[certificate])):
            table.shared_keys.add(SharedKey(source, name or defaults.ANY_HOST, private_name))
        else:
            table.certificates.add(certificate)
    return table


def gateway_routes(hosts: Iterable[routes.Host], namespace: str) -> Iterator[Route]:
    """Yields the routes of the Gateway API's objects to the Services of a namespace."""
    for host in hosts:
        exposures = _exposures(host)
        forwarding: list[routes.Stream | routes.Rule] = [host.stream, *map(_unguarded, host.rules)]
        for each in forwarding:
            if each.source in exposures and not each.source.startswith("Ingress/"):
                services = (backend.service for backend in each.backends if backend.namespace == namespace)
                yield from (Route(service, host.name, exposures[each.source]) for service in services)


def _exposures(host: routes.Host) -> dict[str, Exposure]:
    """Returns the exposure of each Ingress and route at a host. ACME challenges have none."""
    listed = {each.source: Exposure(each.choice, each.scope) for each in host.exposures}
    sources = {host.stream.source, *(rule.source for rule in host.rules)}
    sources.update(script.source for script in host.scripts)
    return {
        source: listed.get(source, Exposure())
        for source in sources
        if source.partition("/")[0].endswith(("Ingress", "Route"))
    }


def _less_specific(name: str) -> Iterator[str]:
    """Yields a host's name, and then those of the hosts to which its handshakes fall back."""
    yield name
    while "." in name.removeprefix("*."):
        name = parent_wildcard(name.removeprefix("*."))
        yield name
    yield ""


def _key_of(pem: bytes) -> bytes:
    return pem.rpartition(_KEY_START)[2]


def _unguarded(rule: routes.Rule) -> routes.Rule:
    return rule.guarded if rule.HasField("guarded") else rule


def _without_secrets(original: routes.Host, private: Collection[str], *, is_all: bool) -> routes.Host:
    """Returns a copy of a host. `is_all` says that none of its sources is public."""
    host = routes.Host()
    host.CopyFrom(original)
    # These apply to all rules, so they stay as long as a public rule needs them.
    drops_shared = bool(private) and is_all and bool(host.scripts or host.tls.HasField("client_certificates"))
    if drops_shared:
        host.ClearField("scripts")
        host.tls.ClearField("client_certificates")
    for rule in host.rules:
        real = _unguarded(rule)
        if rule.source in private and (drops_shared or _has_secrets(real)):
            rule.CopyFrom(_refusing(real))
        elif real.access.HasField("sign_in"):
            real.access.sign_in.key = away_key(real.access.sign_in.key)
    if host.stream.source in private and (drops_shared or _has_secrets(host.stream)):
        del host.stream.backends[:]
    return host


def _refusing(rule: routes.Rule) -> routes.Rule:
    return routes.Rule(
        source=rule.source,
        path=rule.path,
        method=rule.method,
        headers=rule.headers,
        query_parameters=rule.query_parameters,
        protection=rule.protection if rule.HasField("protection") else None,
        answer=routes.Answer(status=503, text=_AT_HOME),
    )


def _has_secrets(message: Message) -> bool:
    for field, value in message.ListFields():
        if field.name in _SECRET_FIELDS:
            return True
        has_messages = field.message_type is not None and not field.message_type.GetOptions().map_entry
        if has_messages and any(map(_has_secrets, [value] if isinstance(value, Message) else value)):
            return True
    return False
