"""What the mesh needs from the rest of the agent."""

from collections.abc import Callable
from typing import NamedTuple

from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.settings import AgentSettings


class MeshContext(NamedTuple):
    settings: AgentSettings
    names: KernelNames
    topology: Topology
    address: NodeAddress
    # Is called when the mesh's error or the node's public keys have changed.
    on_change: Callable[[], None]

    def delete_saved_guard(self) -> bool:
        """Keeps the next boot from blocking plaintext. Returns whether it would have. Raises: OSError."""
        path = self.settings.guard_file
        if path is None or not path.exists():
            return False
        path.unlink()
        return True
