"""Chooses the IP addresses of a LoadBalancer Service.

The pool consists of *spans*, each of which is a pair of a first and a last address.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from ipaddress import ip_address

from orchestra.objects.network.ranges import Address, Span
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import core


@dataclass(frozen=True, slots=True)
class PoolObserved:
    """The pool of addresses and their use, from the point of view of one Service."""

    spans: Sequence[Span]
    # Names the other Service or the node that uses an address, as in "node worker-1". Returns "" for none.
    other_user_of: Callable[[Address], str]
    # Returns whether some Service requests an address as its loadBalancerIP.
    is_requested: Callable[[Address], bool]
    # For each IP version (4 or 6), the most recently assigned address of any Service.
    last_assigned: dict[int, Address]


def needs_pool_address(service: core.Service) -> bool:
    """Whether the Service needs a pool address: it has type LoadBalancer, and no loadBalancerClass."""
    return service.spec.type == "LoadBalancer" and not service.spec.loadBalancerClass


def parse_addresses(texts: Iterable[str]) -> list[Address]:
    """Parses the texts as IP addresses, and skips the invalid ones."""
    return [ip_address(text) for text in texts if text and ip_problem(text) is None]


def ingress_addresses(service: core.Service) -> list[Address]:
    """Returns the IP addresses in the Service's `status.loadBalancer.ingress`."""
    return parse_addresses(each.ip for each in service.status.loadBalancer.ingress)


def is_within(address: Address, spans: Iterable[Span]) -> bool:
    """Whether an address is in one of the spans."""
    return any(
        first.version == address.version and int(first) <= int(address) <= int(last) for first, last in spans
    )


def has_foreign_ingress(service: core.Service, own_spans: Sequence[Span]) -> bool:
    """Whether another controller has given the Service a host name, or an address outside `own_spans`.

    `own_spans` are the spans from which this controller may have assigned an address: those of the current
    `--load-balancer-pool`, and, after that flag was changed, those of its previous value.
    """
    addresses = ingress_addresses(service)
    has_entry_without_ip = len(addresses) < len(service.status.loadBalancer.ingress)
    if has_entry_without_ip:
        return True
    return not all(is_within(each, own_spans) for each in addresses)


def plan(service: core.Service, pool: PoolObserved) -> tuple[list[Address], str]:
    """Returns an address for each of the Service's IP families, and the reason if a family gets none.

    The Service keeps a current address if that is still in the pool, and `pool.other_user_of` names no other
    object for it.
    """
    spec = service.spec
    versions = [6 if family == "IPv6" else 4 for family in spec.ipFamilies]
    requested = parse_addresses([spec.loadBalancerIP])
    if spec.loadBalancerIP and not any(each.version in versions for each in requested):
        return (
            [],
            f'The loadBalancerIP "{spec.loadBalancerIP[:64]}" is no {" or ".join(spec.ipFamilies)} address',
        )
    chosen = []
    why = ""
    for version in versions:
        spans = [span for span in pool.spans if span[0].version == version]
        if requested and requested[0].version == version:
            if problem := _why_unusable(requested[0], spans, pool):
                why = f"The loadBalancerIP {requested[0]} {problem}: name another address, or leave it out"
            else:
                chosen += requested
            continue
        current = (
            each
            for each in ingress_addresses(service)
            if each.version == version and not _why_unusable(each, spans, pool)
        )
        free = (
            each
            for each in _round_robin(spans, pool.last_assigned.get(version))
            if not pool.other_user_of(each) and not pool.is_requested(each)
        )
        if address := next(current, None) or next(free, None):
            chosen.append(address)
        else:
            why = f"The pool has no free IPv{version} address: add some to --load-balancer-pool"
    return chosen, why


def _why_unusable(address: Address, spans: Sequence[Span], pool: PoolObserved) -> str:
    """Returns why the Service cannot have an address, as the end of a sentence, or "" if it can."""
    if not is_within(address, spans):
        return "is not in the load balancer pool"
    user = pool.other_user_of(address)
    return f"belongs to {user}" if user else ""


def _round_robin(spans: Sequence[Span], last: Address | None) -> Iterator[Address]:
    """Yields all addresses of the spans, beginning after the address `last` and wrapping around.

    So a freed address, to which clients may still connect, is reused as late as possible.
    """
    start = 0 if last is None else int(last) + 1
    for first, end in sorted(spans):
        yield from map(type(first), range(max(int(first), start), int(end) + 1))
    for first, end in sorted(spans):
        yield from map(type(first), range(int(first), min(int(end) + 1, start)))
