"""Gives nodes their ranges of pod addresses.

A range is taken while a Node has it in its spec, so none can leak. Each assignment also writes one key, and
only if that key is unchanged since the Nodes were read: a write that arrives late cannot give a range twice.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from ipaddress import ip_network
from typing import Final

from orchestra.base.log import get_logger
from orchestra.objects.kinds import NODE, SERVICE_CIDR, ApiObject
from orchestra.objects.network.node_ranges import next_range, node_prefix, wished_range
from orchestra.objects.network.ranges import KUBERNETES, Network, joined, ranges_of, split
from orchestra.objects.pods.isolation import RUNTIME_LABEL
from orchestra.objects.pods.network import NETWORK_LABEL, PODS, VXLAN
from orchestra.objects.validation.addresses import FAMILIES, cidr_problem
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core
from orchestra.store.informer import Informers
from orchestra.store.objects import ObjectStore
from orchestra.store.objects.claims import NO_CLAIMS, Claim, Claims
from orchestra.store.objects.guarded_store import GuardedStore

log = get_logger("agents")

# This key holds the ranges that were assigned last.
LAST_KEY: Final = b"/registry/ranges/podcidrs"


def _networks(texts: Iterable[str]) -> list[Network]:
    return [ip_network(text, strict=False) for text in texts if "%" not in text and not cidr_problem(text)]


def _has_old_agent(node: core.Node) -> bool:
    labels = node.metadata.labels
    return NETWORK_LABEL not in labels and labels.get(RUNTIME_LABEL, "simulated") != "simulated"


class NodeRanges:
    """Assigns ranges to nodes whose agents can use them, one node at a time."""

    def __init__(self, objects: ObjectStore, informers: Informers) -> None:
        self._objects = objects
        self._store = GuardedStore(objects.store)
        self._nodes = informers.of(NODE)
        self._cidrs = informers.of(SERVICE_CIDR)
        self._taken: dict[str, list[Network]] = {}
        self._old_agents: set[str] = set()
        self._turn = asyncio.Lock()
        # This event is set, and replaced by a new one, when a waiting node may get its ranges.
        self._changed = asyncio.Event()
        self._nodes.subscribe(self._node_changed)
        self._cidrs.subscribe(lambda old, new: self._wake())

    def _wake(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    def _node_changed(self, old: ApiObject, new: ApiObject) -> None:
        name = (old if new is None else new).metadata.name
        before = self._taken.pop(name, None), name in self._old_agents
        self._old_agents.discard(name)
        if new is not None and new.spec.podCIDRs:
            self._taken[name] = _networks(new.spec.podCIDRs)
        if new is not None and _has_old_agent(new):
            self._old_agents.add(name)
        if before != (self._taken.get(name), name in self._old_agents):
            self._wake()

    async def assign(self, register: agent.Register) -> str:
        """Gives the agent's Node its ranges if it needs them. Returns why it has to wait, "" if it does not.

        Raises: ApiError.
        """
        if register.labels.get(NETWORK_LABEL) not in (PODS, VXLAN):
            return ""
        await self._nodes.wait_revision(self._objects.store.revision)
        if register.name in self._taken:
            return ""
        why = ""

        async def plan(node: core.Node) -> Claims:
            nonlocal why
            why = ""
            if node.spec.podCIDRs:
                return NO_CLAIMS
            found = await self._store.get(LAST_KEY)
            for informer in (self._nodes, self._cidrs):
                await informer.wait_revision(self._objects.store.revision)
            last = {
                int(each.version): each for each in _networks(split(found.value.decode()) if found else ())
            }
            why = self._choose(node, _networks(register.pod_cidrs[: len(FAMILIES)]), last)
            claim = Claim(
                LAST_KEY, joined(last.values()).encode(), revision=found.mod_revision if found else 0
            )
            return NO_CLAIMS if why else Claims([claim])

        async with self._turn:
            node = await self._objects.allocate(NODE, "", register.name, plan)
        if not why:
            log.info("node has its pod range", node=register.name, range=",".join(node.spec.podCIDRs))
        return why

    async def assign_later(self, register: agent.Register, waits: Callable[[str], None]) -> None:
        """Repeats `assign` after each relevant change until the node has its ranges.

        `waits` is called with the reason after each attempt that fails.
        """
        while True:
            changed = self._changed
            if not (why := await self.assign(register)):
                return
            waits(why)
            await changed.wait()

    def _choose(self, node: core.Node, wished: Sequence[Network], last: dict[int, Network]) -> str:
        """Sets the Node's ranges and returns "", or returns the reason why it cannot.

        `last` holds the range that was assigned last for each IP version, and is updated in place.
        """
        default = self._cidrs.get("", KUBERNETES)
        if default is None:
            return "the masters have not settled the cluster's pod range yet"
        if self._old_agents and not self._taken:
            return (
                f"node {min(self._old_agents)} has an agent of version 0.3.0, which cannot reach pod "
                "addresses: upgrade it, or delete its Node"
            )
        taken = [each for blocks in self._taken.values() for each in blocks]
        chosen = []
        for cluster in ranges_of(default).pods:
            block = wished_range(cluster, taken, wished)
            if block is None:
                block = next_range(cluster, taken, last.values())
                if block is None:
                    return (
                        f"every /{node_prefix(cluster)} of the pod range {cluster} is taken: delete a Node, "
                        "or widen the range with `orchestra edit servicecidr kubernetes`"
                    )
                last[cluster.version] = block
            chosen.append(str(block))
        node.spec.podCIDR, node.spec.podCIDRs[:] = chosen[0], chosen
        return ""
