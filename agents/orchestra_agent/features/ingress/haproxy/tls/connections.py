"""Plans where a front's connections go, depending on the server name (SNI) in their TLS handshake.

Normally one `bind` line of a front's HTTP frontend terminates all TLS. But a host may pass TLS through, or
need a handshake of its own, such as one that asks for a client certificate. Then a "dispatcher" takes over
the port: a TCP frontend that looks the server name up in routes.map. It forwards the connection to the
backend of a "stream" (see `streams.py`), or else through a Unix socket to a "terminator", which is a `bind`
line with one set of TLS options. The PROXY protocol keeps the client's address. A front with only ordinary
hosts has no dispatcher.

`rejected` maps each snippet that HAProxy has rejected to the reason.

The map's keys are like those of `../hosts.py`, but have no path, and have one of the marks below after the
frontend's name.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.certificates import list_lines, matching_keys
from orchestra_agent.features.ingress.haproxy.desired import namespace_of
from orchestra_agent.features.ingress.haproxy.escaping import UnservableRule, digest
from orchestra_agent.features.ingress.haproxy.hosts import (
    ALL_NAMES,
    EXACT,
    HOST_NAME_PATTERN,
    ONE_LABEL,
    HostPlan,
    level_mark,
    level_of,
    weighted_target,
)
from orchestra_agent.features.ingress.haproxy.policies.builder import BackendBuilder, Phase
from orchestra_agent.features.ingress.haproxy.policies.client_certificates import verifier_name
from orchestra_agent.features.ingress.haproxy.policies.source_ranges import STORE_CLIENT, range_conditions
from orchestra_agent.features.ingress.haproxy.policies.tls import tls_arguments
from orchestra_agent.features.ingress.haproxy.spec import (
    STREAM_DIRECTIVES,
    BackendSpec,
    Resource,
    front_id,
    section,
)
from orchestra_agent.features.ingress.haproxy.tls.options import (
    ciphers_option,
    file_option,
    unused_server,
    versions_option,
)

# The marks of the entries: for the dispatcher, for a connection that STREAMS has decrypted, and for the
# Gateway's listener to which a name belongs.
DISPATCHED: Final = "dispatched"
DECRYPTED: Final = "decrypted"
LISTENER: Final = "listener"
# The terminator of ordinary hosts, and that of the streams for which the proxy terminates TLS.
DEFAULT: Final = "default"
STREAMS: Final = "streams"
# The value of a LISTENER entry for a name that belongs to an Ingress.
NO_LISTENER: Final = "none"
# The most terminators for the hosts of one namespace on one front. Each takes a socket and memory.
TERMINATORS_MAX: Final = 64

# All `bind` lines share one cache of TLS sessions. A client could resume there a session that another host's
# CA has verified. Session tickets still work, because each line has its own keys for them.
_NO_SESSION_CACHE: Final = Resource("global", "session-cache", section(["tune.ssl.cachesize 0"]))
_CURVES: Final = ("X25519", "X448", "prime256v1", "secp384r1", "secp521r1")
# The backend that closes each connection.
CLOSED: Final = BackendSpec(section([*STREAM_DIRECTIVES, "tcp-request content reject"]))


@dataclass
class ConnectionPlan:
    """The configuration that the hosts of one front add, apart from their `HostPlan`s."""

    # The options of each terminator, by its name. It is empty if the front has no dispatcher.
    terminators: dict[str, str] = field(default_factory=dict)
    # The levels of the look-ups (see `../hosts.py`) of server names, and of listeners. Either may be empty.
    name_levels: Sequence[int] = ()
    listener_levels: Sequence[int] = ()
    entries: dict[str, str] = field(default_factory=dict)
    # Why a host is not served, by the objects that its rules come from.
    refused: dict[str, str] = field(default_factory=dict)
    # The terminator of each host, by its name and `one_label`. It is "" if the proxy does not terminate TLS.
    terminator_by_host: dict[tuple[str, bool], str] = field(default_factory=dict)

    def terminator_of(self, server_name: str) -> str:
        """Returns the name of the terminator that gets the connections for a name or a wildcard, or ""."""
        known = self.terminator_by_host
        if not known:
            return DEFAULT
        return next((known[key] for key in matching_keys(server_name) if key in known), DEFAULT)


def terminator_backend(frontend: str, terminator: str) -> str:
    """Returns the name of the backend that leads from the dispatcher to a terminator."""
    return f"b{frontend}.to.{terminator}"


def plan_host_connections(
    host: routes.Host, front: routes.Front, rejected: Mapping[str, str], plan: HostPlan
) -> None:
    """Adds a host's stream or its terminator to its plan."""
    if not (front.tls or front.tcp):
        return
    try:
        if host.HasField("stream"):
            _add_stream(
                _stream_backends(host.stream, front), rejected, plan, plan.mark_of(host.stream.source)
            )
        elif host.HasField("tls"):
            _add_terminator(host.tls, rejected, plan)
    except UnservableRule as why:
        plan.refused |= dict.fromkeys(_sources(host), str(why))
        # A host that has only asked for other ciphers keeps the default ones.
        if host.HasField("stream") or host.tls.HasField("client_certificates"):
            _add_stream({CLOSED: 1}, {}, plan)


def _sources(host: routes.Host) -> list[str]:
    return [host.stream.source] if host.stream.source else [rule.source for rule in host.rules]


def _check(snippets: Iterable[str], rejected: Mapping[str, str]) -> None:
    for snippet in snippets:
        if snippet in rejected:
            raise UnservableRule(f"HAProxy rejects the host's settings: {rejected[snippet]}")


def _add_stream(
    weights: Mapping[BackendSpec, int], rejected: Mapping[str, str], plan: HostPlan, mark: str = ""
) -> None:
    _check((backend.rules for backend in weights), rejected)
    plan.snippets.update(backend.rules for backend in weights)
    plan.backends |= {backend.key: backend for backend in weights}
    shares = {f"{each.key}:{mark}" if mark else each.key: weight for each, weight in weights.items()}
    plan.stream_target = weighted_target(shares, plan.entries)


def _add_terminator(tls: routes.HostTls, rejected: Mapping[str, str], plan: HostPlan) -> None:
    """Gives a host a terminator of its own, if its settings need one. Raises: UnservableRule."""
    names = []
    resources: set[Resource] = set()
    # The options that contain a user's text, and the remaining ones.
    checked = ciphers_option(tls.ciphers)
    others = " prefer-client-ciphers" if tls.prefers_client_ciphers else ""
    settings = tls.client_certificates
    if settings.authorities and settings.mode != settings.OFF:
        names.append(verifier_name(settings))
        resources.add(_NO_SESSION_CACHE)
        checked += file_option("ca-file", settings.authorities, resources)
        checked += file_option("crl-file", settings.revocation_lists, resources)
        # Without tickets, each connection has to prove that its certificate is still valid.
        others += " no-tls-tickets"
        if settings.mode == settings.REQUIRED_IN_HANDSHAKE:
            others += " verify required"
        else:
            # The handshake succeeds, so that the rule can respond with an error page.
            others += " verify optional ca-ignore-err all crt-ignore-err all"
    if tls.ciphers or tls.prefers_client_ciphers:
        names.append("c" + digest(tls.ciphers, tls.prefers_client_ciphers))
    if not names:
        return
    snippet = _snippet(checked)
    _check([snippet], rejected)
    plan.snippets.add(snippet)
    plan.resources[snippet] = resources
    plan.terminator = ".".join(names), checked + others


def _snippet(options: str) -> str:
    """Returns a line with which HAProxy validates the options of a `bind` line. Servers have them too."""
    return section([unused_server(f" ssl verify {'required' if 'ca-file' in options else 'none'}{options}")])


def port_options(tls: routes.PortTls, rejected: Mapping[str, str], snippets: set[str]) -> str:
    """Returns the options of all terminators. Invalid ciphers are left out, and the master warns of them."""
    curves = ":".join(dict.fromkeys(each for each in tls.curves.split(":") if each in _CURVES))
    options = versions_option(tls.versions)
    options += f" curves {curves}" if curves else ""
    options += " no-tls-tickets" if tls.no_tickets else ""
    try:
        ciphers = ciphers_option(tls.ciphers)
        _check([_snippet(ciphers)], rejected)
    except UnservableRule:
        return options
    if ciphers:
        snippets.add(_snippet(ciphers))
    return options + ciphers


def plan_connections(front: routes.Front, hosts: Sequence[tuple[routes.Host, HostPlan]]) -> ConnectionPlan:
    """Plans the connections of one front. Each host comes with its plan."""
    plan = ConnectionPlan()
    needs_dispatcher = front.tcp or any(it.stream_target or it.terminator for _, it in hosts)
    has_listeners = front.tls and sum(bool(host.tls.listener) for host, _ in hosts) > 1
    if not (needs_dispatcher or has_listeners):
        return plan
    # A host that has only a certificate leaves its connections to a less specific host.
    deciding = [
        (host, compiled)
        for host, compiled in sorted(hosts, key=lambda each: (each[0].name, each[0].one_label))
        if HOST_NAME_PATTERN.fullmatch(host.name)
        and (host.rules or host.ends_search or host.HasField("tls") or host.HasField("stream"))
    ]
    frontend = front_id(front.name)
    if needs_dispatcher:
        _dispatch(plan, frontend, deciding)
        plan.name_levels = _levels(host for host, _ in deciding)
    if has_listeners:
        owners = [host for host, _ in deciding if host.tls.listener or _has_ingress(host)]
        for host in owners:
            listener = digest(host.tls.listener) if host.tls.listener else NO_LISTENER
            plan.entries[_entry(host, frontend, LISTENER)] = listener
        plan.listener_levels = _levels(owners)
    return plan


def crt_lists(frontend: str, chosen: Mapping[str, str], dispatching: ConnectionPlan) -> dict[str, list[str]]:
    """Returns a frontend's crt-list, or one for each terminator with only the names that it gets.

    `chosen` maps each server name to its certificate. The name "" stands for the default certificate.
    """
    if not dispatching.terminators:
        return {frontend: list_lines(chosen)}
    default = {"": chosen[""]} if "" in chosen else {}
    shares = {terminator: dict(default) for terminator in dispatching.terminators}
    for name, certificate in chosen.items():
        if name:
            shares[dispatching.terminator_of(name)][name] = certificate
    return {f"{frontend}.{terminator}": list_lines(share) for terminator, share in shares.items()}


def _dispatch(plan: ConnectionPlan, frontend: str, hosts: Iterable[tuple[routes.Host, HostPlan]]) -> None:
    plan.terminators[DEFAULT] = ""
    terminators_by_namespace: dict[str, set[str]] = defaultdict(set)
    for host, compiled in hosts:
        terminator = DEFAULT
        options = ""
        if compiled.stream_target:
            terminator = STREAMS if host.stream.terminates_tls else ""
        elif compiled.terminator:
            used = terminators_by_namespace[_namespace_of(host)]
            if compiled.terminator[0] in used or len(used) < TERMINATORS_MAX:
                terminator, options = compiled.terminator
                used.add(terminator)
            else:
                # The rules that need a client certificate refuse the requests from the default terminator.
                why = f"a namespace may have {TERMINATORS_MAX} different sets of client CAs and ciphers"
                plan.refused |= dict.fromkeys(_sources(host), why)
        plan.terminator_by_host[host.name, host.one_label and host.name.startswith("*.")] = terminator
        if terminator:
            plan.terminators[terminator] = options
        if terminator == STREAMS:
            plan.entries[_entry(host, frontend, DECRYPTED)] = compiled.stream_target
        target = terminator_backend(frontend, terminator) if terminator else compiled.stream_target
        plan.entries[_entry(host, frontend, DISPATCHED)] = target


def _namespace_of(host: routes.Host) -> str:
    # Both texts begin with KIND/NAMESPACE/.
    source = host.tls.listener or next((rule.source for rule in host.rules), "")
    return namespace_of(source)


def _has_ingress(host: routes.Host) -> bool:
    return any(rule.source.startswith("Ingress/") for rule in host.rules)


def _levels(hosts: Iterable[routes.Host]) -> list[int]:
    return sorted({EXACT, ONE_LABEL, ALL_NAMES, *map(level_of, hosts)})


def _entry(host: routes.Host, frontend: str, mark: str) -> str:
    return host.name.removeprefix("*.") + level_mark(f"{frontend}.{mark}", level_of(host))


def _stream_backends(stream: routes.Stream, front: routes.Front) -> dict[BackendSpec, int]:
    """Returns a stream's backends, each with its weight. Raises: UnservableRule.

    Streams come from TLSRoutes, TCPRoutes and the annotation ssl-passthrough.
    """
    if any(field.name != "sources" for field, _ in stream.access.ListFields()):
        raise UnservableRule("only the client's address can be checked when a connection is forwarded whole")
    weights: dict[BackendSpec, int] = {}
    for reference in stream.backends:
        backend = _backend(stream, reference, front) if reference.service else CLOSED
        weights[backend] = weights.get(backend, 0) + max(reference.weight, 1)
    return weights or {CLOSED: 1}


def _backend(stream: routes.Stream, reference: routes.Backend, front: routes.Front) -> BackendSpec:
    builder = BackendBuilder(routes.Rule(source=stream.source), reference, front)
    builder.add(Phase.VARIABLES, *STREAM_DIRECTIVES)
    builder.add(Phase.ACCESS, *_source_check(stream.access, builder))
    builder.tls_arguments = tls_arguments(reference, builder.resources, is_http=False)
    if builder.tls_arguments:
        builder.add(Phase.FORWARDING, unused_server(builder.tls_arguments))
    # The protocol would only add the arguments for HTTP/2 or HTTPS.
    return builder.build()._replace(protocol=routes.Backend.HTTP)


def _source_check(access: routes.Access, builder: BackendBuilder) -> Iterator[str]:
    """Yields the directives that close a refused client's connection. The first matching rule decides."""
    if not access.sources:
        return
    yield STORE_CLIENT.replace("http-request", "tcp-request content")
    yield "tcp-request content reject unless { src -m found }"
    for source in access.sources:
        deciding = f"tcp-request content set-var(txn.source) str({'allow' if source.allow else 'deny'})"
        for condition in range_conditions(builder, source.ranges):
            yield f"{deciding} if !{{ var(txn.source) -m found }} {condition}"
    yield "tcp-request content reject if { var(txn.source) -m str deny }"
