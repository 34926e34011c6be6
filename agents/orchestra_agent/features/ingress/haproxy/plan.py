"""Compiles the proxy's desired routes into a plan: all parts of a HAProxy configuration.

The plan does not depend on what HAProxy runs now; `state.py` compares the two. A plan refers to a backend by
its key, and `state.py` later puts the backend's name in HAProxy in its place. `hosts.py` explains the map and
its levels.

The requests for a Service that is scaled to zero go to a backup server, which is a Unix socket of the agent.
For the requests that the agent later releases, the Service has a second backend, its "release backend", which
has the pods as servers but not the agent's socket.
"""

import hashlib
import ipaddress
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from orchestra.base.addresses import host_port
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy import certificates, tenancy
from orchestra_agent.features.ingress.haproxy.backends import (
    HELD,
    is_grpc,
    permanent_backends,
    released_backend,
)
from orchestra_agent.features.ingress.haproxy.desired import (
    OUTSIDE,
    Address,
    DesiredConfig,
    HostKey,
    ServicePort,
)
from orchestra_agent.features.ingress.haproxy.endpoint_tables import TableCache, shared_entries, table_name
from orchestra_agent.features.ingress.haproxy.exposure import private_sources, relay_rules
from orchestra_agent.features.ingress.haproxy.frontends import vpn
from orchestra_agent.features.ingress.haproxy.hosts import (
    ALL_NAMES,
    EXACT,
    ONE_LABEL,
    HostPlan,
    Step,
    plan_host,
)
from orchestra_agent.features.ingress.haproxy.request_log.labels import Label, is_logged
from orchestra_agent.features.ingress.haproxy.spec import (
    BackendSpec,
    Resource,
    front_id,
    section,
    with_backends_renamed,
)
from orchestra_agent.features.ingress.haproxy.tls import connections
from orchestra_agent.network.exposure.state import ExposureView

# Further server arguments by the backend's protocol. The SNI is the request's Host header, which `field(1,:)`
# cuts off at the first colon to remove the port.
_PROTOCOLS: Final[Mapping[int, str]] = {
    routes.Backend.H2C: " proto h2",
    routes.Backend.FCGI: " proto fcgi",
    routes.Backend.HTTPS: " ssl verify none alpn h2,http/1.1 sni req.fhdr(host),field(1,:)",
}
_DNS_NAME: Final = re.compile(r"[-\w.]{1,254}", re.ASCII)
# An ExternalName Service must not expose the addresses that only the node itself can reach.
_NODE_LOCAL_RANGES: Final = "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16"
# The prefix of the entries in routes.map that lead to release backends: "/rKEY" maps to the backend with that
# key. The agent sends KEY along with each request that it releases.
RELEASED_MARK: Final = "/r"


class Frontend(NamedTuple):
    """The settings of a front that HAProxy cannot change without reloading its configuration."""

    port: int
    tls: bool
    # The listening addresses as ADDRESS:PORT, separated by spaces.
    addresses: str
    # The file of the default certificate, or "".
    default: str
    # The port at which this node really listens if that is not `port`, such as 8443 for 443. Otherwise 0.
    # It is used for the header x-forwarded-port.
    moved: int = 0
    # The port on the node's address to which the front's connections lead.
    local_port: int = 0
    # "nodes" for a port of the nodes, and NAMESPACE/GATEWAY for a port of a Gateway's own address.
    owner: str = ""
    # The cluster's `ProxyOptions`, serialized and in hexadecimal digits.
    options: str = ""
    # The remaining fields are explained in `tls/connections.py`. They are strings, because of JSON.
    # Whether the front has no HTTP frontend, but only forwards connections.
    is_tcp: bool = False
    # The TLS options of all its `bind` lines.
    port_options: str = ""
    # A line for each terminator, with its name and its options. Without any, the front has no dispatcher.
    terminators: str = ""
    # The levels at which server names and listeners are looked up, separated by spaces.
    name_levels: str = ""
    listener_levels: str = ""
    # Whether any route, of any front, has an access log. See `request_log/directives.py`.
    has_access_log: bool = False
    # The networks of the clients that are no strangers, separated by spaces.
    private_clients: str = ""
    # See `frontends/vpn.py`.
    vpn_ranges: str = ""

    def terminator_options(self) -> dict[str, str]:
        """Returns the options of each terminator, by its name."""
        lines = (line.partition(" ") for line in self.terminators.splitlines())
        return {name: space + options for name, space, options in lines}


class Pool(NamedTuple):
    """A HAProxy backend together with its servers, which are a Service's endpoints."""

    # The lines of the backend's section, without its servers.
    rules: str
    # The arguments of each server, by its name. None if HAProxy itself responds, as with a redirect or a 404.
    servers: Mapping[str, str] | None
    # The entries of routes.map by which the backend chooses a server, if it does.
    entries: Mapping[str, str] | None = None


class Pem(NamedTuple):
    """A certificate with its private key."""

    content: bytes
    digest: str

    @classmethod
    def from_content(cls, content: bytes) -> "Pem":
        return cls(content, hashlib.sha256(content).hexdigest()[:32])


@dataclass
class ProxyPlan:
    # By the frontend's name. A crt-list is given as its lines. That of a terminator is named FRONTEND.NAME.
    frontends: dict[str, Frontend] = field(default_factory=dict)
    crt_lists: dict[str, list[str]] = field(default_factory=dict)
    # The frontends' map look-ups, conditional rules and ACLs.
    steps: set[Step] = field(default_factory=set)
    # By backend key.
    pools: dict[str, Pool] = field(default_factory=dict)
    # The entries of routes.map.
    entries: dict[str, str] = field(default_factory=dict)
    # By backend key: (namespace, Service, port) of each backend whose Service can scale to zero.
    scale_to_zero_ports: dict[str, ServicePort] = field(default_factory=dict)
    # The certificates, by file name.
    pems: dict[str, Pem] = field(default_factory=dict)
    # The lines with users' texts, which HAProxy has to validate before it gets the configuration.
    snippets: set[str] = field(default_factory=set)
    # The further sections, global settings and files that backends need, by the snippet of such a backend.
    resources: dict[str, set[Resource]] = field(default_factory=dict)
    # Why a rule or a certificate is left out, by the name of the Kubernetes object that it came from.
    refused: dict[str, str] = field(default_factory=dict)
    # The label of each route and Service, with the route's switch for the access log.
    labels: dict[Label, bool | None] = field(default_factory=dict)

    def all_resources(self) -> set[Resource]:
        """Returns the resources of all backends."""
        return set().union(*self.resources.values())


class ProxyPlanner:
    """Makes plans, and compiles only what has changed since the previous plan."""

    def __init__(self) -> None:
        # These cache the previous plan's parts. The tuples in the first two have the inputs, then the result.
        self._hosts: dict[HostKey, tuple[routes.Host, routes.Front, HostPlan]] = {}
        self._pools: dict[str, tuple[object, Pool]] = {}
        self._exposure = ExposureView()
        self._relay_inputs: tuple[object, ...] = ()
        self._pems: dict[str, Pem] = {}

    def plan(self, desired: DesiredConfig, rejected: Mapping[str, str]) -> ProxyPlan:
        """Compiles a plan.

        `rejected` has what HAProxy has rejected earlier, which the plan leaves out. It maps each such snippet
        or certificate digest to the reason.
        """
        plan = ProxyPlan()
        backends = self._add_hosts(desired, rejected, plan)
        if desired.vpn is not None:
            plan.entries |= vpn.map_entries(desired.vpn, self._hosts)
        # The backends for errors, redirects to HTTPS and fixed responses exist even while no rule uses them,
        # so that adding the first such rule needs no reload. Their lines need no validation as snippets.
        for backend in permanent_backends(listener.front for listener in desired.listeners.values()):
            backends[backend.key] = backend
            plan.snippets.discard(backend.rules)
        self._add_pools(desired, backends, plan)
        _divert_to_fallbacks(backends, plan)
        self._add_fronts(desired, rejected, plan)
        return plan

    def _add_hosts(
        self, desired: DesiredConfig, rejected: Mapping[str, str], plan: ProxyPlan
    ) -> dict[str, BackendSpec]:
        earlier, self._hosts = self._hosts, {}
        exposure = ExposureView(desired.exposure.policy, desired.exposure.place)
        if exposure != self._exposure:
            self._exposure = exposure
            earlier = {}
        backends: dict[str, BackendSpec] = {}
        # If a request for a.b.com matches none of that host's rules, it normally falls through to *.b.com.
        # `isolate_hosts` turns that off if it would pass an Ingress's requests to another tenant's namespace.
        for host_key, host in tenancy.isolate_hosts(desired.hosts).items():
            front_name = host_key[0]
            if (listener := desired.listeners.get(front_name)) is None:
                continue
            cached = earlier.get(host_key)
            if (
                cached is None
                or cached[:2] != (host, listener.front)
                or not rejected.keys().isdisjoint(cached[2].snippets)
            ):
                compiled = plan_host(host, listener.front, rejected, private_sources(host, desired.exposure))
                connections.plan_host_connections(host, listener.front, rejected, compiled)
            else:
                compiled = cached[2]
            self._hosts[host_key] = host, listener.front, compiled
            backends |= compiled.backends
            plan.entries |= compiled.entries
            plan.labels |= compiled.labels
            plan.steps |= compiled.steps
            plan.snippets |= compiled.snippets
            plan.refused |= compiled.refused
            plan.resources |= compiled.resources
        return backends

    def _add_pools(
        self, desired: DesiredConfig, backends: Mapping[str, BackendSpec], plan: ProxyPlan
    ) -> None:
        earlier, self._pools = self._pools, {}
        backends = dict(backends)
        # For each backend whose Service can scale to zero: its key, and the key of its release backend.
        release_keys = {}
        if desired.scale_to_zero_ports:
            for key, backend in list(backends.items()):
                if backend.service is not None and backend.service in desired.scale_to_zero_ports:
                    release_backend = released_backend(backend)
                    release_key = release_keys[key] = release_backend.key
                    backends[release_key] = release_backend
                    plan.scale_to_zero_ports[key] = backend.service
                    plan.entries[RELEASED_MARK + release_key] = release_key
        tables: TableCache = {}
        relay_inputs = (desired.exposure.entrances, desired.clients, desired.hand_written)
        if relay_inputs != self._relay_inputs:
            self._relay_inputs = relay_inputs
            earlier = {}
        for key, backend in backends.items():
            endpoints = desired.endpoints.get(backend.service, frozenset()) if backend.service else None
            if backend.service and backend.service[0] == OUTSIDE:
                endpoints = frozenset([backend.service[1:]])
            cached = earlier.get(key)
            inputs = (endpoints, desired.sources, release_keys.get(key, ""), desired.cluster_ranges)
            if cached is None or cached[0] != inputs:
                pool = _pool(backend, *inputs, tables)
                cached = (
                    inputs,
                    pool._replace(rules=pool.rules + relay_rules(backend, endpoints or (), desired)),
                )
            self._pools[key] = cached
            pool = plan.pools[key] = cached[1]
            if pool.entries:
                plan.entries |= pool.entries
            if backend.resources:
                plan.resources.setdefault(backend.rules, set()).update(backend.resources)

    def _add_fronts(self, desired: DesiredConfig, rejected: Mapping[str, str], plan: ProxyPlan) -> None:
        earlier, self._pems = self._pems, {}
        usable = {}
        for name, content in desired.certificates.items():
            pem = earlier.get(name)
            if pem is None or pem.content != content:
                pem = Pem.from_content(content)
            self._pems[name] = pem
            if pem.digest in rejected:
                plan.refused[name] = f"HAProxy rejects the certificate: {rejected[pem.digest]}"
            else:
                usable[name] = content
        hosts: dict[str, list[tuple[routes.Host, HostPlan]]] = {name: [] for name in desired.listeners}
        for host_key, (host, _, compiled) in self._hosts.items():
            front_name = host_key[0]
            hosts[front_name].append((host, compiled))
        # None stands for the requests that match no route.
        log_switches = {None, *plan.labels.values()}
        for name, listener in desired.listeners.items():
            front = listener.front
            frontend_name = front_id(name)
            default = ""
            port_options = ""
            dispatching = connections.plan_connections(front, hosts[name])
            plan.entries |= dispatching.entries
            plan.refused |= dispatching.refused
            terminators = sorted(dispatching.terminators.items()) if front.tls else []
            if front.tls:
                # Maps server names to certificates. The name "" stands for the default certificate.
                chosen = certificates.choose_certificates(front, (host for host, _ in hosts[name]), usable)
                if front.options.tls.rejects_unknown_names and not front.target_port:
                    chosen.pop("", None)
                if dispatching.terminators:
                    # The proxy presents no certificate for a name whose connections it passes through.
                    chosen = {
                        name: it for name, it in chosen.items() if not name or dispatching.terminator_of(name)
                    }
                plan.crt_lists |= connections.crt_lists(frontend_name, chosen, dispatching)
                plan.pems |= {
                    certificates.certificate_file(each): self._pems[each] for each in chosen.values()
                }
                default = certificates.certificate_file(chosen[""]) if "" in chosen else ""
                port_options = connections.port_options(front.options.tls, rejected, plan.snippets)
            addresses = " ".join(sorted(host_port(*address) for address in listener.addresses))
            moved_port = front.moved_ports.get(front.port, 0)
            plan.frontends[frontend_name] = Frontend(
                front.port,
                front.tls,
                addresses,
                default,
                moved_port,
                local_port=front.target_port or moved_port or front.port,
                owner=name.rpartition("/")[0],
                options=front.options.SerializeToString(deterministic=True).hex(),
                has_access_log=any(is_logged(each, front.options.access_log) for each in log_switches),
                private_clients=" ".join(map(str, desired.clients.networks)),
                is_tcp=front.tcp,
                vpn_ranges=" ".join(desired.vpn.ranges) if desired.vpn else "",
                port_options=port_options,
                terminators="\n".join(terminator + options for terminator, options in terminators),
                name_levels=" ".join(map(str, dispatching.name_levels)),
                listener_levels=" ".join(map(str, dispatching.listener_levels)),
            )
            # Every frontend has at least three look-ups: for the exact name, for a wildcard that replaces the
            # first label, and for the catch-all host. A step with no lines adds only its level's look-up.
            plan.steps.update((frontend_name, level, "") for level in (EXACT, ONE_LABEL, ALL_NAMES))


def _divert_to_fallbacks(backends: Mapping[str, BackendSpec], plan: ProxyPlan) -> None:
    """Makes the map entries of each backend without servers lead to its fallback, if it has one.

    A Service that is scaled to zero keeps its requests, because its backend has the agent as a server.
    """
    diversions = {}
    for key, backend in backends.items():
        target = key
        fallback = backend.fallback
        while fallback is not None and not plan.pools[target].servers:
            target = diversions[key] = fallback.key
            fallback = fallback.fallback
    if diversions:
        plan.entries = with_backends_renamed(plan.entries, diversions)


def _pool(
    backend: BackendSpec,
    endpoints: frozenset[Address] | None,
    sources: tuple[str, ...],
    release_key: str,
    cluster_ranges: tuple[str, ...],
    tables: TableCache,
) -> Pool:
    """Adds servers to a backend.

    `sources` are the node's addresses from which HAProxy connects to endpoints, at most one per IP family.
    `release_key` is the key of the Service's release backend, or "" if the Service cannot scale to zero.
    A DNS name may not resolve to one of the `cluster_ranges`.
    """
    if endpoints is None:
        return Pool(backend.rules, None)
    rules = backend.rules
    servers = {}
    server_names: dict[Address, str] = {}
    for endpoint in sorted(endpoints):
        address, port = endpoint
        try:
            ip = ipaddress.ip_address(address)
        except ValueError:
            if len(endpoints) > 1 or not _DNS_NAME.fullmatch(address):
                continue
            # This is the DNS name of an ExternalName Service. The added rules resolve it, and set the
            # request's destination. The server address 0.0.0.0 tells HAProxy to connect to that destination.
            forbidden = " ".join((_NODE_LOCAL_RANGES, *cluster_ranges))
            rules += (_stream_dns_rules if backend.is_stream else _dns_rules)(address, port, forbidden)
            ip = ipaddress.ip_address(0)
            port = 0
        arguments = host_port(str(ip).partition("%")[0], port).removesuffix(":0")
        arguments += (
            backend.tls_arguments or _PROTOCOLS.get(backend.protocol, "")
        ) + backend.server_arguments
        for source in sources:
            if (":" in source) == (ip.version == 6) and not ip.is_loopback:
                arguments += f" source {host_port(source, 0)}"
        # HAProxy's runtime API cannot change all of a server's arguments. So the name includes their hash,
        # and changed arguments result in a new server.
        name = re.sub(r"[^\w.:]", "", arguments.partition(" ")[0])
        server_names[endpoint] = f"{name}-{hashlib.sha256(arguments.encode()).hexdigest()[:6]}"
        servers[server_names[endpoint]] = arguments
    if release_key:
        # The connection to the agent never uses TLS, even if the pods do. The handshake would stall while the
        # agent holds the request, and HAProxy would abort it after `timeout connect`.
        is_http2 = backend.protocol == routes.Backend.H2C or is_grpc(backend)
        # HELD is the name of this backup server, and also of the folder with the agent's sockets.
        servers[HELD] = f"unix@../{HELD}/{release_key} backup{' proto h2' if is_http2 else ''}"
    if backend.table is None:
        return Pool(rules, servers)
    table = table_name(backend)
    naming = section([f"http-request set-var(txn.table) str({table})"])
    return Pool(naming + rules, servers, shared_entries(table, backend.table, server_names, tables))


def _dns_rules(name: str, port: int, forbidden_ranges: str) -> str:
    """Returns the backend rules that resolve a DNS name for each request, and make it the destination."""
    return section(
        [
            f"http-request do-resolve(txn.ip,dns,ipv4) str({name})",
            "http-request deny deny_status 503 unless { var(txn.ip) -m found }",
            f"http-request deny deny_status 503 if {{ var(txn.ip) -m ip {forbidden_ranges} }}",
            "http-request set-dst var(txn.ip)",
            f"http-request set-dst-port int({port})",
        ]
    )


def _stream_dns_rules(name: str, port: int, forbidden_ranges: str) -> str:
    """Returns the same rules for a backend that forwards whole connections."""
    return section(
        [
            "tcp-request inspect-delay 10s",
            f"tcp-request content do-resolve(txn.ip,dns,ipv4) str({name})",
            "tcp-request content reject unless { var(txn.ip) -m found }",
            f"tcp-request content reject if {{ var(txn.ip) -m ip {forbidden_ranges} }}",
            "tcp-request content set-dst var(txn.ip)",
            f"tcp-request content set-dst-port int({port})",
        ]
    )
