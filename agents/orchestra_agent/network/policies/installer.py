"""Writes one nftables table for NetworkPolicies to the kernel, and keeps a model of its content in memory.

A change may take several nftables transactions. Between them, no pod may be allowed traffic that both the old
and the new state forbid. So `update` never touches the table's rules. It first deletes from the sets that
list the allowed traffic, and only then adds to them. To rebuild a table, the enforcer fills a new one beside
it, and a packet has to pass both until the old one is deleted.

All methods block, and raise OSError if they fail. Only one may run at a time.
"""

import os
from collections.abc import Collection, Iterable, Iterator

from orchestra_agent.network.addressing.layout import NetworkLayout
from orchestra_agent.network.kernel import netns
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.network.netfilter.conntrack import ConntrackEntry
from orchestra_agent.network.policies import drops, flows, table
from orchestra_agent.network.policies.catalog import DIRECTIONS
from orchestra_agent.network.policies.model import DesiredTableState, PolicyTableModel
from orchestra_agent.network.policies.sets import SetsConnection


class TableInstaller:
    """One table and its model.

    The table's name is random, so that a restarted agent gets a table of its own. A late write by the
    previous agent process then goes to the old table, and cannot make the new one differ from its model.
    """

    def __init__(self, layout: NetworkLayout, sets: SetsConnection) -> None:
        self.layout = layout
        self.name = layout.names.policy_table_prefix + os.urandom(3).hex()
        self.model = PolicyTableModel(layout.names)
        self._sets = sets

    def create(self) -> None:
        """Creates the table, which does not isolate any pod yet."""
        nftables.commit([table.empty_table(self.name, self.layout)])

    def update(self, desired: DesiredTableState) -> bool:
        """Brings the table to the state `desired`.

        Returns True if the change might forbid connections that are open. `end_flows` can then end them.
        """
        changes = self.model.update(desired)
        self._sets.commit(self.name, changes)
        has_isolated_pods = self.model.isolates
        return has_isolated_pods and any(map(_may_forbid, changes))

    def end_flows(self, connections: Iterable[ConntrackEntry]) -> None:
        """Ends those of these connections that the table forbids, by deleting their conntrack entries."""
        flows.end_forbidden(self.layout, self.model, self._sets, self.name, connections)

    def take_drops(self) -> list[tuple[str, drops.Drop, int]]:
        """Returns the drops since the last call, as (the pod's network device, drop, number of packets)."""
        return list(self._drops())

    def _drops(self) -> Iterator[tuple[str, drops.Drop, int]]:
        # The table counts dropped packets in one set for each direction and IP version.
        for direction in DIRECTIONS:
            for family in self.layout.families:
                for key, packets in self._sets.take_counts(self.name, f"{direction}_dropped{family.version}"):
                    yield *drops.decode(direction, key), packets


def _may_forbid(change: table.SetChange) -> bool:
    """Returns whether a change isolates a pod, or deletes from one of the sets that allow traffic."""
    # The sets `ingress_isolated` and `egress_isolated` hold the network devices of the isolated pods.
    if change.name.endswith("isolated"):
        return change.is_added
    return not change.is_added


def delete_tables(sets: SetsConnection, layout: NetworkLayout, keep: Collection[str]) -> None:
    """Deletes the node's tables for policies, except those named in `keep`."""
    sets.delete_tables(name for name in nftables.policy_tables(layout.names) if name not in keep)


# Opens a SetsConnection in the network namespace that has the node's pod network. For an agent that does not
# run as root, that is not the agent's own namespace.
connect = netns.in_pod_network(SetsConnection)
