"""Allocates the addresses of a node's pods from the node's range. Pure.

A pod gets a number, which is its offset in the range of each IP family. Nothing is written to disk here, so
no address can leak: each pod keeps its addresses in its checkpoint and its status.
"""

from collections.abc import Collection, Sequence
from ipaddress import ip_address
from math import inf
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra_agent.network.addressing.layout import NetworkLayout

# The address of a pod that has ended stays unused for this time, in which the other nodes learn of the end.
# Until then their network policies would take a new pod for the old one.
_REST_S: Final = 2.0


class NoFreeAddress(OrchestraError):
    """Every address of the node's range is in use."""


def addresses_of(layout: NetworkLayout, number: int) -> tuple[str, ...]:
    """Returns the addresses that belong to a pod number, one for each IP family, the primary one first."""
    return tuple(str(family.node_cidr[number]) for family in layout.families)


def pod_number_of(layout: NetworkLayout, address: str) -> int:
    """Returns the pod number of a primary address, or 0 if it is none of this node's pod addresses."""
    number = int(ip_address(address)) - int(layout.families[0].node_cidr.network_address)
    return number if number in layout.pod_numbers else 0


class AddressPool:
    """Records which pod has which primary address, and hands out the free ones."""

    def __init__(self) -> None:
        # Each pod's primary address, as an integer.
        self._by_uid: dict[str, int] = {}
        self._last = 0
        # When each primary address, as an integer, was last freed.
        self._freed: dict[int, float] = {}

    def reserve(self, uid: str, addresses: Sequence[str]) -> None:
        """Keeps the addresses that a pod had under an earlier agent, unless another pod has them."""
        if addresses and (address := int(ip_address(addresses[0]))) not in self._by_uid.values():
            self._by_uid.setdefault(uid, address)

    def allocate(self, uid: str, layout: NetworkLayout) -> tuple[str, ...]:
        """Returns the addresses that are reserved for a pod, or else allocates free ones.

        Raises: NoFreeAddress.
        """
        base = int(layout.families[0].node_cidr.network_address)
        numbers = layout.pod_numbers
        number = self._by_uid.get(uid, base) - base
        if number not in numbers:
            free = self.free_numbers(layout)
            if not free:
                raise NoFreeAddress(
                    f"every address of the node's range {layout.families[0].node_cidr} is in use"
                )
            # The address that has been free longest goes first: clients and other nodes may still know that
            # of a pod that has just ended. A new agent does not know the times, and goes on in turn.
            if not self._last:
                used = (each - base for each in self._by_uid.values())
                self._last = max((each for each in used if each in numbers), default=0)
            last = self._last
            number = self._last = min(
                free, key=lambda each: (self._freed.get(base + each, -inf), each <= last)
            )
        self._by_uid[uid] = base + number
        return addresses_of(layout, number)

    def free_numbers(self, layout: NetworkLayout) -> list[int]:
        """Returns the pod numbers that are not in use."""
        base = int(layout.families[0].node_cidr.network_address)
        used = set(self._by_uid.values())
        return [number for number in layout.pod_numbers if base + number not in used]

    def release(self, uid: str, now: float) -> None:
        """Frees the addresses of a pod that has ended. `now` is in seconds."""
        if address := self._by_uid.pop(uid, 0):
            self._freed[address] = now

    def reusable_at(self, address: str) -> float:
        """Returns the time from which a new pod may use a primary address."""
        return self._freed.get(int(ip_address(address)), -inf) + _REST_S

    def keep_only(self, uids: Collection[str]) -> None:
        """Frees what was reserved for pods that are not on the node any more."""
        self._by_uid = {uid: address for uid, address in self._by_uid.items() if uid in uids}
