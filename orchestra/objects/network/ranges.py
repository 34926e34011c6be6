"""The cluster's address ranges and DNS domain.

The ServiceCIDR `kubernetes` stores them: the Services' ranges in its spec, the rest in annotations. Parsers
raise ValueError with a sentence for the user.
"""

from collections.abc import Iterable, Sequence
from ipaddress import (
    IPv4Address,
    IPv4Network,
    IPv6Address,
    IPv6Network,
    ip_address,
    ip_network,
    summarize_address_range,
)
from typing import Final

from orchestra.base.records import dataclass
from orchestra.objects import names
from orchestra.objects.pods.dns import DEFAULT_DOMAIN
from orchestra.objects.validation.addresses import cidr_problem, ip_problem
from orchestra.pb import networking

Address = IPv4Address | IPv6Address
Network = IPv4Network | IPv6Network
# The first and the last address.
Span = tuple[Address, Address]

# The name of the default ServiceCIDR, and of the masters' own Service in the namespace `default`.
KUBERNETES: Final = "kubernetes"
POD_CIDRS: Final = "orchestra.dev/pod-cidrs"
POD_CIDR_LIMITS: Final = "orchestra.dev/pod-cidr-limits"
DOMAIN: Final = "orchestra.dev/cluster-domain"
POOL: Final = "orchestra.dev/load-balancer-pool"
# What the pool was before its last changes. It is there until every Service has left those addresses, and so
# tells them from the addresses that another controller has assigned.
FORMER_POOL: Final = "orchestra.dev/former-load-balancer-pool"

# The shortest and the longest prefix, by IP version.
_POD_PREFIXES: Final = {4: (8, 26), 6: (32, 112)}
_SERVICE_PREFIXES: Final = {4: (8, 29), 6: (32, 125)}
# Leaves room for SERVICE.NAMESPACE.svc in a DNS name.
_DOMAIN_CHARS_MAX: Final = 120
_SPECIAL: Final = {
    ip_network(block): what
    for what, blocks in {
        "loopback": "127.0.0.0/8 ::1/128",
        "link-local": "169.254.0.0/16 fe80::/10",
        "multicast": "224.0.0.0/4 ff00::/8",
        "reserved": "0.0.0.0/8 255.255.255.255/32 ::/128 ::ffff:0:0/96",
    }.items()
    for block in blocks.split()
}


@dataclass(frozen=True, slots=True)
class ClusterRanges:
    """The cluster's address ranges and DNS domain.

    It holds either what all masters have agreed on, or what one master's flags ask for. In the second case,
    an empty field accepts any value.
    """

    # The pods and the Services each have one range for each IP family, the primary family first.
    pods: tuple[Network, ...] = ()
    services: tuple[Network, ...] = ()
    domain: str = ""
    # The addresses for LoadBalancer Services, as `parse_pool` reads them.
    pool: str = ""
    # The ranges within which the pod ranges double when they are full.
    pod_limits: tuple[Network, ...] = ()

    @property
    def api_address(self) -> Address:
        """The cluster IP of the Service `kubernetes`."""
        return self.services[0][1]

    def service_cidr(self) -> networking.ServiceCIDR:
        """Builds the ServiceCIDR `kubernetes` that stores these ranges."""
        made = networking.ServiceCIDR()
        made.metadata.name = KUBERNETES
        made.metadata.annotations.update({POD_CIDRS: joined(self.pods), DOMAIN: self.domain})
        if self.pool:
            made.metadata.annotations[POOL] = self.pool
        if self.pod_limits:
            made.metadata.annotations[POD_CIDR_LIMITS] = joined(self.pod_limits)
        made.spec.cidrs.extend(map(str, self.services))
        return made


def ranges_of(default: networking.ServiceCIDR) -> ClusterRanges:
    """Reads the cluster's ranges from the ServiceCIDR `kubernetes`."""
    notes = default.metadata.annotations
    return ClusterRanges(
        tuple(map(ip_network, split(notes.get(POD_CIDRS, "")))),
        tuple(map(ip_network, default.spec.cidrs)),
        notes.get(DOMAIN, ""),
        notes.get(POOL, ""),
        tuple(map(ip_network, split(notes.get(POD_CIDR_LIMITS, "")))),
    )


def service_networks(cidrs: Iterable[networking.ServiceCIDR]) -> list[Network]:
    """The ranges of all ServiceCIDRs, the default one's first."""
    ordered = sorted(cidrs, key=lambda each: (each.metadata.name != KUBERNETES, each.metadata.name))
    return list(dict.fromkeys(ip_network(block) for each in ordered for block in each.spec.cidrs))


def split(text: str) -> list[str]:
    """Splits a comma-separated list into its items."""
    return [word.strip() for word in text.split(",") if word.strip()]


def joined(networks: Iterable[Network]) -> str:
    """Joins ranges with commas, the form in which a flag takes them."""
    return ",".join(map(str, networks))


def special_use(network: Network) -> str:
    """Returns the kind of special addresses that a range overlaps, such as "loopback", or ""."""
    return next((what for block, what in _SPECIAL.items() if block.overlaps(network)), "")


def parse_pod_cidrs(words: Sequence[str]) -> tuple[Network, ...]:
    """Parses the cluster's pod ranges: one range, or one of each IP family."""
    return _one_of_each_family(words, _POD_PREFIXES)


def parse_service_cidrs(words: Sequence[str]) -> tuple[Network, ...]:
    """Parses the ranges of one ServiceCIDR: one range, or one of each IP family."""
    return _one_of_each_family(words, _SERVICE_PREFIXES)


def _one_of_each_family(words: Sequence[str], prefixes: dict[int, tuple[int, int]]) -> tuple[Network, ...]:
    found = tuple(map(_network, words))
    if not found or len({each.version for each in found}) < len(found):
        raise ValueError("must be one range, or an IPv4 and an IPv6 range")
    for each in found:
        shortest, longest = prefixes[each.version]
        if not shortest <= each.prefixlen <= longest:
            raise ValueError(f"{each} must have a prefix from /{shortest} to /{longest}")
        if what := special_use(each):
            raise ValueError(f"{each} has {what} addresses: use a private range")
    return found


def _network(word: str) -> Network:
    if "%" in word or cidr_problem(word):
        raise ValueError(f'"{word[:64]}" is not a range such as 10.244.0.0/16 or fd00:10:244::/56')
    found = ip_network(word, strict=False)
    if found[0] != ip_address(word.partition("/")[0]):
        raise ValueError(f"{word} is not the start of its range: write {found}")
    return found


def parse_domain(text: str) -> str:
    """Checks the cluster's DNS domain, and returns it."""
    if len(text) > _DOMAIN_CHARS_MAX or any(map(names.dns_label, text.split("."))):
        raise ValueError(
            f"must be a DNS name in lower case of up to {_DOMAIN_CHARS_MAX} characters, such as "
            f"{DEFAULT_DOMAIN}"
        )
    return text


def parse_pool(text: str) -> list[Span]:
    """Parses the load balancer pool: CIDRs, ranges FIRST-LAST and single addresses, separated by commas."""
    return [_span(word) for word in split(text)]


def _span(word: str) -> Span:
    if "/" in word:
        block = _network(word)
        first = block[0]
        last = block[-1]
        # The CIDR is only a part of a LAN. So an end of it is left out only if it looks like the LAN's
        # network or broadcast address.
        if block.num_addresses > 2 and first.packed[-1] == 0 and (block.version == 4 or not first.packed[-2]):
            first += 1
        if block.num_addresses > 2 and last.packed[-1] == 0xFF and block.version == 4:
            last -= 1
    else:
        ends = [end.strip() for end in word.split("-", 1)]
        if any(map(ip_problem, ends)):
            raise ValueError(
                f'"{word[:96]}" is not an address, a CIDR or a range such as 192.168.1.240-192.168.1.250'
            )
        first = ip_address(ends[0])
        last = ip_address(ends[-1])
    if first.version != last.version or int(first) > int(last):
        raise ValueError(f"{word} must go from a lower to a higher address of one IP family")
    for part in summarize_address_range(first, last):
        # Loopback addresses serve a cluster on one machine.
        what = special_use(part)
        if what and not part.is_loopback:
            raise ValueError(f"{word} has {what} addresses: use free addresses of the nodes' network")
    return first, last


def pool_networks(text: str) -> list[Network]:
    """The addresses of a pool as ranges."""
    return [part for span in parse_pool(text) for part in summarize_address_range(*span)]


def conflict(ranges: ClusterRanges) -> str:
    """Why the ranges do not go together, "" if they do."""
    pods = ("pod range", ranges.pods)
    services = ("service range", ranges.services)
    pool = ("load balancer pool", pool_networks(ranges.pool))
    for (what, blocks), (other, others) in ((services, pods), (pool, pods), (pool, services)):
        for block in others:
            if any(block.overlaps(each) for each in blocks):
                return f"the {what} overlaps the {other} {block}: choose ranges that are apart"
    for block in ranges.services if ranges.pods else ():
        if all(each.version != block.version for each in ranges.pods):
            return f"the service range {block} needs an IPv{block.version} pod range too"
    return ""
