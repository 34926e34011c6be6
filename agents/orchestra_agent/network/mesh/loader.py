"""Starts the mesh when the cluster has one. Until then the agent imports no other module of this package.

`NodeNetwork` calls `configure` after each change of the topology or of the node's address.
"""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import KernelNames
from orchestra_agent.network.addressing.topology import Topology
from orchestra_agent.network.services.frontends import parse_ip
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.node.data_dir import MESH_FOLDER, MESH_INVITATION_FILE
from orchestra_agent.runtime.spawner.linux.syscalls import is_host_root
from orchestra_agent.settings import AgentSettings

if TYPE_CHECKING:
    from orchestra_agent.network.mesh.node_mesh import NodeMesh

log = get_logger("agent.mesh")

# Makes the machine's iptables firewall accept packets. It takes an owner, and matches by built-in chain.
AcceptInFirewall = Callable[[str, dict[str, list[str]]], None]


class MeshContext(NamedTuple):
    """The parts of the agent that the mesh works with."""

    settings: AgentSettings
    names: KernelNames
    topology: Topology
    address: NodeAddress
    # Is called when the mesh's error or the node's public keys have changed.
    on_change: Callable[[], None]


class MeshLoader:
    """The mesh of one node, if there is one."""

    def __init__(self, context: MeshContext, accept_in_firewall: AcceptInFirewall) -> None:
        self._context = context
        self._accept_in_firewall = accept_in_firewall
        self._invitation = context.settings.data_dir / MESH_FOLDER / MESH_INVITATION_FILE
        self._mesh: NodeMesh | None = None
        self._loaded = asyncio.Event()

    @property
    def error(self) -> str:
        """Why this node cannot encrypt the traffic that needs it, or ""."""
        if not is_host_root() and self.encrypted_nodes():
            return "the agent does not run as root"
        return self._mesh.error if self._mesh is not None else ""

    def encrypted_nodes(self) -> set[str]:
        """Returns the names of the nodes whose pods this node may reach only through the mesh."""
        topology = self._context.topology
        on_mesh_address = self._mesh.nodes_on_mesh_address if self._mesh is not None else ()
        encrypted = topology.encrypted_nodes(self._context.settings.name, on_mesh_address)
        if not self._context.address.is_on_loopback:
            return encrypted
        # Nodes on loopback share one machine, so their packets cross no network. But a node is also on
        # loopback while its machine has no address yet, and must not route to other machines in plaintext.
        addresses = {node.name: parse_ip(node.address) for node in topology.nodes.values()}
        return encrypted - {name for name, ip in addresses.items() if ip is None or ip.is_loopback}

    def uplink(self) -> wire.Uplink:
        """Returns what the node reports about its connection."""
        uplink = wire.Uplink(public_address=self._context.settings.public_address)
        uplink.MergeFrom(self._context.address.uplink)
        uplink.mesh_keys = self._mesh.public_keys if self._mesh is not None else b""
        return uplink

    def state(self) -> bytes:
        """Returns the value for `UsageReport.mesh`."""
        return self._mesh.state() if self._mesh is not None else b""

    async def open(self) -> None:
        """Reads the node's invitation, which is newer than its saved topology. Call it before `configure`."""
        topology = self._context.topology
        try:
            topology.mesh = await in_thread(self._read_invitation)
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            log.warning("ignoring the invitation to the mesh", path=self._invitation, why=error)
        if not topology.mesh and self._invitation.parent.exists() and is_host_root():
            # The mesh may have ended just before the previous agent process did.
            await self._context.address.use_mesh_address("")
            await in_thread(devices.remove_mesh, self._context.names)

    def _read_invitation(self) -> bytes:
        """Returns the invitation. Blocks. Raises: OSError, or ValueError if this node cannot use it."""
        encoded = self._invitation.read_bytes()
        from orchestra_agent.network.mesh.members import check_invitation

        check_invitation(encoded, self._context.settings.name)
        return encoded

    def forget_invitation(self) -> None:
        """Deletes the invitation, because a master has sent the topology."""
        self._invitation.unlink(missing_ok=True)

    async def configure(self) -> None:
        """Brings the mesh in line with the topology and the machine's address."""
        encoded = self._context.topology.mesh
        if self._mesh is None and (not encoded or not is_host_root() or self._context.address.is_on_loopback):
            return
        from google.protobuf.message import DecodeError

        from orchestra.pb import mesh_v1_pb2 as pb
        from orchestra_agent.network.mesh.guard import firewall_matches
        from orchestra_agent.network.mesh.node_mesh import NodeMesh

        try:
            mesh = pb.Mesh.FromString(encoded)
        except DecodeError as error:
            log.warning("the list of the mesh's members is damaged: waiting for a master's", why=error)
            return
        if self._mesh is None:
            self._mesh = NodeMesh(self._context)
            self._loaded.set()
        self._accept_in_firewall("mesh", firewall_matches(self._context.names) if encoded else {})
        await self._mesh.configure(mesh)

    async def run(self) -> None:
        """Runs the mesh's background work once there is a mesh, until it is cancelled."""
        await self._loaded.wait()
        assert self._mesh is not None
        await self._mesh.run()

    def close(self) -> None:
        """Stops managing the mesh, which keeps working."""
        if self._mesh is not None:
            self._mesh.close()
