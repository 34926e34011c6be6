"""Allocates a node's pod CIDRs when its agent registers.

This is the job of Kubernetes' node IPAM controller. A node's pod CIDR is called a "range" or a "block" here.
It is cut from a "cluster range", of which there is one for each IP family. Unlike Kubernetes, Orchestra keeps
the cluster ranges in the annotation POD_CIDRS of the default ServiceCIDR, and doubles the size of one that is
full.

A range is taken for as long as a Node has it in its spec, so no range can leak. Each range also has a key in
the store, which prevents two concurrent writes from giving it to two Nodes. An assignment reads that key,
checks that no Node has the range, and then writes the Node and the key only if the key is still unchanged.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from ipaddress import ip_address, ip_network
from typing import Final

from orchestra.aio.time_slicing import iterate_time_sliced
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.authors import EXEMPT, writing_as
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.apiserver.reservations import NO_RESERVATIONS, Reservation, ReservationSet
from orchestra.base.errors import Forbidden
from orchestra.base.log import get_logger
from orchestra.informers import Informers, latest
from orchestra.objects.kinds import NODE, SERVICE_CIDR
from orchestra.objects.network.node_ranges import TakenRanges, doubled_range, node_prefix
from orchestra.objects.network.ranges import KUBERNETES, POD_CIDRS, Network, comma_separated, ranges_of, split
from orchestra.objects.pods.network import NETWORK_LABEL, PODS, VXLAN
from orchestra.objects.validation.addresses import FAMILIES, cidr_problem, ip_problem
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, networking
from orchestra.store.mvcc.model import Put

log = get_logger("agents")

# The store key that records the most recently assigned range of each IP family. The search for a free range
# continues after that range.
LAST_ASSIGNED_KEY: Final = b"/registry/ranges/podcidrs"


def _key_of(block: Network) -> bytes:
    """Returns the key that is written whenever this range is assigned. Only its revision matters."""
    return LAST_ASSIGNED_KEY + f"/{block}".encode()


def _networks(texts: Iterable[str]) -> list[Network]:
    """Parses CIDRs, and skips those that are invalid or have an IPv6 zone, such as %eth0."""
    return [ip_network(text, strict=False) for text in texts if "%" not in text and not cidr_problem(text)]


class PodCidrAllocator:
    """Assigns ranges to the nodes that use the pod network, and widens a cluster range that is full."""

    def __init__(self, objects: ObjectStore, informers: Informers) -> None:
        self._objects = objects
        self._store = GuardedStore(objects.store)
        self._nodes = informers.of(NODE)
        self._cidrs = informers.of(SERVICE_CIDR)
        self._ranges_by_node: dict[str, list[Network]] = {}
        # The ranges of the Nodes, and those whose writes are under way. A range can be in it several times.
        self._taken = TakenRanges()
        # The range that was assigned last, by IP version.
        self._last: dict[int, Network] = {}
        self._widening = asyncio.Lock()
        # By cluster range: why it could not be widened. `_wake` clears this, so that it is tried again.
        self._not_widened: dict[Network, str] = {}
        # This event is set, and replaced by a new one, when a waiting node may get its ranges.
        self._changed = asyncio.Event()
        self._nodes.subscribe(self._node_changed)
        self._cidrs.subscribe(lambda old, new: self._wake())

    def _wake(self) -> None:
        """Makes the nodes that wait for ranges try again."""
        self._not_widened.clear()
        self._changed.set()
        self._changed = asyncio.Event()

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        name = latest(old, new).metadata.name
        texts = new.spec.podCIDRs[:] if new is not None else []
        if texts != (old.spec.podCIDRs[:] if old is not None else []):
            for block in self._ranges_by_node.pop(name, ()):
                self._taken.remove(block)
            if texts:
                self._ranges_by_node[name] = _networks(texts)
                for block in self._ranges_by_node[name]:
                    self._taken.add(block)
        elif new is not None:
            return
        self._wake()

    async def assign(self, register: agent.Register) -> str:
        """Assigns ranges to the agent's Node if it needs them. Returns "", or why the node has to wait.

        Raises: ApiError.
        """
        # Only a node whose pods get their own addresses needs ranges.
        if register.labels.get(NETWORK_LABEL) not in (PODS, VXLAN):
            return ""
        await self._nodes.wait_revision(self._objects.store.revision)
        if register.name in self._ranges_by_node:
            return ""
        why = ""
        # The ranges that this call has marked as taken, until the informer shows them in the Node.
        held: list[Network] = []
        # The ranges that the agent's pods use already, for example if its Node was deleted. There is at most
        # one for each IP family.
        preferred = _networks(register.pod_cidrs[: len(FAMILIES)])

        async def plan(node: core.Node) -> ReservationSet:
            """Sets the ranges in the Node, and returns the keys to write in the same transaction."""
            nonlocal why
            why = ""
            while not node.spec.podCIDRs:
                if why := await self._hold(held, preferred):
                    break
                keys = [_key_of(block) for block in held]
                found = [await self._store.get(key) for key in keys]
                await self._nodes.wait_revision(self._objects.store.revision)
                # `_taken` counts this call's own mark, so a count above 1 means that a Node has got the range
                # meanwhile.
                if all(self._taken.count(block) == 1 for block in held):
                    node.spec.podCIDR = str(held[0])
                    node.spec.podCIDRs[:] = map(str, held)
                    # A reservation sets its key, and fails the write unless the key still has this revision.
                    reservations = [
                        Reservation(key, value=b"", revision=kv.mod_revision if kv else 0)
                        for key, kv in zip(keys, found, strict=True)
                    ]
                    return ReservationSet(
                        reservations, [Put(LAST_ASSIGNED_KEY, comma_separated(self._last.values()).encode())]
                    )
            return NO_RESERVATIONS

        try:
            node = await self._objects.allocate(NODE, "", register.name, plan)
            await self._nodes.wait_revision(int(node.metadata.resourceVersion))
        finally:
            self._release(held)
        if not why:
            log.info("node has its pod range", node=register.name, range=",".join(node.spec.podCIDRs))
        return why

    async def assign_later(self, register: agent.Register, on_wait: Callable[[str], None]) -> None:
        """Repeats `assign` until the node has its ranges, waiting for a change of a Node or ServiceCIDR.

        `on_wait` is called with the reason after each attempt that fails.
        """
        while True:
            changed = self._changed
            if not (why := await self.assign(register)):
                return
            on_wait(why)
            await changed.wait()

    def _release(self, held: list[Network]) -> None:
        while held:
            self._taken.remove(held.pop())

    async def _hold(self, held: list[Network], preferred: Sequence[Network]) -> str:
        """Marks a free range of each IP family as taken, and adds it to `held`. Returns "", or why not.

        It prefers the ranges that `held` has from an earlier attempt, and then those in `preferred`.
        """
        preferred = [*held, *preferred]
        if not self._last:
            found = await self._store.get(LAST_ASSIGNED_KEY)
            if found:
                stored_last = {each.version: each for each in _networks(split(found.value.decode()))}
                self._last = stored_last | self._last
        while True:
            for informer in (self._nodes, self._cidrs):
                await informer.wait_revision(self._objects.store.revision)
            self._release(held)
            default = self._cidrs.get("", KUBERNETES)
            if default is None:
                return "the masters have not settled the cluster's pod range yet"
            ranges = ranges_of(default)
            for cluster_range in ranges.pods:
                block = self._taken.first_free_of(cluster_range, candidates=preferred)
                if block is None:
                    block = self._taken.next_free(cluster_range, last_assigned=self._last.values())
                    if block is None:
                        break
                    self._last[cluster_range.version] = block
                self._taken.add(block)
                held.append(block)
            else:
                return ""
            # `cluster_range` is full. `wider` is None if it cannot grow within the configured limits.
            wider = doubled_range(cluster_range, ranges.pod_limits)
            obstacle = ""
            if wider is not None:
                obstacle = await self._widen(cluster_range, wider)
                if not obstacle:
                    continue
            return (
                f"every /{node_prefix(cluster_range)} of the pod range {cluster_range} is taken"
                + (f", and it cannot grow to {wider} ({obstacle})" if wider else "")
                + ": delete a Node, or widen the range with `orchestra edit servicecidr kubernetes`"
            )

    async def _widen(self, cluster_range: Network, wider: Network) -> str:
        """Replaces a cluster range by a wider one. Returns "", or why that is impossible."""

        def replace(live: networking.ServiceCIDR) -> None:
            blocks = (wider if each == cluster_range else each for each in ranges_of(live).pods)
            live.metadata.annotations[POD_CIDRS] = comma_separated(blocks)

        async with self._widening:
            await self._cidrs.wait_revision(self._objects.store.revision)
            default = self._cidrs.get("", KUBERNETES)
            if default is None or cluster_range not in ranges_of(default).pods:
                return ""
            why = self._not_widened.get(cluster_range) or await self._node_within(wider, cluster_range)
            if not why:
                try:
                    with writing_as(EXEMPT):
                        await self._objects.mutate(SERVICE_CIDR, "", KUBERNETES, replace)
                except Forbidden as error:
                    why = str(error)
                else:
                    log.info("the pod range was full and has grown", range=wider)
                    return ""
            self._not_widened[cluster_range] = why
            return why

    async def _node_within(self, wider: Network, cluster_range: Network) -> str:
        """Returns a message that names a node whose own address lies in the part to be added, or ""."""
        async for node in iterate_time_sliced(self._nodes.list()):
            for each in node.status.addresses:
                if each.type.endswith("IP") and not ip_problem(each.address):
                    address = ip_address(each.address)
                    if address in wider and address not in cluster_range:
                        return f"node {node.metadata.name} has the address {address}"
        return ""
