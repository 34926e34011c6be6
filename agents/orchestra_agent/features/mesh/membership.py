"""The node's membership in the mesh: its invitation, and the nodes whose traffic it must encrypt."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from ipaddress import ip_network
from typing import TYPE_CHECKING

from orchestra.aio.actor import Factory, OnDemand
from orchestra.aio.waiting import in_thread
from orchestra.base.log import get_logger
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.features.mesh.context import MeshContext
from orchestra_agent.network import devices
from orchestra_agent.network.addressing.layout import DeviceRange
from orchestra_agent.network.node_network import Membership, NodeNetwork
from orchestra_agent.network.services.frontends import parse_ip
from orchestra_agent.node.address import NodeAddress
from orchestra_agent.node.data_dir import MESH_FOLDER, MESH_INVITATION_FILE
from orchestra_agent.node.user_ids import owns_network
from orchestra_agent.settings import AgentSettings

if TYPE_CHECKING:
    from orchestra.pb.mesh_v1_pb2 import Mesh
    from orchestra_agent.features.mesh.node_mesh import NodeMesh

log = get_logger("agent.mesh")

# `FirewallMonitor.accept`.
AcceptInFirewall = Callable[[str, dict[str, list[str]], Sequence[DeviceRange]], None]


def registered_address(settings: AgentSettings, saved_topology: bytes) -> str:
    """Returns the machine's own address in its invitation or its saved list of members, or "". It blocks."""
    folder = settings.data_dir / MESH_FOLDER
    if not folder.exists():
        return ""
    from orchestra.pb import mesh_v1_pb2 as pb

    lists = [each.object.mesh for each in wire.Orders.FromString(saved_topology).orders if each.object.mesh]
    # `MeshMembership` warns of a list that cannot be read.
    with suppress(OSError):
        lists.insert(0, (folder / MESH_INVITATION_FILE).read_bytes())
    for encoded in lists:
        with suppress(*PARSE_ERRORS):
            if address := _own_address_in(pb.Mesh.FromString(encoded), settings.name):
                return address
    return ""


def _own_address_in(mesh: "Mesh", name: str) -> str:
    return next((each.local_address for each in mesh.members if each.name == name), "")


class MeshMembership(Membership):
    """The mesh of one node, if there is one."""

    def __init__(self, context: MeshContext, accept_in_firewall: AcceptInFirewall) -> None:
        self._context = context
        self._accept_in_firewall = accept_in_firewall
        self._invitation = context.settings.data_dir / MESH_FOLDER / MESH_INVITATION_FILE
        self.node = OnDemand(self._load)

    @classmethod
    def of(cls, settings: AgentSettings, address: NodeAddress, network: NodeNetwork) -> "MeshMembership":
        context = MeshContext(settings, network.names, network.topology, address, network.report_change)
        return cls(context, network.firewall.accept)

    def _load(self) -> "Factory[NodeMesh]":
        from orchestra_agent.features.mesh.node_mesh import NodeMesh

        return lambda: NodeMesh(self._context)

    @property
    def error(self) -> str:
        if not owns_network() and self.encrypted_nodes():
            return "the agent does not run as root"
        return self.node.actor.error if self.node.actor is not None else ""

    def encrypted_nodes(self) -> set[str]:
        topology = self._context.topology
        on_mesh_address = self.node.actor.nodes_on_mesh_address if self.node.actor is not None else ()
        encrypted = topology.encrypted_nodes(self._context.settings.name, on_mesh_address)
        if not self._context.address.is_on_loopback:
            return encrypted
        # Nodes on loopback share one machine, so their packets cross no network. But a node is also on
        # loopback while its machine has no address yet, and must not route to other machines in plaintext.
        addresses = {node.name: parse_ip(node.address) for node in topology.nodes.values()}
        return encrypted - {name for name, ip in addresses.items() if ip is None or ip.is_loopback}

    @property
    def public_keys(self) -> bytes:
        return self.node.actor.public_keys if self.node.actor is not None else b""

    def close(self) -> None:
        if self.node.actor is not None:
            self.node.actor.close()

    async def open(self) -> None:
        """Reads the node's invitation, which is newer than its saved topology."""
        topology = self._context.topology
        try:
            topology.mesh = await in_thread(self._read_invitation)
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            log.warning("ignoring the invitation to the mesh", path=self._invitation, why=error)
        if not topology.mesh and self._invitation.parent.exists() and owns_network():
            # The mesh may have ended just before the previous agent process did.
            await self._context.address.use_mesh_address("")
            await in_thread(devices.remove_mesh, self._context.names)
        if not topology.mesh:
            self._context.delete_saved_guard()

    def _read_invitation(self) -> bytes:
        """Returns the invitation. Blocks. Raises: OSError, or ValueError if this node cannot use it."""
        encoded = self._invitation.read_bytes()
        from orchestra_agent.features.mesh.members import check_invitation

        check_invitation(encoded, self._context.settings.name)
        return encoded

    def forget_invitation(self) -> None:
        self._invitation.unlink(missing_ok=True)

    async def configure(self) -> None:
        context = self._context
        if self.node.actor is None and (
            not context.topology.mesh or not owns_network() or context.address.is_on_loopback
        ):
            return
        node = await self.node.get()
        encoded = context.topology.mesh

        from orchestra.pb import mesh_v1_pb2 as pb
        from orchestra_agent.features.mesh.guard import PROBE_PORT, firewall_matches
        from orchestra_agent.features.mesh.members import control_ports

        try:
            mesh = pb.Mesh.FromString(encoded)
        except PARSE_ERRORS as error:
            log.warning("the list of the mesh's members is damaged: waiting for a master's", why=error)
            return
        context.address.registered = _own_address_in(mesh, context.settings.name)
        ports = control_ports(mesh)
        members = []
        if mesh.cidr:
            members.append(DeviceRange(ip_network(mesh.cidr), PROBE_PORT, is_relayed=True, tcp_ports=ports))
        self._accept_in_firewall("mesh", firewall_matches(context.names, ports) if encoded else {}, members)
        await node.configure(mesh)
