"""Puts what is wanted into the kernel, so that no pod is ever less isolated than it was or is to be.

A table is never rebuilt in place. A new one is filled beside it, and a packet has to pass both until the old
one is deleted. All methods block, and raise OSError. Only one may run at a time.
"""

import os
from collections.abc import Collection, Iterable, Iterator

from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.netfilter.conntrack import ConntrackEntry
from orchestra_agent.network.policies import drops, flows, table
from orchestra_agent.network.policies.catalog import DIRECTIONS
from orchestra_agent.network.policies.model import Model, Wanted
from orchestra_agent.network.policies.sets import Sets


class Installer:
    """One table and its model. Its name is new, so that a late change by a dead agent fails."""

    def __init__(self, layout: NetworkLayout, sets: Sets) -> None:
        self.layout = layout
        self.name = layout.names.policy_table_prefix + os.urandom(3).hex()
        self.model = Model(layout.names)
        self._sets = sets

    def create(self) -> None:
        """Makes the table, which lets everything pass so far."""
        nftables.commit([table.empty_table(self.name, self.layout)])

    def update(self, wanted: Wanted) -> bool:
        """Brings the table to `wanted`. Returns whether it may now forbid a connection that exists."""
        changes = self.model.update(wanted)
        self._sets.commit(self.name, changes)
        narrowing = (each for each in changes if each.is_added == each.name.endswith("isolated"))
        return self.model.isolates and any(narrowing)

    def end_flows(self, suspects: Iterable[ConntrackEntry]) -> None:
        """Ends those of these flows that the table forbids."""
        flows.end(self.layout, self.model, self._sets, self.name, suspects)

    def take_drops(self) -> list[tuple[str, drops.Drop, int]]:
        """Returns what was dropped since the last call, each with the pod's device and the packets."""
        return list(self._drops())

    def _drops(self) -> Iterator[tuple[str, drops.Drop, int]]:
        for direction in DIRECTIONS:
            for family in self.layout.families:
                for key, packets in self._sets.take_counts(self.name, f"{direction}_dropped{family.version}"):
                    yield *drops.decode(direction, key), packets


def delete_tables(sets: Sets, layout: NetworkLayout, but: Collection[str]) -> None:
    """Deletes the node's tables for policies, except those with these names."""
    sets.delete_tables(name for name in nftables.policy_tables(layout.names) if name not in but)


connect = netns.in_pod_network(Sets)
