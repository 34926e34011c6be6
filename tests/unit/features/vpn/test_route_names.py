"""Which host names of routes lead a VPN client to the proxy, given their public records."""

from ipaddress import ip_address, ip_network

import pytest
from dns.rcode import Rcode
from dns.rdata import GenericRdata
from dns.rdataclass import IN
from dns.rdatatype import RdataType

from orchestra_agent.features.vpn.route_names import leads_to_proxy
from orchestra_agent.network.dns.messages import SERVFAIL, DnsAnswer, Record, absolute, parse_name
from orchestra_agent.network.dns.proxy_link import RouteName
from orchestra_agent.network.exposure.clients import Clients

NODE = "198.51.100.1"
RECORDS = {
    "lan.org": ["192.168.1.5"],
    "node.org": [NODE],
    "forwarded.org": ["198.51.100.2"],
    "dynamic.org": ["198.51.100.3"],
    "router.org": ["198.51.100.3"],
    "bank.org": ["203.0.113.1"],
    "bank6.org": ["2001:db8::1"],
    "mixed.org": [NODE, "2001:db8::1"],
    "bank.home.arpa": ["203.0.113.1"],
}


async def ask(question):
    name = b".".join(question.name).decode()
    if name.startswith("silent."):
        return SERVFAIL
    ips = [
        ip
        for ip in map(ip_address, RECORDS.get(name, ()))
        if (ip.version == 4) == (question.type == RdataType.A)
    ]
    records = [Record(absolute(name), 0, GenericRdata(IN, question.type, ip.packed)) for ip in ips]
    return DnsAnswer(Rcode.NOERROR if name in RECORDS else Rcode.NXDOMAIN, records)


@pytest.mark.parametrize(
    ("name", "if_private", "if_public"),
    [
        ("bank.home.arpa", True, True),
        ("silent.home.arpa", True, True),
        ("missing.org", True, True),
        ("lan.org", True, True),
        ("node.org", True, False),
        ("forwarded.org", True, False),
        ("dynamic.org", True, False),
        ("bank.org", False, False),
        ("bank6.org", False, False),
        ("mixed.org", False, False),
        ("silent.org", False, False),
    ],
)
async def test_a_route_takes_no_name_that_leads_elsewhere(name, if_private, if_public):
    clients = Clients(cluster=(ip_network(NODE),))
    for is_private, expected in ((True, if_private), (False, if_public)):
        route = RouteName((bytes(4),), is_private, frozenset(["198.51.100.2", "router.org"]))
        assert await leads_to_proxy(parse_name(name), route, clients, ask) == expected
