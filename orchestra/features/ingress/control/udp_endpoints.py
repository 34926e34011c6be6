"""Computes the EndpointSlices through which a Gateway's Service forwards UDP straight to a UDPRoute's pods.

It copies the ready endpoints of the route's backend Services. The weight of a backend is divided among its
endpoints, and is written into the slices' annotation ENDPOINT_WEIGHT.
"""

from collections.abc import Collection, Iterator, Sequence
from math import gcd
from typing import Final, NamedTuple

from orchestra.objects.network.endpoint_conditions import is_last_resort, is_ready
from orchestra.objects.network.endpoint_weights import SHARES_MAX
from orchestra.pb import discovery

# The most endpoints of one backend that get datagrams.
ENDPOINTS_MAX: Final = 250
# As in the slices of Kubernetes' own controller.
_ENDPOINTS_PER_SLICE: Final = 100
# The weights of a port's endpoints are rounded so that they add up to about this many shares per endpoint,
# within the bounds of _TOTAL_SHARES. More shares are more exact, but each is an entry in nftables.
_SHARES_PER_ENDPOINT: Final = 20
_TOTAL_SHARES: Final = (200, SHARES_MAX)


class UdpBackend(NamedTuple):
    """A port of a Service to which a UDPRoute forwards."""

    port_name: str
    weight: int
    # The EndpointSlices of the Service.
    slices: Collection[discovery.EndpointSlice]
    namespace: str = ""


class WeightedSlice(NamedTuple):
    # Identifies it among the slices of one port and IP family, even if its addresses or weight change.
    identity: tuple[int, ...]
    target_port: int
    addresses: Sequence[str]
    # The weight of each address.
    weight: int
    # The namespace of the backend.
    namespace: str


def weighted_slices(backends: Sequence[UdpBackend], family: str) -> Iterator[WeightedSlice]:
    """Yields the slices for one port of a Gateway, and for the IP family "IPv4" or "IPv6".

    The share of a backend without endpoints goes to the other backends.
    """
    endpoints = {index: _endpoints(backend, family) for index, backend in enumerate(backends)}
    endpoints = {index: found for index, found in endpoints.items() if found}
    fewest, most = _TOTAL_SHARES
    total_shares = min(max(_SHARES_PER_ENDPOINT * sum(map(len, endpoints.values())), fewest), most)
    total_weight = sum(backends[index].weight for index in endpoints)
    weights = {
        index: max(round(total_shares * backends[index].weight / total_weight / len(found)), 1)
        for index, found in endpoints.items()
    }
    divisor = gcd(*weights.values())
    for index, found in endpoints.items():
        weight = weights[index] // divisor
        size = min(_ENDPOINTS_PER_SLICE, SHARES_MAX // weight)
        for target_port in sorted({port for _, port in found}):
            addresses = [address for address, port in found if port == target_port]
            for number, start in enumerate(range(0, len(addresses), size)):
                identity = index, target_port, number
                part = addresses[start : start + size]
                yield WeightedSlice(identity, target_port, part, weight, backends[index].namespace)


def _endpoints(backend: UdpBackend, family: str) -> list[tuple[str, int]]:
    """Returns the address and port of each ready endpoint, or else of the terminating ones that serve."""
    listed = [
        (endpoint, port.port)
        for endpoint_slice in backend.slices
        if endpoint_slice.addressType == family
        for port in endpoint_slice.ports
        if port.name == backend.port_name and port.protocol == "UDP" and port.port
        for endpoint in endpoint_slice.endpoints
        if endpoint.addresses
    ]
    ready = {(endpoint.addresses[0], port) for endpoint, port in listed if is_ready(endpoint)}
    usable = ready or {(endpoint.addresses[0], port) for endpoint, port in listed if is_last_resort(endpoint)}
    return sorted(usable)[:ENDPOINTS_MAX]
