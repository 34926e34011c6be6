"""The authoritative data of cluster DNS: the cluster's domain, and the PTR records of its addresses.

Records are built on demand from the catalog.

The caller caches replies. So each answer comes with its *dependency*, which names the data that it was built
from: a Service's key, a namespace, a packed IP address, `_ANY_SERVICE`, or None if it needs no Service.
`service_changed` returns the dependencies that a change affects, and the caller drops the cached replies that
have one of them.

Source: Kubernetes DNS-Based Service Discovery (kubernetes/dns/docs/specification.md); RFC 2308.
"""

import random
from collections.abc import Collection, Sequence
from ipaddress import ip_address, ip_network
from typing import Final, TypeVar

from dns.rcode import Rcode
from dns.rdata import GenericRdata, Rdata
from dns.rdataclass import IN
from dns.rdatatype import RdataType
from dns.rdtypes.ANY.CNAME import CNAME
from dns.rdtypes.ANY.NS import NS
from dns.rdtypes.ANY.PTR import PTR
from dns.rdtypes.ANY.SOA import SOA
from dns.rdtypes.ANY.TXT import TXT
from dns.rdtypes.IN.SRV import SRV

from orchestra.base.addresses import CLUSTER_TLS_NAME
from orchestra.objects.network.dns_aliases import aliases_of
from orchestra.objects.pods.dns import DEFAULT_DOMAIN
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core
from orchestra_agent.network.dns.hosts import HostIndex, pack_addresses
from orchestra_agent.network.dns.messages import (
    SERVFAIL,
    DnsAnswer,
    Name,
    Record,
    absolute,
    is_valid_name,
    parse_name,
)
from orchestra_agent.network.dns.replies import Dependency
from orchestra_agent.network.services.catalog import ServiceCatalog, ServiceKey
from orchestra_agent.network.services.frontends import KUBERNETES_SERVICE

# The TTL of records and of negative answers. It is short, because the server is on the client's own node and
# asking again costs little.
TTL_S: Final = 5
# The version of Kubernetes' DNS specification, which the TXT record of dns-version.DOMAIN reports.
_SCHEMA_VERSION: Final = b"1.1.0"
# This server's own name is ns.dns.DOMAIN.
_NAME_SERVER: Final = (b"ns", b"dns")
# "orchestra.cluster", the host in the issuer URL of ServiceAccount tokens. A program that verifies a token
# fetches the public keys from that URL, so the name resolves to the API's Service, default/kubernetes.
_ISSUER: Final = parse_name(CLUSTER_TLS_NAME)
# The record type for a packed address of each length.
_TYPE_BY_LENGTH: Final = {4: RdataType.A, 16: RdataType.AAAA}
# The dependency of an answer that a change of any Service may affect.
_ANY_SERVICE: Final = object()
_NXDOMAIN = DnsAnswer(Rcode.NXDOMAIN)
# The name exists, but has no records of the requested type.
_NO_DATA = DnsAnswer(Rcode.NOERROR)
T = TypeVar("T")


class Zone:
    """Answers questions about the cluster's names from the catalog of Services.

    `own_address` is the IP address of this DNS server. When the cluster's domain or its pod and Service CIDRs
    change, the caller creates a new Zone.
    """

    def __init__(self, catalog: ServiceCatalog, network: wire.ClusterNetwork, own_address: str) -> None:
        self._catalog = catalog
        self._hosts = HostIndex(catalog)
        self._aliases = _AliasIndex(catalog)
        self._domain = parse_name(network.domain or DEFAULT_DOMAIN)
        self._pod_ranges = [ip_network(each, strict=False) for each in network.pod_cidrs]
        self._service_ranges = [ip_network(each, strict=False) for each in network.service_cidrs]
        self._own_addresses = pack_addresses([own_address])
        # The SOA's serial, refresh, retry, expire and minimum. Clients use only the last, as negative TTL.
        times = (1, 7200, 1800, 86400, TTL_S)
        self._name_server = absolute(_NAME_SERVER + self._domain)
        self._soa = SOA(
            IN, RdataType.SOA, self._name_server, absolute((b"hostmaster", *self._domain)), *times
        )

    def service_changed(self, key: ServiceKey) -> list[Dependency]:
        """Updates the indexes for a changed Service, and returns the dependencies that are now invalid."""
        namespace = key[0]
        affected_addresses = self._hosts.service_changed(key)
        # The dependency of an alias is the key that a Service named like its last label would have.
        alias_keys = [(namespace, alias.rpartition(".")[2]) for alias in self._aliases.service_changed(key)]
        return [key, namespace, _ANY_SERVICE, *affected_addresses, *alias_keys]

    def has_short_name(self, namespace: str, name: Name) -> bool:
        """Returns whether a name, without any domain, is that of a Service or an alias in a namespace."""
        text = b".".join(name).decode("latin-1")
        return self._catalog.service((namespace, text)) is not None or bool(
            self._aliases.owners(namespace, text)
        )

    def domain_of(self, namespace: str) -> Name:
        return (namespace.encode("latin-1"), b"svc", *self._domain)

    def services_named(self, namespace: str, name: Name) -> list[core.Service]:
        """Returns the Services of a namespace that have a name: as their own, as an alias, or as a host's."""
        *prefix, last = name
        key = (namespace, last.decode("latin-1"))
        keys = [key]
        if self._catalog.service(key) is None or prefix:
            is_below = (
                bool(prefix) and self._answer_for_service(key, prefix, name, RdataType.A, 1) is not _NXDOMAIN
            )
            keys = [key] if is_below else self._aliases.owners(namespace, b".".join(name).decode("latin-1"))
        return [service for service in map(self._catalog.service, keys) if service is not None]

    def answer(
        self, name: Name, type_: int, max_records: int, namespace: str = ""
    ) -> tuple[DnsAnswer | None, Dependency]:
        """Returns the answer to a question, and its dependency.

        The answer is None for a name outside the cluster. Its answer section has at most `max_records`
        address, SRV or PTR records. Address and SRV records are chosen and ordered at random, to spread
        clients over the endpoints. If a `namespace` is given, its Services and aliases also resolve without
        any domain, as `db` does under Docker.
        """
        dependency: Dependency
        if name == _ISSUER:
            apex = name
            dependency = KUBERNETES_SERVICE
            found = self._answer_for_service(
                KUBERNETES_SERVICE, prefix=(), name=name, type_=type_, max_records=max_records
            )
        elif name[-len(self._domain) :] == self._domain:
            apex = self._domain
            found, dependency = self._answer_in_domain(name, type_, max_records)
        elif (address := parse_reverse_name(name)) is not None:
            apex = name[-2:]
            dependency = address
            owners = self._hosts.by_target.owners(address)
            if not owners and any(ip_address(address) in each for each in self._pod_ranges):
                # CoreDNS always adds these names. Here they never compete with a StatefulSet pod's own name,
                # or with the name that the LAN has for a machine.
                owners = self._hosts.by_endpoint.owners(address)
                dependency = _ANY_SERVICE
            elif not owners and not any(ip_address(address) in each for each in self._service_ranges):
                return None, dependency
            targets = [self._full_name(key, host) for key, host in owners]
            pointers = [_pointer_record(name, each) for each in targets[:max_records] if is_valid_name(each)]
            found = _answer_with_type(pointers, type_) if pointers else _NXDOMAIN
        elif namespace and name and self.has_short_name(namespace, name):
            apex = name
            found, dependency = self._answer_in_namespace(namespace, name, name, type_, max_records)
        else:
            return None, None
        if found is SERVFAIL:
            return found, dependency
        # A negative answer has an SOA record for the top of the zone (`apex`), so that clients can cache it.
        authority = () if found.records else [_record(apex, self._soa)]
        return DnsAnswer(
            found.code, found.records, authority, found.additional, authoritative=True
        ), dependency

    def is_cluster_name(self, name: Name) -> bool:
        """Returns whether a name lies below svc.DOMAIN or pod.DOMAIN, or is the token issuer's name."""
        return name == _ISSUER or name[-len(self._domain) - 1 :] in (
            (b"svc", *self._domain),
            (b"pod", *self._domain),
        )

    def _answer_in_domain(self, name: Name, type_: int, max_records: int) -> tuple[DnsAnswer, Dependency]:
        # A name such as svc.DOMAIN gets _NO_DATA. NXDOMAIN would say that no name below it exists (RFC 8020).
        match name[: -len(self._domain)]:
            case (*labels, namespace, b"svc") if labels:
                return self._answer_in_namespace(
                    namespace.decode("latin-1"), labels, name, type_, max_records
                )
            case (namespace, b"svc"):
                namespace_name = namespace.decode("latin-1")
                answer = _NO_DATA if self._catalog.services(namespace_name) else _NXDOMAIN
                return answer, namespace_name
            case (dashed, _, b"pod") if dashed.replace(b"-", b"").isalnum():
                # An IPv4 or IPv6 address with dashes, as in 10-244-0-7.NAMESPACE.pod.DOMAIN. Try both forms:
                # `pack_addresses` skips a string that is no address.
                text = dashed.decode()
                addresses = pack_addresses([text.replace("-", "."), text.replace("-", ":")])
                return _answer_with_addresses(name, addresses, type_, max_records), None
            case (b"svc" | b"pod" | b"dns",) | (_, b"pod"):
                return _NO_DATA, None
            case (b"dns-version",):
                return _answer_with_type(
                    [_record(name, TXT(IN, RdataType.TXT, [_SCHEMA_VERSION]))], type_
                ), None
            case (b"ns", b"dns"):
                return _answer_with_addresses(name, self._own_addresses, type_, max_records), None
            case ():
                server = _record(name, NS(IN, RdataType.NS, self._name_server))
                return _answer_with_type([_record(name, self._soa), server], type_), None
        return _NXDOMAIN, None

    def _answer_in_namespace(
        self, namespace: str, labels: Sequence[bytes], name: Name, type_: int, max_records: int
    ) -> tuple[DnsAnswer, Dependency]:
        """Answers for a Service or an alias. `labels` are those of `name` before the namespace."""
        *prefix, last_label = labels
        key = (namespace, last_label.decode("latin-1"))
        answer = self._answer_for_service(key, prefix, name, type_, max_records)
        # A Service's name wins over an alias even while the Service has no endpoints.
        is_service_name = not prefix and self._catalog.service(key) is not None
        if answer is not _NXDOMAIN or is_service_name:
            return answer, key
        owners = self._aliases.owners(namespace, b".".join(labels).decode("latin-1"))
        answers = [self._answer_for_service(owner, (), name, type_, max_records) for owner in owners]
        return _merge(answers, max_records), key

    def _answer_for_service(
        self, key: ServiceKey, prefix: Sequence[bytes], name: Name, type_: int, max_records: int
    ) -> DnsAnswer:
        """Answers for a Service's name or a name below it.

        `prefix` has the labels before the Service's name: none, HOST, _PROTOCOL, or _PORT._PROTOCOL.
        """
        service = self._catalog.service(key)
        if service is None or len(prefix) > 2:
            return _NXDOMAIN
        if service.spec.type == "ExternalName":
            target = parse_name(service.spec.externalName)
            if not is_valid_name(target):
                return SERVFAIL
            return _NXDOMAIN if prefix else DnsAnswer(Rcode.NOERROR, [alias_record(name, target)])
        if len(prefix) == 1 and not prefix[0].startswith(b"_"):
            host = self._hosts.hosts_of(key).get(prefix[0])
            return _answer_with_addresses(name, host.addresses if host else (), type_, max_records)
        hosts = self._hosts.targets_of(key)
        if not prefix and (type_ != RdataType.SRV or not hosts):
            return _answer_with_addresses(
                name, {each for host in hosts.values() for each in host.addresses}, type_, max_records
            )
        # The (host name, port number) of each SRV record.
        srv_targets = {
            (label, number)
            for label, host in hosts.items()
            for port_name, protocol, number in host.ports
            if number and _prefix_matches_port(prefix, port_name, protocol)
        }
        if prefix and not srv_targets:
            return _NXDOMAIN
        if len(prefix) == 1 or type_ not in (RdataType.SRV, RdataType.ANY):
            return _NO_DATA
        records = []
        address_records = {}
        for label, number in _random_sample(srv_targets, max_records):
            target = self._full_name(key, label)
            if is_valid_name(target):
                # Equal weights that add up to about 100.
                weight = max(100 // len(srv_targets), 1)
                srv = SRV(IN, RdataType.SRV, priority=0, weight=weight, port=number, target=absolute(target))
                records.append(_record(name, srv))
                address_records[label] = _answer_with_addresses(
                    target, hosts[label].addresses, RdataType.ANY, max_records
                ).records
        additional = [record for of_host in address_records.values() for record in of_host]
        return DnsAnswer(Rcode.NOERROR, records, additional=additional)

    def _full_name(self, key: ServiceKey, host: bytes) -> Name:
        service = (key[1].encode(), key[0].encode(), b"svc", *self._domain)
        return (host, *service) if host else service


def _merge(answers: Sequence[DnsAnswer], max_records: int) -> DnsAnswer:
    """Combines the answers of the Services that share an alias."""
    found = [answer for answer in answers if answer.code == Rcode.NOERROR]
    if len(found) <= 1:
        return next(iter(found), _NXDOMAIN)
    records = [record for answer in found for record in answer.records]
    # A name with a CNAME may have no other record, so an ExternalName Service counts only without others.
    records = [record for record in records if record.type != RdataType.CNAME] or records[:1]
    # Several Services may select the same pod.
    unique = {record.data: record for record in records}
    return DnsAnswer(Rcode.NOERROR, _random_sample(unique.values(), max_records))


def _prefix_matches_port(prefix: Sequence[bytes], port_name: str, protocol: str) -> bool:
    """Returns whether the labels `_port._protocol` or `_protocol` of an SRV query select this port.

    An empty prefix selects all ports, as in CoreDNS. An unnamed port is selected only by an empty prefix.
    """
    labels = [f"_{port_name}".encode(), f"_{protocol or 'TCP'}".lower().encode()]
    return not prefix or (bool(port_name) and labels[-len(prefix) :] == list(prefix))


def _record(name: Name, data: Rdata) -> Record:
    return Record(absolute(name), TTL_S, data)


def _pointer_record(name: Name, target: Name) -> Record:
    return _record(name, PTR(IN, RdataType.PTR, absolute(target)))


def _answer_with_type(records: Sequence[Record], type_: int) -> DnsAnswer:
    return DnsAnswer(Rcode.NOERROR, [record for record in records if type_ in (record.type, RdataType.ANY)])


def _answer_with_addresses(
    name: Name, addresses: Collection[bytes], type_: int, max_records: int
) -> DnsAnswer:
    if not addresses:
        return _NXDOMAIN
    lengths = [length for length, each in _TYPE_BY_LENGTH.items() if type_ in (each, RdataType.ANY)]
    chosen = _random_sample([each for each in addresses if len(each) in lengths], max_records)
    owner = absolute(name)
    records = [Record(owner, TTL_S, GenericRdata(IN, _TYPE_BY_LENGTH[len(each)], each)) for each in chosen]
    return DnsAnswer(Rcode.NOERROR, records)


def answer_outside_zone(name: Name, addresses: Collection[bytes], type_: int, max_records: int) -> DnsAnswer:
    """Answers for a route or a container. Without an SOA record, clients do not cache a negative answer."""
    return _answer_with_addresses(name, addresses, type_, max_records)._replace(authoritative=True)


def answer_with_pointer(name: Name, target: Name) -> DnsAnswer:
    return DnsAnswer(Rcode.NOERROR, [_pointer_record(name, target)], authoritative=True)


def alias_record(name: Name, target: Name) -> Record:
    return _record(name, CNAME(IN, RdataType.CNAME, absolute(target)))


def _random_sample(items: Collection[T], max_records: int) -> list[T]:
    return random.sample(list(items), min(len(items), max_records))


def parse_reverse_name(name: Name) -> bytes | None:
    """Returns the packed address that a name under in-addr.arpa or ip6.arpa stands for, or else None."""
    # The labels before the two of the suffix, in reverse order.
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
    return next(iter(pack_addresses([text.decode()])), None)


class _AliasIndex:
    """Finds the Services that have an alias. The index is built when a query first needs it."""

    def __init__(self, catalog: ServiceCatalog) -> None:
        self._catalog = catalog
        self._is_built = False
        # The names of the Services with each (namespace, alias). No set is empty.
        self._owners: dict[tuple[str, str], set[str]] = {}
        # The aliases of each Service that has any.
        self._aliases: dict[ServiceKey, list[str]] = {}

    def owners(self, namespace: str, alias: str) -> list[ServiceKey]:
        """Returns the keys of the Services that have an alias, sorted. `alias` is in lower case."""
        if not self._is_built:
            self._is_built = True
            for key in self._catalog.service_keys():
                self.service_changed(key)
        return [(namespace, name) for name in sorted(self._owners.get((namespace, alias), ()))]

    def service_changed(self, key: ServiceKey) -> list[str]:
        """Updates the index for a changed Service. Returns the Service's current and former aliases."""
        if not self._is_built:
            return []
        namespace, name = key
        before = self._aliases.pop(key, [])
        for alias in before:
            self._owners[namespace, alias].remove(name)
            if not self._owners[namespace, alias]:
                del self._owners[namespace, alias]
        service = self._catalog.service(key)
        aliases = [] if service is None else aliases_of(service)
        if aliases:
            self._aliases[key] = aliases
        for alias in aliases:
            self._owners.setdefault((namespace, alias), set()).add(name)
        return before + aliases
