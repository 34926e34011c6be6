"""IP address management: allocates the addresses of a node's pods from the node's pod CIDRs.

Each pod gets a pod number, which is the offset of its address in the node's CIDR, and is the same in both IP
families. A pod's primary address is its address in the cluster's first IP family.

`AddressPool` is kept only in memory. After a restart, the agent calls `reserve` for each pod that still
exists, with the addresses that were saved on the node's disk or in the pod's status. All other addresses are
then free.

A pod of a Compose service gets the address of its predecessor, the pod of the same service that last ended on
this node. Under Docker a recreated container usually gets its old address too. Proxies such as nginx depend
on that, since they resolve a name only at their start. The address is not held for the successor: another
pod may get it, though only after all addresses that have been free for longer.
"""

from collections.abc import Collection, Sequence
from ipaddress import ip_address
from math import inf
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra_agent.network.addressing.layout import NetworkLayout

# A freed address is not reused for this long, which gives other nodes time to learn that its pod has ended.
# Until then, their NetworkPolicy rules would mistake a new pod for the old pod. `allocate` does not enforce
# this delay: the code that connects the new pod to the network waits until `reusable_at`.
_REUSE_DELAY_SECONDS: Final = 2.0


class NoFreeAddress(OrchestraError):
    """Every address of the node's range is in use."""


def addresses_of(layout: NetworkLayout, number: int) -> tuple[str, ...]:
    """Returns the addresses that belong to a pod number, one for each IP family, the primary one first."""
    return tuple(str(family.node_cidr[number]) for family in layout.families)


def pod_number_of(layout: NetworkLayout, address: str) -> int:
    """Returns the pod number of a primary address, or 0 if the address is not a pod address of this node."""
    number = int(ip_address(address)) - int(layout.families[0].node_cidr.network_address)
    return number if number in layout.pod_numbers else 0


class AddressPool:
    """Records which pod has which primary address, and allocates free addresses."""

    def __init__(self) -> None:
        # Each pod's primary address, as an integer, by the pod's UID.
        self._by_uid: dict[str, int] = {}
        # The pod number that was allocated last; 0 before the first allocation.
        self._last_number = 0
        # When each primary address, as an integer, was last freed: the `now` of `release`.
        self._freed_at: dict[int, float] = {}
        # The Compose service of each pod that belongs to one, by the pod's UID.
        self._services: dict[str, str] = {}
        # For each freed primary address, the Compose service of its last pod, or "". An address that is in
        # use has no entry.
        self._freed_by: dict[int, str] = {}
        # The UIDs of the pods whose containers have ended, and whose addresses are about to be freed.
        self._closing: set[str] = set()

    def set_compose_service(self, uid: str, service: str) -> None:
        """Records a pod's Compose service, as NAMESPACE/NAME. `release` forgets it."""
        self._services[uid] = service

    def reserve(self, uid: str, addresses: Sequence[str]) -> None:
        """Reserves the addresses that a pod had before the agent restarted, unless another pod has them."""
        if not addresses:
            return
        address = int(ip_address(addresses[0]))
        if address not in self._by_uid.values():
            self._by_uid.setdefault(uid, address)
            self._freed_by.pop(address, None)

    def allocate(self, uid: str, layout: NetworkLayout) -> tuple[str, ...]:
        """Returns the addresses that are reserved for a pod, else its predecessor's, else any free ones.

        Raises: NoFreeAddress.
        """
        base = int(layout.families[0].node_cidr.network_address)
        numbers = layout.pod_numbers
        number = (self._by_uid.get(uid) or self._address_of_predecessor(uid) or base) - base
        if number not in numbers:
            free = self.free_numbers(layout)
            if not free:
                raise NoFreeAddress(
                    f"every address of the node's range {layout.families[0].node_cidr} is in use"
                )
            # Prefer the address that has been free longest, because clients and other nodes may still use
            # the address of a pod that has just ended. Addresses that were not freed since the agent started
            # come first, round-robin. The pool's first allocation begins above the highest number in use.
            if not self._last_number:
                used = (address - base for address in self._by_uid.values())
                self._last_number = max((each for each in used if each in numbers), default=0)
            last = self._last_number
            # False sorts before True, so in a tie the numbers above `last` come first.
            number = min(free, key=lambda each: (self._freed_at.get(base + each, -inf), each <= last))
            self._last_number = number
        self._by_uid[uid] = base + number
        self._freed_by.pop(base + number, None)
        return addresses_of(layout, number)

    def _address_of_predecessor(self, uid: str) -> int:
        """Returns the free address that the pod's Compose service had most recently, or 0."""
        service = self._services.get(uid)
        if service is None:
            return 0
        addresses = [address for address, owner in self._freed_by.items() if owner == service]
        return max(addresses, key=self._freed_at.__getitem__, default=0)

    def mark_closing(self, uid: str) -> None:
        """Notes that a pod's containers have ended. Its successor may arrive before `release` is called."""
        if uid in self._by_uid:
            self._closing.add(uid)

    def has_closing_predecessor(self, uid: str) -> bool:
        """Whether a pod has no address yet, and another pod of its Compose service is about to free one."""
        service = self._services.get(uid)
        if service is None or uid in self._by_uid:
            return False
        return any(self._services.get(each) == service for each in self._closing)

    def free_numbers(self, layout: NetworkLayout) -> list[int]:
        """Returns the pod numbers that are not in use."""
        base = int(layout.families[0].node_cidr.network_address)
        used = set(self._by_uid.values())
        return [number for number in layout.pod_numbers if base + number not in used]

    def release(self, uid: str, now: float) -> None:
        """Frees the addresses of a pod that has ended. `now` is a monotonic time in seconds."""
        service = self._services.pop(uid, "")
        self._closing.discard(uid)
        if address := self._by_uid.pop(uid, 0):
            self._freed_at[address] = now
            self._freed_by[address] = service

    def reusable_at(self, address: str) -> float:
        """Returns the monotonic time, in seconds, from which a new pod may use a primary address."""
        return self._freed_at.get(int(ip_address(address)), -inf) + _REUSE_DELAY_SECONDS

    def keep_only(self, uids: Collection[str]) -> None:
        """Frees the addresses of all pods except those with these UIDs."""
        self._by_uid = {uid: address for uid, address in self._by_uid.items() if uid in uids}
        self._services = {uid: service for uid, service in self._services.items() if uid in uids}
        self._closing.intersection_update(uids)
