"""Checks the addresses in a master's flags, and has the flags that give all masters one common address.

The common address is a virtual IP that moves between the masters, a DNS name, or a load balancer. A
kubeconfig can then name a single server and still survive the loss of a master.
"""

from dataclasses import replace
from ipaddress import ip_address
from typing import Final

from orchestra.aio.rpc.channel import check_address
from orchestra.base.addresses import host_port
from orchestra.base.errors import UsageError
from orchestra.cli.flags import Flag
from orchestra.master.settings import MasterSettings, host_of, is_wildcard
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


def valid_address(flag: str, address: str) -> str:
    try:
        return check_address(address)
    except UsageError as error:
        raise UsageError(f"{flag}: {error}") from None


def reachable_address(flag: str, address: str) -> str:
    """Validates and returns an address that other machines connect to."""
    valid_address(flag, address)
    if is_wildcard(address):
        raise UsageError(f"{flag}: {address} cannot be connected to: use an address of the machine")
    if address.endswith(":0"):
        raise UsageError(f"{flag}: {address} has no port")
    return address


def initial_cluster(words: list[str]) -> dict[str, str]:
    """Parses --initial-cluster, and returns the peer address of each master by name. Raises: UsageError."""
    found: dict[str, str] = {}
    for word in words:
        name, equals, address = word.partition("=")
        if not equals or not name:
            raise UsageError(f'--initial-cluster takes NAME=HOST:PORT pairs, got "{word}"')
        if name in found:
            raise UsageError(f"--initial-cluster names {name} twice")
        name_problem = dns_subdomain(name)
        if name_problem:
            raise UsageError(f'--initial-cluster: "{name}" is not a valid name')
        address = reachable_address("--initial-cluster", address)
        other = next((known for known, known_address in found.items() if known_address == address), "")
        if other:
            raise UsageError(f"--initial-cluster gives {other} and {name} the same address {address}")
        found[name] = address
    return found
