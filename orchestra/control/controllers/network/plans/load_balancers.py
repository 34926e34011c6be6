"""Chooses the addresses of a LoadBalancer Service from the cluster's pool."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from ipaddress import ip_address

from orchestra.base.records import dataclass
from orchestra.objects.network.ranges import Address, Span
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import core


@dataclass(frozen=True, slots=True)
class PoolObserved:
    """The pool of addresses and their use, from the point of view of one Service."""

    spans: Sequence[Span]
    # Returns what else uses an address, or "" if nothing does.
    user_of: Callable[[Address], str]
    # Tells whether some Service names an address as its loadBalancerIP.
    is_wished: Callable[[Address], bool]
    # The address that was assigned last, by IP version.
    last: dict[int, Address]


def is_ours(service: core.Service) -> bool:
    """Whether the Service is to have an address of the pool."""
    return service.spec.type == "LoadBalancer" and not service.spec.loadBalancerClass


def parsed(texts: Iterable[str]) -> list[Address]:
    """Parses the texts as IP addresses, and skips the invalid ones."""
    return [ip_address(text) for text in texts if text and not ip_problem(text)]


def ingress_of(service: core.Service) -> list[Address]:
    """The addresses in the Service's status."""
    return parsed(each.ip for each in service.status.loadBalancer.ingress)


def is_within(address: Address, spans: Iterable[Span]) -> bool:
    """Whether an address is in one of the spans."""
    return any(
        first.version == address.version and int(first) <= int(address) <= int(last) for first, last in spans
    )


def has_foreign_ingress(service: core.Service, own: Sequence[Span]) -> bool:
    """Whether another controller has given the Service a host name, or an address that is not in `own`."""
    addresses = ingress_of(service)
    if len(addresses) < len(service.status.loadBalancer.ingress):
        return True
    return not all(is_within(each, own) for each in addresses)


def plan(service: core.Service, pool: PoolObserved) -> tuple[list[Address], str]:
    """Returns an address for each of the Service's IP families, and the reason if one gets none.

    The Service keeps the addresses that it has, where it may.
    """
    spec = service.spec
    versions = [6 if family == "IPv6" else 4 for family in spec.ipFamilies]
    wished = parsed([spec.loadBalancerIP])
    if spec.loadBalancerIP and not any(each.version in versions for each in wished):
        return (
            [],
            f'The loadBalancerIP "{spec.loadBalancerIP[:64]}" is no {" or ".join(spec.ipFamilies)} address',
        )
    chosen = []
    why = ""
    for version in versions:
        spans = [span for span in pool.spans if span[0].version == version]
        if wished and wished[0].version == version:
            if problem := _problem(wished[0], spans, pool):
                why = f"The loadBalancerIP {wished[0]} {problem}: name another address, or leave it out"
            else:
                chosen += wished
            continue
        held = (
            each
            for each in ingress_of(service)
            if each.version == version and not _problem(each, spans, pool)
        )
        free = (
            each
            for each in _round(spans, pool.last.get(version))
            if not pool.user_of(each) and not pool.is_wished(each)
        )
        if address := next(held, None) or next(free, None):
            chosen.append(address)
        else:
            why = f"The pool has no free IPv{version} address: add some to --load-balancer-pool"
    return chosen, why


def _problem(address: Address, spans: Sequence[Span], pool: PoolObserved) -> str:
    if not is_within(address, spans):
        return "is not in the load balancer pool"
    user = pool.user_of(address)
    return f"belongs to {user}" if user else ""


def _round(spans: Sequence[Span], last: Address | None) -> Iterator[Address]:
    """Yields all addresses of the pool, beginning after `last`.

    So an address that was just freed, which clients may still call, is reused late.
    """
    start = 0 if last is None else int(last) + 1
    for first, end in sorted(spans):
        yield from map(type(first), range(max(int(first), start), int(end) + 1))
    for first, end in sorted(spans):
        yield from map(type(first), range(int(first), min(int(end) + 1, start)))
