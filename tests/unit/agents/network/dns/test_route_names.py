"""Which host names of routes lead a VPN client to the proxy, given their public records."""

from ipaddress import ip_address, ip_network

import pytest
from dnslib import QTYPE, RCODE, RD, RR

from orchestra_agent.network.dns.messages import SERVFAIL, DnsAnswer, parse_name
from orchestra_agent.network.dns.route_names import leads_to_proxy
from orchestra_agent.network.exposure.clients import Clients
from orchestra_agent.network.proxy_link import RouteName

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
        ip for ip in map(ip_address, RECORDS.get(name, ())) if (ip.version == 4) == (question.type == QTYPE.A)
    ]
    records = [RR(name, question.type, rdata=RD(ip.packed)) for ip in ips]
    return DnsAnswer(RCODE.NOERROR if name in RECORDS else RCODE.NXDOMAIN, records)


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
