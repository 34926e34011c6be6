"""Parses, validates and stores the cluster's IP address ranges and its DNS domain.

The settings come from the masters' flags, and are stored in the ServiceCIDR object `kubernetes`: the service
ranges in its spec, and everything else in its annotations.

The `parse_*` functions raise ValueError with a message for the user.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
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

from orchestra.objects import names
from orchestra.objects.pods.dns import DEFAULT_DOMAIN
from orchestra.objects.validation.addresses import FAMILIES, cidr_problem, ip_problem
from orchestra.pb import networking

Address = IPv4Address | IPv6Address
Network = IPv4Network | IPv6Network
# An inclusive range of addresses: the first and the last.
Span = tuple[Address, Address]

# The name of the default ServiceCIDR, and of the API server's Service in the namespace `default`.
KUBERNETES: Final = "kubernetes"
# Annotations of the default ServiceCIDR. They store the fields of `ClusterRanges`, except `services`.
POD_CIDRS: Final = "orchestra.dev/pod-cidrs"
POD_CIDR_LIMITS: Final = "orchestra.dev/pod-cidr-limits"
DOMAIN: Final = "orchestra.dev/cluster-domain"
POOL: Final = "orchestra.dev/load-balancer-pool"
# The previous values of POOL, kept while Services still have addresses from them. Otherwise such an address
# would look as if another load balancer controller, such as MetalLB, had assigned it.
FORMER_POOL: Final = "orchestra.dev/former-load-balancer-pool"
# Which traffic between nodes is encrypted. Without it, none is.
ENCRYPTION: Final = "orchestra.dev/encryption"
# The range of the mesh addresses. Unless a flag sets it, the masters choose it when they first need a mesh.
MESH_CIDR: Final = "orchestra.dev/mesh-cidr"
# "IPv4" or "IPv6": the IP family of the masters' addresses, and so of the Service `kubernetes`. It is absent
# if that is the primary family.
API_FAMILY: Final = "orchestra.dev/api-ip-family"

# The shortest and the longest allowed prefix length, by IP version.
_POD_PREFIXES: Final = {4: (8, 26), 6: (32, 112)}
_SERVICE_PREFIXES: Final = {4: (8, 29), 6: (32, 125)}
# A member takes two addresses of the lower half of the range, and there may be 500 members.
_MESH_PREFIXES: Final = {4: (8, 21)}
# Leaves room for SERVICE.NAMESPACE.svc in a DNS name.
_DOMAIN_CHARS_MAX: Final = 120
# Maps each special-purpose address block to its name in messages.
_SPECIAL: Final = {
    ip_network(block): label
    for label, blocks in {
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

    It holds either the stored settings, which all masters share, or the settings that one master's flags
    request. In the second case, a field is empty if its flag was not given.
    """

    # The pods and the Services each have one range for each IP family, the primary family first.
    pods: tuple[Network, ...] = ()
    services: tuple[Network, ...] = ()
    domain: str = ""
    # The addresses for LoadBalancer Services, in the syntax of `parse_pool`.
    pool: str = ""
    # Orchestra doubles a range in `pods` when it is full, as long as the result lies within these CIDRs.
    pod_limits: tuple[Network, ...] = ()
    # "off", "sites" or "all". A stored value of "" means "off".
    encryption: str = ""
    mesh: Network | None = None
    # The value of API_FAMILY, or "".
    api_family: str = ""

    @property
    def api_address(self) -> Address:
        """The cluster IP of the Service `kubernetes`, such as 10.96.0.1 for the range 10.96.0.0/12."""
        of_family = (each for each in self.services if f"IPv{each.version}" == self.api_family)
        return next(of_family, self.services[0])[1]

    def service_cidr(self) -> networking.ServiceCIDR:
        """Builds the ServiceCIDR `kubernetes` that stores these ranges."""
        cidr = networking.ServiceCIDR()
        cidr.metadata.name = KUBERNETES
        cidr.metadata.annotations.update({POD_CIDRS: comma_separated(self.pods), DOMAIN: self.domain})
        if self.pool:
            cidr.metadata.annotations[POOL] = self.pool
        if self.pod_limits:
            cidr.metadata.annotations[POD_CIDR_LIMITS] = comma_separated(self.pod_limits)
        if self.encryption:
            cidr.metadata.annotations[ENCRYPTION] = self.encryption
        if self.mesh is not None:
            cidr.metadata.annotations[MESH_CIDR] = str(self.mesh)
        if self.api_family:
            cidr.metadata.annotations[API_FAMILY] = self.api_family
        cidr.spec.cidrs.extend(map(str, self.services))
        return cidr


def ranges_of(default: networking.ServiceCIDR) -> ClusterRanges:
    """Reads the cluster's ranges from the ServiceCIDR `kubernetes`."""
    annotations = default.metadata.annotations
    return ClusterRanges(
        tuple(map(ip_network, split(annotations.get(POD_CIDRS, "")))),
        tuple(map(ip_network, default.spec.cidrs)),
        annotations.get(DOMAIN, ""),
        annotations.get(POOL, ""),
        tuple(map(ip_network, split(annotations.get(POD_CIDR_LIMITS, "")))),
        annotations.get(ENCRYPTION, ""),
        ip_network(annotations[MESH_CIDR]) if annotations.get(MESH_CIDR) else None,
        annotations.get(API_FAMILY, ""),
    )


def service_networks(cidrs: Iterable[networking.ServiceCIDR]) -> list[Network]:
    """Returns the ranges of all ServiceCIDRs, beginning with those of the default ServiceCIDR."""
    ordered = sorted(cidrs, key=lambda each: (each.metadata.name != KUBERNETES, each.metadata.name))
    return list(dict.fromkeys(ip_network(block) for each in ordered for block in each.spec.cidrs))


def split(text: str) -> list[str]:
    """Splits a comma-separated list into its items."""
    return [word.strip() for word in text.split(",") if word.strip()]


def comma_separated(networks: Iterable[Network]) -> str:
    """Joins ranges with commas, as flags and annotations spell them."""
    return ",".join(map(str, networks))


def special_use(network: Network) -> str:
    """Returns the kind of special addresses that a range overlaps, such as "loopback", or ""."""
    return next((label for block, label in _SPECIAL.items() if block.overlaps(network)), "")


def parse_pod_cidrs(words: Sequence[str]) -> tuple[Network, ...]:
    """Parses the cluster's pod ranges: one range, or one of each IP family."""
    return _parse_cidrs(words, _POD_PREFIXES)


def parse_service_cidrs(words: Sequence[str]) -> tuple[Network, ...]:
    """Parses the ranges of one ServiceCIDR: one range, or one of each IP family."""
    return _parse_cidrs(words, _SERVICE_PREFIXES)


def parse_mesh_cidr(text: str) -> Network:
    """Parses the range of the mesh addresses."""
    if ":" in text:
        raise ValueError("must be an IPv4 range such as 10.95.0.0/16")
    return _parse_cidrs([text], _MESH_PREFIXES)[0]


def parse_api_family(text: str) -> str:
    """Checks a value of API_FAMILY, and returns it."""
    if text not in ("", *FAMILIES):
        raise ValueError("must be IPv4 or IPv6")
    return text


def _parse_cidrs(words: Sequence[str], prefixes: dict[int, tuple[int, int]]) -> tuple[Network, ...]:
    """Parses one CIDR, or one of each IP family. `prefixes` has the allowed prefix lengths by IP version."""
    found = tuple(map(_parse_cidr, words))
    if not found or len({each.version for each in found}) < len(found):
        raise ValueError("must be one range, or an IPv4 and an IPv6 range")
    for each in found:
        shortest, longest = prefixes[each.version]
        if not shortest <= each.prefixlen <= longest:
            raise ValueError(f"{each} must have a prefix from /{shortest} to /{longest}")
        if label := special_use(each):
            raise ValueError(f"{each} has {label} addresses: use a private range")
    return found


def _parse_cidr(word: str) -> Network:
    # "%" would begin an IPv6 zone, as in fe80::%eth0.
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
    return [_parse_span(word) for word in split(text)]


def _parse_span(word: str) -> Span:
    if "/" in word:
        block = _parse_cidr(word)
        first = block[0]
        last = block[-1]
        # A pool such as 192.168.1.240/28 is normally cut from a larger subnet, so its first and last address
        # are ordinary host addresses. They are left out only if they look like a subnet's own address (ending
        # in .0, or in two zero bytes for IPv6) or like an IPv4 broadcast address (ending in .255).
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
        # Loopback addresses are allowed, for a cluster that runs on a single machine.
        label = special_use(part)
        if label and not part.is_loopback:
            raise ValueError(f"{word} has {label} addresses: use free addresses of the nodes' network")
    return first, last


def pool_networks(text: str) -> list[Network]:
    """Parses a load balancer pool, and returns CIDRs that cover exactly its addresses."""
    return [part for span in parse_pool(text) for part in summarize_address_range(*span)]


def range_conflict(ranges: ClusterRanges) -> str:
    """Returns a message if the ranges overlap or a service range lacks a pod range of its family, else ""."""
    pods = ("pod range", ranges.pods)
    services = ("service range", ranges.services)
    pool = ("load balancer pool", pool_networks(ranges.pool))
    mesh = ("mesh range", [] if ranges.mesh is None else [ranges.mesh])
    pairs = ((services, pods), (pool, pods), (pool, services), (mesh, pods), (mesh, services), (mesh, pool))
    for (label, blocks), (other, others) in pairs:
        for block in others:
            if any(block.overlaps(each) for each in blocks):
                return f"the {label} overlaps the {other} {block}: choose ranges that are apart"
    if ranges.pods:
        for block in ranges.services:
            if all(each.version != block.version for each in ranges.pods):
                return f"the service range {block} needs an IPv{block.version} pod range too"
    return ""
