"""A node with both IP families, and frontends that often collide."""

from ipaddress import ip_address, ip_network

from orchestra_agent.network.addressing.layout import FamilyRanges, KernelNames, NetworkLayout
from orchestra_agent.network.services.endpoints import Address
from orchestra_agent.network.services.frontends import NatFrontend, NatTarget, Rank

LAYOUT = NetworkLayout(
    KernelNames(4711),
    "n1",
    ip_address("192.168.7.1"),
    (
        FamilyRanges(ip_network("10.244.1.0/24"), ip_network("10.244.0.0/16"), (ip_network("10.96.0.0/16"),)),
        FamilyRanges(ip_network("fd01:0:0:1::/64"), ip_network("fd01::/56"), (ip_network("fd02::/112"),)),
    ),
)


def random_targets(chance):
    found = {}
    for _ in range(chance.randint(0, 4)):
        ip = ip_address(chance.choice(("10.96.0.9", "192.168.7.9", "fd02::9", "fd07::9")))
        family, protocol = LAYOUT.family(ip.version), chance.choice((6, 17, 132))
        for from_outside in chance.choice(((False,), (False, True))):
            numbers = chance.sample(range(2, 9), chance.randint(0, 5))
            found[NatFrontend(ip, protocol, 80, from_outside)] = NatTarget(
                chance.choice((Rank.CLUSTER_IP, Rank.LOAD_BALANCER, Rank.EXTERNAL_IP)),
                tuple(Address(str(family.node_cidr[number]), 8080) for number in numbers),
                chance.choice((0, 0, 5, 86400)),
                chance.choice(
                    (None, None, (), (family.cluster_cidr, family.node_cidr, *family.service_cidrs))
                ),
                is_private=chance.random() < 0.5,
            )
    return found
