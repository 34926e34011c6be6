"""Finds and queries the authoritative DNS servers of a name, to see what an ACME server will see.

It follows CNAME records, and checks that a challenge's TXT record has propagated. It does not ask the
machine's resolver for these records: a resolver caches their absence, and at home it often has its own
version of the zone (split-horizon DNS). Instead it follows the delegations from the top-level domain down, as
the CA's resolver does.

Names are in lower case, without the final dot.
"""

import contextlib
import ipaddress
import time
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.query
import dns.rcode
import dns.rdatatype
import dns.resolver
from dns.rdatatype import RdataType

from orchestra.features.ingress.control.certificates.dns01.contract import DnsError
from orchestra.features.ingress.model.dns01.dns_zones import parse_server
from orchestra.objects.network.private_hosts import is_in_domain

_QUERY_SECONDS: Final = 2
# After this time, an operation sends no further query, and treats the remaining servers as unreachable.
_OPERATION_SECONDS: Final = 60
_SERVERS_MAX: Final = 8
# How many servers of a parent zone are tried. If none of them answers, port 53 is probably blocked.
_PARENT_SERVERS_MAX: Final = 3
_CNAMES_MAX: Final = 8


class Server(NamedTuple):
    """A DNS server."""

    # A host name or an IP address.
    host: str
    port: int
    # The addresses that the parent zone has sent along with the host name (glue records), if any.
    glue: tuple[str, ...] = ()
    # Whether an administrator has named it. It may then be a resolver, whose answers are not authoritative.
    is_configured: bool = False


def _text(name: dns.name.Name) -> str:
    return name.to_text(omit_final_dot=True).lower()


class NameServers:
    """The queries of one operation.

    zone: the zone that holds the challenge's record.
    configured: the servers that an administrator has named for the zone, as HOST or HOST:PORT.
    primary: the server that gets the zone's dynamic updates, or "". It is asked if the zone is not public.
    resolver: replaces the machine's resolver.
    port: the port of the servers that NS records name.
    """

    def __init__(
        self,
        zone: str,
        configured: Sequence[str],
        primary: str = "",
        resolver: dns.resolver.Resolver | None = None,
        port: int = 53,
    ) -> None:
        self._zone = zone
        self._configured = [Server(*parse_server(each), is_configured=True) for each in configured]
        self._primary = [Server(*parse_server(primary))] if primary else []
        self._resolver = resolver
        self._port = port
        self._deadline = time.monotonic() + _OPERATION_SECONDS

    def record_name(self, host: str) -> str:
        """Returns the name that must get the TXT record for a host. Raises: DnsError.

        That is _acme-challenge.HOST, or the end of the CNAME records that delegate this name elsewhere.
        """
        first = f"_acme-challenge.{host.removeprefix('*.')}"
        name = first
        for _ in range(_CNAMES_MAX):
            target = self._cname_target(name)
            # A record such as `*.example.org CNAME home.example.net` also matches the challenge's name, but
            # delegates nothing: the TXT record will override it. It matches any sibling of that name, too.
            if target and is_in_domain(name, self._zone):
                sibling = f"_orchestra-wildcard-probe.{name.partition('.')[2]}"
                if self._cname_target(sibling) == target:
                    target = ""
            if not target:
                break
            name = target
        else:
            raise DnsError(f"{first} leads through more than {_CNAMES_MAX - 1} CNAME records")
        if is_in_domain(name, self._zone):
            return name
        if name == first:
            raise DnsError(f"{first} needs a CNAME record that points to a name in the zone")
        raise DnsError(
            f"a CNAME record leads from {first} to {name}, outside of the zone: add the zone of that name "
            f"with `orchestra certificate dns add ZONE --domains={host.removeprefix('*.')}`"
        )

    def servers_lacking(self, name: str, value: str) -> list[str] | None:
        """Returns the servers that do not show a TXT record yet, or None if no server answers."""
        is_shown = {}
        for server in self._configured or self._authoritative_servers(name):
            response = self._query(server, name, dns.rdatatype.TXT)
            if response is not None and self._is_answer(server, response):
                is_shown[server] = any(
                    b"".join(record.strings) == value.encode()
                    for rrset in response.answer
                    if rrset.rdtype == dns.rdatatype.TXT
                    for record in rrset
                )
        return [server.host for server, shown in is_shown.items() if not shown] if is_shown else None

    @staticmethod
    def _is_answer(server: Server, response: dns.message.Message) -> bool:
        """Whether a response is more than a referral, or the answer of a router that intercepts port 53."""
        is_resolved = server.is_configured and response.flags & dns.flags.RA
        return bool(is_resolved or response.flags & dns.flags.AA)

    def _cname_target(self, name: str) -> str:
        """Returns the target of a name's CNAME record, or ""."""
        response = self._first_answer(self._configured, name)
        if response is None and not (self._configured and is_in_domain(name, self._zone)):
            response = self._first_answer(self._authoritative_servers(name), name)
        if response is None:
            return next(iter(self._resolve(name, dns.rdatatype.CNAME)), "")
        for rrset in response.answer:
            if rrset.rdtype == dns.rdatatype.CNAME and _text(rrset.name) == name:
                return _text(rrset[0].target)
        return ""

    def _first_answer(self, servers: Sequence[Server], name: str) -> dns.message.Message | None:
        for server in servers:
            response = self._query(server, name, dns.rdatatype.CNAME)
            if response is not None and self._is_answer(server, response):
                return response
        return None

    def _authoritative_servers(self, name: str) -> list[Server]:
        """Returns the servers of the zone that contains a name, or none if they cannot be found."""
        delegated_zone = name.rpartition(".")[2]
        servers = self._named_by_resolver(delegated_zone)
        if not servers:
            return self._private_servers(name)
        # Each referral leads to a zone with a longer name, so this loop ends.
        while True:
            queries = (self._query(each, name, dns.rdatatype.CNAME) for each in servers[:_PARENT_SERVERS_MAX])
            response = next((each for each in queries if each is not None), None)
            if response is None:
                return []
            if response.flags & dns.flags.AA:
                is_registered = "." in delegated_zone or response.rcode() != dns.rcode.NXDOMAIN
                return servers if is_registered else self._private_servers(name)
            referral = next((each for each in response.authority if each.rdtype == dns.rdatatype.NS), None)
            child_zone = "" if referral is None else _text(referral.name)
            if (
                referral is None
                or len(child_zone) <= len(delegated_zone)
                or not is_in_domain(name, child_zone)
            ):
                return []
            delegated_zone = child_zone
            glue = self._glue(response)
            hosts = sorted(_text(record.target) for record in referral)[:_SERVERS_MAX]
            servers = [Server(host, self._port, glue.get(host, ())) for host in hosts]

    @staticmethod
    def _glue(response: dns.message.Message) -> Mapping[str, tuple[str, ...]]:
        """Returns the addresses in a referral by the server's name, IPv4 first."""
        glue: dict[str, tuple[str, ...]] = {}
        for rrset in sorted(response.additional, key=lambda each: each.rdtype):
            if rrset.rdtype in (dns.rdatatype.A, dns.rdatatype.AAAA):
                host = _text(rrset.name)
                glue[host] = (*glue.get(host, ()), rrset[0].address)
        return glue

    def _private_servers(self, name: str) -> list[Server]:
        """Returns the servers of a name that the internet does not know, and only a private CA certifies."""
        if self._primary and is_in_domain(name, self._zone):
            return self._primary
        while "." in name:
            name = name.partition(".")[2]
            if servers := self._named_by_resolver(name):
                return servers
        return []

    def _named_by_resolver(self, zone: str) -> list[Server]:
        return [Server(host, self._port) for host in self._resolve(zone, dns.rdatatype.NS)[:_SERVERS_MAX]]

    def _resolve(self, name: str, rdtype: RdataType) -> list[str]:
        """Asks the machine's resolver for names or addresses. A failure gives the same as no records."""
        if time.monotonic() > self._deadline:
            return []
        try:
            resolver = self._resolver or dns.resolver.get_default_resolver()
            answer = resolver.resolve(f"{name}.", rdtype, lifetime=2 * _QUERY_SECONDS)
        except dns.exception.DNSException:
            return []
        return sorted(record.to_text().lower().removesuffix(".") for record in answer)

    def _addresses(self, server: Server) -> Sequence[str]:
        with contextlib.suppress(ValueError):
            return [str(ipaddress.ip_address(server.host))]
        return server.glue or [
            address
            for rdtype in (dns.rdatatype.A, dns.rdatatype.AAAA)
            for address in self._resolve(server.host, rdtype)[:1]
        ]

    def _query(self, server: Server, name: str, rdtype: RdataType) -> dns.message.Message | None:
        """Returns a server's response, or None if it fails at all its addresses."""
        flags = dns.flags.RD if server.is_configured else 0
        query = dns.message.make_query(f"{name}.", rdtype, use_edns=0, flags=flags)
        for address in self._addresses(server):
            # TCP is the second try, after a lost or truncated datagram.
            for send in (dns.query.udp, dns.query.tcp):
                if time.monotonic() > self._deadline:
                    return None
                try:
                    response = send(query, address, _QUERY_SECONDS, server.port)
                except (dns.exception.DNSException, OSError, EOFError):
                    continue
                is_complete = not response.flags & dns.flags.TC
                if is_complete and response.rcode() in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN):
                    return response
        return None
