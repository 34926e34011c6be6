"""The flags of `orchestra master` that give all masters one common address.

That address is a virtual IP that moves between the masters, a DNS name, or a load balancer. A kubeconfig can
then name a single server and still survive the loss of a master.
"""

from dataclasses import replace
from ipaddress import ip_address
from typing import Final

from orchestra.base.addresses import host_port
from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.master.settings import MasterSettings, host_of
from orchestra.objects.names import dns_subdomain
from orchestra.objects.network.ranges import pool_networks

# One of each IP family.
_VIRTUAL_IPS_MAX: Final = 2


def parse_virtual_ips(values: list[str]) -> tuple[str, ...]:
    """Returns the addresses of --virtual-ip in their canonical form. Raises: UsageError."""
    found = []
    for word in values:
        try:
            ip = ip_address(word)
        except ValueError:
            raise UsageError(
                f'--virtual-ip takes IP addresses without a prefix length or a port; got "{word}"'
            ) from None
        is_special = ip.is_loopback or ip.is_multicast or ip.is_unspecified or ip.is_link_local
        # A "%" starts an IPv6 zone, as in fe80::1%eth0.
        if is_special or "%" in word or getattr(ip, "ipv4_mapped", None):
            raise UsageError(
                f"--virtual-ip: {word} cannot move: choose an unused address of the masters' network"
            )
        found.append(str(ip))
    if len(set(found)) > _VIRTUAL_IPS_MAX:
        raise UsageError(f"--virtual-ip takes at most {_VIRTUAL_IPS_MAX} addresses")
    return tuple(dict.fromkeys(found))


def parse_cluster_address(text: str) -> tuple[str, int]:
    """Returns the host of --cluster-address, and its port or 0. Raises: UsageError."""
    invalid = UsageError(f'--cluster-address takes HOST or HOST:PORT, such as api.example.com; got "{text}"')
    host = text
    port = 0
    if text.count(":") == 1 or "]:" in text:
        host, _, digits = text.rpartition(":")
        if not (digits.isascii() and digits.isdecimal() and len(digits) < 6 and 0 < int(digits) < 65536):
            raise invalid
        port = int(digits)
    try:
        ip = ip_address(host.removeprefix("[").removesuffix("]"))
    except ValueError:
        name = host.lower()
        if dns_subdomain(name) or name.rpartition(".")[2].isdecimal():
            raise invalid from None
        return name, port
    if ip.is_unspecified or ip.is_multicast or "%" in host:
        raise invalid
    return str(ip), port


FLAGS = (
    Flag(
        "virtual-ip",
        "An unused address of the masters' network, or one of each IP family. One ready master holds it at a "
        "time and serves the API there. Give all masters the same value.",
        type="list",
        check=parse_virtual_ips,
    ),
    Flag(
        "cluster-address",
        "The server address that is written into kubeconfigs: a DNS name of all masters, or a load balancer "
        "(HOST[:PORT]; default: --virtual-ip). Give all masters the same value.",
        check=parse_cluster_address,
    ),
)


def with_addresses(settings: MasterSettings, virtual_ip: list[str], cluster_address: str) -> MasterSettings:
    """Adds both flags to the settings, and their hosts to the names in the API's TLS certificate.

    Raises: UsageError.
    """
    virtual_ips = parse_virtual_ips(virtual_ip)
    if not virtual_ips and not cluster_address:
        return settings
    own_port = settings.listen.rpartition(":")[2]
    if settings.listen.startswith("unix:") or not int(own_port):
        raise UsageError("--virtual-ip and --cluster-address need a fixed TCP port in --listen")
    # This master's listening address, its address for other machines, and those in --initial-cluster.
    master_addresses = (settings.listen, settings.advertise, *settings.initial_cluster.values())
    for ip in virtual_ips:
        if ip in (host_of(each).strip("[]") for each in master_addresses):
            raise UsageError(f"--virtual-ip: {ip} is the address of a master: choose an unused one")
        load_balancer_cidrs = pool_networks(settings.ranges.pool)
        if any(ip_address(ip) in cidr for cidr in load_balancer_cidrs):
            raise UsageError(f"--virtual-ip: {ip} is in --load-balancer-pool, so a Service could get it too")
    host, port = parse_cluster_address(cluster_address) if cluster_address else (virtual_ips[0], 0)
    return replace(
        settings,
        virtual_ips=virtual_ips,
        cluster_address=host_port(host, port or int(own_port)),
        tls_names=tuple(dict.fromkeys((*settings.tls_names, host, *virtual_ips))),
    )
