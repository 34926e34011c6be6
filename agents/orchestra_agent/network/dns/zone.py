"""The records of the cluster's domain, and the reverse records of its addresses.

Source: Kubernetes DNS-Based Service Discovery (kubernetes/dns, docs/specification.md); RFC 2308.
"""

import random
from collections.abc import Collection, Sequence
from ipaddress import ip_address, ip_network
from typing import Final, TypeVar

from dnslib import CLASS, CNAME, NS, PTR, QTYPE, RCODE, RD, RR, SOA, SRV, TXT

from orchestra.base.addresses import CLUSTER_NAME
from orchestra.objects.pods.dns import DEFAULT_DOMAIN
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.dns.hosts import Host, Hosts, cluster_ips, is_headless, packed
from orchestra_agent.network.dns.messages import FAILURE, Answer, Name, is_valid, name_of
from orchestra_agent.network.dns.replies import Topic
from orchestra_agent.network.services.catalog import Key, ServiceCatalog
from orchestra_agent.network.services.frontends import MASTERS

# The TTL of records and of negative answers. It is short, because the server is on the client's own node and
# asking again costs little.
TTL_S: Final = 5
_SCHEMA_VERSION: Final = b"1.1.0"
_NAME_SERVER: Final = (b"ns", b"dns")
# The issuer of tokens. Their verifiers fetch its keys from this name.
_ISSUER: Final = name_of(CLUSTER_NAME)
_TYPE_BY_LENGTH: Final = {4: QTYPE.A, 16: QTYPE.AAAA}
_NO_NAME = Answer(RCODE.NXDOMAIN)
_NO_DATA = Answer(RCODE.NOERROR)
T = TypeVar("T")


class Zone:
    """Answers questions about the cluster's names from the catalog of Services.

    When the domain or the ranges change, the caller makes a new Zone.
    """

    def __init__(self, catalog: ServiceCatalog, network: wire.ClusterNetwork, own_address: str) -> None:
        self._catalog = catalog
        self._hosts = Hosts(catalog)
        self._domain = name_of(network.domain or DEFAULT_DOMAIN)
        self._ranges = [
            ip_network(each, strict=False) for each in (*network.pod_cidrs, *network.service_cidrs)
        ]
        self._own_addresses = packed([own_address])
        times = (1, 7200, 1800, 86400, TTL_S)
        self._soa = SOA(_NAME_SERVER + self._domain, (b"hostmaster", *self._domain), times)

    def changed(self, key: Key) -> list[Topic]:
        """Takes note of a changed Service, and returns the topics whose answers are now outdated."""
        return [key, key[0], *self._hosts.changed(key)]

    def answer(self, name: Name, type_: int, most: int) -> tuple[Answer | None, Topic]:
        """Returns the answer to a question, and the topic that the result depends on.

        The answer is None for a name outside the cluster. It has no more than `most` records, which are
        chosen and ordered at random in order to spread the clients.
        """
        topic: Topic
        if name == _ISSUER:
            apex = name
            topic = MASTERS
            found = self._of_service(MASTERS, (), name, type_, most)
        elif name[-len(self._domain) :] == self._domain:
            apex = self._domain
            found, topic = self._in_domain(name, type_, most)
        elif (address := _reversed_address(name)) is not None:
            apex = name[-2:]
            topic = address
            targets = [self._full_name(key, host) for key, host in self._hosts.owners(address)]
            if not targets and not any(ip_address(address) in each for each in self._ranges):
                return None, topic
            pointers = [_record(name, QTYPE.PTR, PTR(each)) for each in targets[:most] if is_valid(each)]
            found = _of_type(pointers, type_) if pointers else _NO_NAME
        else:
            return None, None
        if found is FAILURE:
            return found, topic
        authority = () if found.records else [_record(apex, QTYPE.SOA, self._soa)]
        return Answer(found.code, found.records, authority, found.additional, authoritative=True), topic

    def is_cluster_name(self, name: Name) -> bool:
        """Whether a name lies below svc.ZONE or pod.ZONE, or is that of the tokens' issuer."""
        return name == _ISSUER or name[-len(self._domain) - 1 :] in (
            (b"svc", *self._domain),
            (b"pod", *self._domain),
        )

    def _in_domain(self, name: Name, type_: int, most: int) -> tuple[Answer, Topic]:
        # A name that has other names below it must exist, because NXDOMAIN would deny those too (RFC 8020).
        match name[: -len(self._domain)]:
            case (*prefix, service, namespace, b"svc"):
                key = (namespace.decode("latin-1"), service.decode("latin-1"))
                return self._of_service(key, prefix, name, type_, most), key
            case (namespace, b"svc"):
                topic = namespace.decode("latin-1")
                return _NO_DATA if self._catalog.services(topic) else _NO_NAME, topic
            case (dashed, _, b"pod") if dashed.replace(b"-", b"").isalnum():
                text = dashed.decode()
                addresses = packed([text.replace("-", "."), text.replace("-", ":")])
                return _addresses(name, addresses, type_, most), None
            case (b"svc" | b"pod" | b"dns",) | (_, b"pod"):
                return _NO_DATA, None
            case (b"dns-version",):
                return _of_type([_record(name, QTYPE.TXT, TXT(_SCHEMA_VERSION))], type_), None
            case (b"ns", b"dns"):
                return _addresses(name, self._own_addresses, type_, most), None
            case ():
                server = _record(name, QTYPE.NS, NS(_NAME_SERVER + name))
                return _of_type([_record(name, QTYPE.SOA, self._soa), server], type_), None
        return _NO_NAME, None

    def _of_service(self, key: Key, prefix: Sequence[bytes], name: Name, type_: int, most: int) -> Answer:
        """Answers for a Service's name or a name below it. `prefix` has the labels before the Service's."""
        service = self._catalog.service(key)
        if service is None or len(prefix) > 2:
            return _NO_NAME
        if service.spec.type == "ExternalName":
            target = name_of(service.spec.externalName)
            if not is_valid(target):
                return FAILURE
            return _NO_NAME if prefix else Answer(RCODE.NOERROR, [_record(name, QTYPE.CNAME, CNAME(target))])
        if len(prefix) == 1 and not prefix[0].startswith(b"_"):
            host = self._hosts.of(key).get(prefix[0])
            return _addresses(name, host.addresses if host else (), type_, most)
        hosts = self._targets(key, service)
        if not prefix and (type_ != QTYPE.SRV or not hosts):
            return _addresses(name, {each for host in hosts.values() for each in host.addresses}, type_, most)
        places = {
            (label, number)
            for label, host in hosts.items()
            for port, protocol, number in host.ports
            if number and _names_port(prefix, port, protocol)
        }
        if prefix and not places:
            return _NO_NAME
        if len(prefix) == 1 or type_ not in (QTYPE.SRV, QTYPE.ANY):
            return _NO_DATA
        records = []
        additional = {}
        for label, number in _some(places, most):
            if is_valid(target := self._full_name(key, label)):
                records.append(_record(name, QTYPE.SRV, SRV(0, max(100 // len(places), 1), number, target)))
                additional[label] = _addresses(target, hosts[label].addresses, QTYPE.ANY, most).records
        return Answer(RCODE.NOERROR, records, (), [each for some in additional.values() for each in some])

    def _targets(self, key: Key, service: core.Service) -> dict[bytes, Host]:
        """Returns the hosts that a Service's clients connect to, by host name. b"" is the Service itself."""
        if is_headless(service):
            return self._hosts.of(key)
        addresses = tuple(cluster_ips(service))
        ports = tuple((port.name, port.protocol, port.port) for port in service.spec.ports)
        return {b"": Host(addresses, ports)} if addresses else {}

    def _full_name(self, key: Key, host: bytes) -> Name:
        service = (key[1].encode(), key[0].encode(), b"svc", *self._domain)
        return (host, *service) if host else service


def _names_port(prefix: Sequence[bytes], port: str, protocol: str) -> bool:
    """Returns whether the labels `_port._protocol` or `_protocol` name this port.

    An empty prefix names all ports, as in CoreDNS.
    """
    labels = [f"_{port}".encode(), f"_{protocol or 'TCP'}".lower().encode()]
    return not prefix or (bool(port) and labels[-len(prefix) :] == list(prefix))


def _record(name: Name, type_: int, data: RD) -> RR:
    return RR(name, type_, CLASS.IN, TTL_S, data)


def _of_type(records: Sequence[RR], type_: int) -> Answer:
    return Answer(RCODE.NOERROR, [record for record in records if type_ in (record.rtype, QTYPE.ANY)])


def _addresses(name: Name, addresses: Collection[bytes], type_: int, most: int) -> Answer:
    if not addresses:
        return _NO_NAME
    lengths = [length for length, each in _TYPE_BY_LENGTH.items() if type_ in (each, QTYPE.ANY)]
    chosen = _some([each for each in addresses if len(each) in lengths], most)
    return Answer(RCODE.NOERROR, [_record(name, _TYPE_BY_LENGTH[len(each)], RD(each)) for each in chosen])


def _some(items: Collection[T], most: int) -> list[T]:
    return random.sample(list(items), min(len(items), most))


def _reversed_address(name: Name) -> bytes | None:
    """The address that a name under in-addr.arpa or ip6.arpa stands for."""
    parts = name[-3::-1]
    if name[-2:] == (b"in-addr", b"arpa") and len(parts) == 4 and all(part.isdigit() for part in parts):
        text = b".".join(parts)
    elif (
        name[-2:] == (b"ip6", b"arpa")
        and len(parts) == 32
        and all(len(part) == 1 and part.isalnum() for part in parts)
    ):
        text = b":".join(b"".join(parts[at : at + 4]) for at in range(0, 32, 4))
    else:
        return None
    return next(iter(packed([text.decode()])), None)
