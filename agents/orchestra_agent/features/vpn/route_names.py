"""Decides whether a client of the VPN gets the proxy's address for the host name of a route.

A route's author chooses its host name freely. So the gateway never takes a name that public DNS gives to
another machine. Otherwise any namespace could capture its administrators' traffic to the internet.
"""

import asyncio
from collections.abc import Iterable
from ipaddress import ip_address
from typing import Final

from dns.rcode import Rcode
from dns.rdatatype import RdataType

from orchestra.linux.ip import Ip
from orchestra.objects.network.private_hosts import is_private_host
from orchestra.objects.network.sites import is_dns_name, is_private
from orchestra_agent.network.dns.messages import DnsAnswer, DnsQuestion, Name, parse_name
from orchestra_agent.network.dns.proxy_link import Ask, RouteName
from orchestra_agent.network.exposure.clients import Clients

_TYPES: Final = (RdataType.A, RdataType.AAAA)


async def leads_to_proxy(name: Name, route: RouteName, clients: Clients, ask: Ask) -> bool:
    """Whether a name resolves to the proxy, instead of the answer that `ask` gets from upstream DNS."""
    if is_private_host(b".".join(name).decode("latin-1")):
        return True
    answers = await _address_answers(name, ask)
    if any(each.code not in (Rcode.NOERROR, Rcode.NXDOMAIN) for each in answers):
        return False
    public = {ip for ip in _addresses(answers) if not is_private(ip)}
    if not public:
        return True
    if not route.is_private:
        # The route answers at its public address, which may also have other ports, such as SSH.
        return False
    foreign = set(filter(clients.is_stranger, public))
    for host in route.gateway_hosts:
        if not is_dns_name(host):
            foreign = {ip for ip in foreign if str(ip) != host}
        elif foreign:
            foreign -= _addresses(await _address_answers(parse_name(host), ask))
    return not foreign


async def _address_answers(name: Name, ask: Ask) -> list[DnsAnswer]:
    return await asyncio.gather(*(ask(DnsQuestion(name, each)) for each in _TYPES))


def _addresses(answers: Iterable[DnsAnswer]) -> set[Ip]:
    records = (record for answer in answers for record in answer.records if record.type in _TYPES)
    packed = (record.data.to_generic().data for record in records)
    return {ip_address(each) for each in packed if len(each) in (4, 16)}
