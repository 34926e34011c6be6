"""Sites in a simulated cluster: the link between them, and the probes between the nodes of one site.

The agents run the real `SiteLeaseRenewer`. This module stands in for the ICMP probes that carry its
questions.
"""

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial

from orchestra.aio.waiting import first_of
from orchestra.objects.pods.fencing import needs_lease
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.features.mesh.site_lease import SiteLeaseRenewer
from orchestra_agent.masters.session.master_session import MasterSession
from tests.simulation.cluster.node import Node
from tests.simulation.cluster.state import Violation
from tests.simulation.cluster.world import World

# How long the path checks need to notice that a node has stopped answering.
_DETECTION_SECONDS = 2.0


class Sites:
    """Create it before the world starts. `machines` has the names of each site's nodes and masters."""

    def __init__(self, world: World, machines: Mapping[str, Sequence[str]]) -> None:
        self._world = world
        self._site_of = {name: site for site, names in machines.items() for name in names}
        # The nodes that reach no other machine, even at their own site.
        self.unplugged: set[str] = set()
        # What each node's agent has saved, by the node's name and the number of its boot.
        self._saved: dict[tuple[str, int], wire.SavedSiteLease] = {}
        for node in world.nodes.values():
            node.site = self._site_of[node.name]
            node.run_beside_session = partial(self._run_agent, node)
        check_others = world.invariants.tick

        def tick() -> None:
            check_others()
            self._check_at_most_one()

        world.invariants.tick = tick  # type: ignore[method-assign]

    def cut(self, site: str) -> None:
        """Drops all packets between a site and the others."""
        self._world.trace.say(f"site {site} is cut off")
        for node in self._world.nodes.values():
            node.unreached.update(name for name in node.peers if self._is_cut(site, node.name, name))
        masters = list(self._world.masters.nodes.values())
        for master in masters:
            for name in self._world.nodes:
                if self._is_cut(site, name, master.name):
                    self._world.network.cut(name, master.name)
            for other in masters:
                if self._is_cut(site, master.name, other.name):
                    self._world.masters.network.cuts.add((master.id, other.id))

    def _is_cut(self, site: str, one: str, other: str) -> bool:
        return (self._site_of[one] == site) != (self._site_of[other] == site)

    def unplug(self, node: str) -> None:
        """Cuts one node off from everything. Its processes keep running."""
        self._world.trace.say(f"{node} is unplugged")
        self.unplugged.add(node)
        self._world.network.partition(node)

    def repair(self) -> None:
        """Ends all faults of the network."""
        self._world.trace.say("the network is repaired")
        self.unplugged.clear()
        for node in self._world.nodes.values():
            node.unreached.clear()
        self._world.network.cuts.clear()
        self._world.masters.network.repair()

    def _reaches(self, node: Node, other: Node) -> bool:
        return other.up and other.site == node.site and self.unplugged.isdisjoint((node.name, other.name))

    async def _run_agent(self, node: Node, session: MasterSession) -> None:
        async def ask_witnesses(names: Sequence[str]) -> bool:
            await asyncio.sleep(0.001)
            witnesses = [self._world.nodes[name] for name in names]
            has_answer = any(
                self._reaches(node, each) and each.session is not None and each.session.answer_as_witness()
                for each in witnesses
            )
            await asyncio.sleep(0.2 if has_answer else 1.0)
            return has_answer

        boot = node.name, node.lives
        renewer = SiteLeaseRenewer(
            session.registration, ask_witnesses, partial(self._saved.__setitem__, boot)
        )
        if boot in self._saved and not renewer.restore(self._saved[boot]):
            del self._saved[boot]
        await first_of(renewer.run(), self._report_silent_neighbors(node, session))

    async def _report_silent_neighbors(self, node: Node, session: MasterSession) -> None:
        neighbors = [
            each for each in self._world.nodes.values() if each.site == node.site and each is not node
        ]
        before = set[str]()
        while True:
            await asyncio.sleep(_DETECTION_SECONDS / 2)
            silent = {each.name for each in neighbors if not self._reaches(node, each)}
            session.report_silent_neighbors(silent & before)
            before = silent

    def _check_at_most_one(self) -> None:
        nodes_by_app: dict[str, list[str]] = {}
        for node in self._world.nodes.values():
            for pod in node.pods.values():
                if pod.running and needs_lease(pod.pod):
                    nodes_by_app.setdefault(pod.pod.metadata.labels["app"], []).append(node.name)
        for app, nodes in nodes_by_app.items():
            if len(nodes) > 1:
                raise Violation(f"two pods of {app} run at the same time, on {nodes}")
