"""Describes the sites of a test network, and computes their addresses and their routers' nftables rules.

`network.py` builds what is described here. Each site has one link to the internet. The link has a subnet of
its own from a range for documentation, so no two sites are neighbours.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Network

_LINK_SUBNETS = list(IPv4Network("198.51.100.0/24").subnets(new_prefix=29))[1:]
# The first host of a link's subnet is the internet's router. The site has one of the others.
_PUBLIC_ADDRESSES_PER_SITE = 5
# The host number of a private network's first machine. The router has the number 1.
_FIRST_MACHINE = 11
# A device's name has at most 15 characters, and ours begin with "port-".
_NAME_LENGTH_MAX = 10


@dataclass(frozen=True)
class PublicMachine:
    """A machine whose own device has a public address. It is a site of the same name."""

    name: str


@dataclass(frozen=True)
class CloudVm:
    """A machine with a private address, behind 1:1 NAT without a firewall. It is a site of the same name."""

    name: str
    subnet: str = "172.31.0.0/24"


@dataclass(frozen=True)
class Lan:
    """Machines behind a home router, which masquerades them and drops unsolicited packets."""

    name: str
    machines: Sequence[str]
    subnet: str = "192.168.1.0/24"
    # Symmetric NAT picks a random source port for each destination. Otherwise the router keeps the port if
    # it is free.
    symmetric: bool = False
    # Whether the LAN's own machines also reach the forwarded ports at the public address.
    hairpin: bool = False


Site = PublicMachine | CloudVm | Lan


def machines_of(site: Site) -> Sequence[str]:
    """Returns the names of a site's machines."""
    return site.machines if isinstance(site, Lan) else (site.name,)


def link_subnets(sites: Sequence[Site]) -> dict[str, IPv4Network]:
    """Returns the subnet of each site's link, by the site's name. Raises: ValueError for unusable sites."""
    if len(sites) > len(_LINK_SUBNETS):
        raise ValueError(f"a network has at most {len(_LINK_SUBNETS)} sites")
    names = [machine for site in sites for machine in machines_of(site)]
    names += [site.name for site in sites if isinstance(site, Lan)]
    for name in names:
        if names.count(name) > 1:
            raise ValueError(f"several machines or sites have the name {name!r}")
        if len(name) > _NAME_LENGTH_MAX:
            raise ValueError(f"the name {name!r} has more than {_NAME_LENGTH_MAX} characters")
    return {site.name: subnet for site, subnet in zip(sites, _LINK_SUBNETS, strict=False)}


def public_address(link: IPv4Network, changes: int = 0) -> str:
    """Returns a site's public address after it has changed so many times. The addresses repeat."""
    return str(link[2 + changes % _PUBLIC_ADDRESSES_PER_SITE])


def machine_addresses(site: Site, link: IPv4Network) -> dict[str, str]:
    """Returns the address on the device of each of a site's machines."""
    if isinstance(site, PublicMachine):
        return {site.name: public_address(link)}
    subnet = IPv4Network(site.subnet)
    return {name: str(subnet[number]) for number, name in enumerate(machines_of(site), _FIRST_MACHINE)}


def router_rules(site: CloudVm | Lan, forwarded: Mapping[tuple[str, int], str]) -> str:
    """Returns the whole ruleset of a site's router, whose devices are `wan` and `lan`.

    Args:
        site: The site.
        forwarded: The ADDRESS:PORT to which each (protocol, public port) is forwarded.
    """
    if isinstance(site, CloudVm):
        machine = IPv4Network(site.subnet)[_FIRST_MACHINE]
        inbound = [f"ip daddr != {site.subnet} fib daddr type local dnat to {machine}"]
        # As at the large providers, the machine reaches its own public address too.
        hairpin = "iifname lan oifname lan snat to ct original ip daddr"
    else:
        hairpin = "iifname lan oifname lan ct status dnat masquerade" if site.hairpin else ""
        arrives = f"ip daddr != {site.subnet} fib daddr type local" if site.hairpin else "iifname wan"
        inbound = [
            f"{arrives} {protocol} dport {port} dnat to {target}"
            for (protocol, port), target in forwarded.items()
        ]
    masquerade = "masquerade fully-random" if isinstance(site, Lan) and site.symmetric else "masquerade"
    # A packet that the input chain drops leaves no conntrack entry. If it were accepted, its entry would take
    # the public port, and NAT hole punching would fail as it does not on real routers.
    return f"""
        flush ruleset
        table ip router {{
            chain prerouting {{
                type nat hook prerouting priority dstnat
                {"; ".join(inbound)}
            }}
            chain postrouting {{
                type nat hook postrouting priority srcnat
                oifname wan {masquerade}
                {hairpin}
            }}
            chain input {{
                type filter hook input priority filter
                iifname wan ct state != {{ established, related }} drop
            }}
            chain forward {{
                type filter hook forward priority filter
                ct state invalid drop
                ct status dnat accept
                iifname wan ct state new drop
            }}
        }}
    """
