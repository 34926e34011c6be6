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
from typing import NamedTuple

from orchestra.base.errors import OrchestraError
from orchestra.objects.pods.network import REUSE_DELAY_SECONDS
from orchestra.pb import core
from orchestra_agent.network.addressing.layout import NetworkLayout


class ComposePod(NamedTuple):
    # NAMESPACE/SERVICE.
    service: str
    # The result of `network_identity`.
    identity: core.Pod


class Succession(NamedTuple):
    """The `network_identity` of two pods that have the same address one after the other."""

    predecessor: core.Pod
    successor: core.Pod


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
        # The pods that belong to a Compose service, by UID.
        self._compose_pods: dict[str, ComposePod] = {}
        # The last pod of each free primary address, if it belonged to a Compose service.
        self._freed_by: dict[int, ComposePod] = {}
        # The UIDs of the pods whose addresses are about to be freed.
        self._closing: set[str] = set()

    def set_compose_pod(self, uid: str, pod: ComposePod) -> None:
        """Records that a pod belongs to a Compose service. `release` forgets it."""
        self._compose_pods[uid] = pod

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
        pod = self._compose_pods.get(uid)
        if pod is None:
            return 0
        addresses = [address for address, owner in self._freed_by.items() if owner.service == pod.service]
        return max(addresses, key=self._freed_at.__getitem__, default=0)

    def succession(self, uid: str) -> Succession | None:
        """Returns the two pods' identities if `allocate` would now give a pod its predecessor's address."""
        address = self._address_of_predecessor(uid)
        if uid in self._by_uid or not address:
            return None
        return Succession(self._freed_by[address].identity, self._compose_pods[uid].identity)

    def approve_handover(self, uid: str) -> None:
        """Lets a pod use the address that it has got from its predecessor without the usual delay."""
        self._freed_at.pop(self._by_uid[uid], None)

    def refuse_handover(self, uid: str, layout: NetworkLayout, now: float) -> tuple[str, ...]:
        """Takes the predecessor's address away from a pod, and returns others. Raises: NoFreeAddress."""
        self._freed_at[self._by_uid.pop(uid)] = now
        pod = self._compose_pods.pop(uid)
        try:
            return self.allocate(uid, layout)
        finally:
            self._compose_pods[uid] = pod

    def mark_closing(self, uid: str) -> None:
        """Notes that a pod is about to end. Its successor may arrive before `release` is called."""
        if uid in self._by_uid:
            self._closing.add(uid)

    def has_closing_predecessor(self, uid: str) -> bool:
        """Whether a pod has no address yet, and another pod of its Compose service is about to free one."""
        pods = self._compose_pods
        if uid not in pods or uid in self._by_uid:
            return False
        return any(pods[each].service == pods[uid].service for each in self._closing if each in pods)

    def free_numbers(self, layout: NetworkLayout) -> list[int]:
        """Returns the pod numbers that are not in use."""
        base = int(layout.families[0].node_cidr.network_address)
        used = set(self._by_uid.values())
        return [number for number in layout.pod_numbers if base + number not in used]

    def release(self, uid: str, now: float) -> None:
        """Frees the addresses of a pod that has ended. `now` is a monotonic time in seconds."""
        pod = self._compose_pods.pop(uid, None)
        self._closing.discard(uid)
        if address := self._by_uid.pop(uid, 0):
            self._freed_at[address] = now
            if pod is not None:
                self._freed_by[address] = pod

    def reusable_at(self, address: str) -> float:
        """Returns the monotonic time, in seconds, from which a new pod may use a primary address.

        `allocate` does not enforce it: the code that connects the pod to the network waits until then.
        """
        return self._freed_at.get(int(ip_address(address)), -inf) + REUSE_DELAY_SECONDS

    def keep_only(self, uids: Collection[str]) -> None:
        """Frees the addresses of all pods except those with these UIDs."""
        self._by_uid = {uid: address for uid, address in self._by_uid.items() if uid in uids}
        self._compose_pods = {uid: pod for uid, pod in self._compose_pods.items() if uid in uids}
        self._closing.intersection_update(uids)
