"""All that a wanted state needs of HAProxy, whatever runs now. Pure."""

import hashlib
import ipaddress
import re
from collections.abc import Mapping
from dataclasses import field
from typing import Final, NamedTuple

from orchestra.base.addresses import host_port
from orchestra.base.records import dataclass
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.network.ingress.haproxy import certificates, tenancy
from orchestra_agent.network.ingress.haproxy.backends import HELD, Backend, always, is_grpc, released, section
from orchestra_agent.network.ingress.haproxy.desired import Address, HostKey, ServicePort, Wanted
from orchestra_agent.network.ingress.haproxy.hosts import (
    ALL_NAMES,
    EXACT,
    ONE_LABEL,
    HostPlan,
    Step,
    front_id,
    plan_host,
)

_PROTOCOLS: Final[Mapping[int, str]] = {
    routes.Backend.H2C: " proto h2",
    routes.Backend.HTTPS: " ssl verify none alpn h2,http/1.1 sni req.fhdr(host),field(1,:)",
}
_DNS_NAME: Final = re.compile(r"[-\w.]{1,254}", re.ASCII)
# An ExternalName must not publish what only the node can reach.
_NODES_OWN: Final = "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16"
# The beginning of the map's entry that leads from the key of a backend for released requests to its name.
RELEASED_MARK: Final = "/r"


class Frontend(NamedTuple):
    """What only a reload changes about a front."""

    port: int
    tls: bool
    # Each as ADDRESS:PORT, with a space between.
    addresses: str
    # The file of the default certificate, or "".
    default: str
    # The port of the node that stands for `port`, or 0 if that is the same.
    moved: int = 0


class Pool(NamedTuple):
    """A backend with its endpoints."""

    rules: str
    # The arguments of each server, by its name. A backend that answers by itself has None.
    servers: Mapping[str, str] | None


class Pem(NamedTuple):
    """A certificate with its key."""

    content: bytes
    digest: str

    @classmethod
    def of(cls, content: bytes) -> "Pem":
        """Adds the digest."""
        return cls(content, hashlib.sha256(content).hexdigest()[:32])


@dataclass
class Plan:
    """The parts of a configuration."""

    # By the ids of fronts.
    frontends: dict[str, Frontend] = field(default_factory=dict)
    crt_lists: dict[str, list[str]] = field(default_factory=dict)
    steps: set[Step] = field(default_factory=set)
    # By the keys of backends.
    pools: dict[str, Pool] = field(default_factory=dict)
    entries: dict[str, str] = field(default_factory=dict)
    # The port of each backend whose Service may sleep.
    waking: dict[str, ServicePort] = field(default_factory=dict)
    # By their files.
    pems: dict[str, Pem] = field(default_factory=dict)
    # What HAProxy has to check before it gets the configuration.
    snippets: set[str] = field(default_factory=set)
    refused: dict[str, str] = field(default_factory=dict)


class Planner:
    """Makes plans, and compiles only what has changed since the last one."""

    def __init__(self) -> None:
        self._hosts: dict[HostKey, tuple[routes.Host, routes.Front, HostPlan]] = {}
        self._pools: dict[str, tuple[object, Pool]] = {}
        self._pems: dict[str, Pem] = {}

    def plan(self, wanted: Wanted, rejected: Mapping[str, str]) -> Plan:
        """`rejected` has HAProxy's reason for each snippet and each certificate's digest that it refuses."""
        plan = Plan()
        backends = self._add_hosts(wanted, rejected, plan)
        for backend in always(listener.front for listener in wanted.listeners.values()):
            backends[backend.key] = backend
            plan.snippets.discard(backend.rules)
        self._add_pools(wanted, backends, plan)
        self._add_fronts(wanted, rejected, plan)
        return plan

    def _add_hosts(self, wanted: Wanted, rejected: Mapping[str, str], plan: Plan) -> dict[str, Backend]:
        earlier, self._hosts = self._hosts, {}
        backends: dict[str, Backend] = {}
        for key, host in tenancy.isolated(wanted.hosts).items():
            if (listener := wanted.listeners.get(key[0])) is None:
                continue
            known = earlier.get(key)
            if (
                known is None
                or known[:2] != (host, listener.front)
                or not rejected.keys().isdisjoint(known[2].snippets)
            ):
                compiled = plan_host(host, listener.front, rejected)
            else:
                compiled = known[2]
            self._hosts[key] = host, listener.front, compiled
            backends |= compiled.backends
            plan.entries |= compiled.entries
            plan.steps |= compiled.steps
            plan.snippets |= compiled.snippets
            plan.refused |= compiled.refused
        return backends

    def _add_pools(self, wanted: Wanted, backends: Mapping[str, Backend], plan: Plan) -> None:
        earlier, self._pools = self._pools, {}
        backends = dict(backends)
        holders = {}
        for key, backend in list(backends.items()) if wanted.waking else ():
            if backend.service is not None and backend.service in wanted.waking:
                second = released(backend.service, backend.protocol)
                holder = holders[key] = second.key
                backends[holder], plan.waking[key] = second, backend.service
                plan.entries[RELEASED_MARK + holder] = holder
        for key, backend in backends.items():
            endpoints = wanted.endpoints.get(backend.service, frozenset()) if backend.service else None
            known = earlier.get(key)
            given = (endpoints, wanted.sources, holders.get(key, ""))
            if known is None or known[0] != given:
                known = given, _pool(backend, *given)
            self._pools[key] = known
            plan.pools[key] = known[1]

    def _add_fronts(self, wanted: Wanted, rejected: Mapping[str, str], plan: Plan) -> None:
        earlier, self._pems = self._pems, {}
        usable = {}
        for name, content in wanted.certificates.items():
            pem = earlier.get(name)
            if pem is None or pem.content != content:
                pem = Pem.of(content)
            self._pems[name] = pem
            if pem.digest in rejected:
                plan.refused[name] = f"HAProxy rejects the certificate: {rejected[pem.digest]}"
            else:
                usable[name] = content
        hosts: dict[str, list[routes.Host]] = {name: [] for name in wanted.listeners}
        for key, (host, _, _) in self._hosts.items():
            hosts[key[0]].append(host)
        for name, listener in wanted.listeners.items():
            front = listener.front
            place = front_id(name)
            default = ""
            if front.tls:
                chosen = certificates.choose(front, hosts[name], usable)
                plan.crt_lists[place] = certificates.list_lines(chosen)
                plan.pems |= {
                    certificates.certificate_file(each): self._pems[each] for each in chosen.values()
                }
                default = certificates.certificate_file(chosen[""]) if "" in chosen else ""
            addresses = " ".join(sorted(host_port(*address) for address in listener.addresses))
            plan.frontends[place] = Frontend(
                front.port, front.tls, addresses, default, front.moved_ports.get(front.port, 0)
            )
            plan.steps.update((place, level, "") for level in (EXACT, ONE_LABEL, ALL_NAMES))


def _pool(
    backend: Backend, endpoints: frozenset[Address] | None, sources: tuple[str, ...], holder: str
) -> Pool:
    """`holder` names the agent's socket that takes the requests while there is no endpoint, or is empty."""
    if endpoints is None:
        return Pool(backend.rules, None)
    rules = backend.rules
    servers = {}
    for address, port in sorted(endpoints):
        try:
            ip = ipaddress.ip_address(address)
        except ValueError:
            if len(endpoints) > 1 or not _DNS_NAME.fullmatch(address):
                continue
            # A server without an address connects to the request's destination.
            rules += _resolving(address, port)
            ip = ipaddress.ip_address(0)
            port = 0
        arguments = host_port(str(ip).partition("%")[0], port).removesuffix(":0")
        arguments += _PROTOCOLS.get(backend.protocol, "")
        for source in sources:
            if (":" in source) == (ip.version == 6) and not ip.is_loopback:
                arguments += f" source {host_port(source, 0)}"
        # The arguments are part of the name, because a running server cannot change them.
        name = re.sub(r"[^\w.:]", "", arguments.partition(" ")[0])
        servers[f"{name}-{hashlib.sha256(arguments.encode()).hexdigest()[:6]}"] = arguments
    if holder:
        # The second passage speaks TLS to the pod, since a handshake could wait only for `timeout connect`.
        is_http2 = backend.protocol == routes.Backend.H2C or is_grpc(backend)
        servers[HELD] = f"unix@../{HELD}/{holder} backup{' proto h2' * is_http2}"
    return Pool(rules, servers)


def _resolving(name: str, port: int) -> str:
    return section(
        [
            f"http-request do-resolve(txn.ip,dns,ipv4) str({name})",
            "http-request deny deny_status 503 unless { var(txn.ip) -m found }",
            f"http-request deny deny_status 503 if {{ var(txn.ip) -m ip {_NODES_OWN} }}",
            "http-request set-dst var(txn.ip)",
            f"http-request set-dst-port int({port})",
        ]
    )
