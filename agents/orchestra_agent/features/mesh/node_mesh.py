"""Keeps this node's WireGuard device, routes and keys in their desired state, and exchanges the probes.

Everything is left in the kernel when the agent exits, so pods stay connected while it restarts.
"""

import asyncio
import contextlib
import math
import random
import socket
import time
from collections.abc import Awaitable, Callable
from ipaddress import IPv4Address, IPv4Network, ip_interface
from typing import Final

from orchestra.aio.actor import Actor
from orchestra.aio.waiting import in_thread, wait_until_set
from orchestra.base.log import get_logger
from orchestra.linux import netlink, rtnetlink
from orchestra.linux.ip import Ip
from orchestra.linux.routing_rules import RULE_CHANGES
from orchestra.linux.rtnetlink import Rtnetlink
from orchestra.objects.network.sites import MESH_PORT
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import mesh_v1_pb2 as pb
from orchestra.store.persistence.disk import SystemDisk, replace_file
from orchestra_agent.features.mesh import guard, keys, other_vpns, routes
from orchestra_agent.features.mesh.context import MeshContext
from orchestra_agent.features.mesh.device import WireGuardDevice
from orchestra_agent.features.mesh.endpoint_names import EndpointNames
from orchestra_agent.features.mesh.guard import PROBE_PORT
from orchestra_agent.features.mesh.members import MeshPlan, nodes_on_mesh_address, plan_mesh
from orchestra_agent.features.mesh.paths import PathFinder
from orchestra_agent.features.mesh.wireguard.config import OVERHEAD_BYTES, peer_changes
from orchestra_agent.network import devices
from orchestra_agent.network.netfilter import nftables
from orchestra_agent.node.address import is_assigned

log = get_logger("agent.mesh")

# A setup that has failed is repeated after this time.
_RETRY_SECONDS: Final = 5.0
# The least time between two repairs. It batches the kernel's notifications, which each new pod causes too.
_REPAIR_PAUSE_SECONDS: Final = 1.0
# A rotation waits until the masters have had the node's next key for this long, so that all nodes have it.
_KEY_PROPAGATION_SECONDS: Final = 5.0
# After the keys could not be generated or saved, the next attempt waits for this long.
_KEY_RETRY_SECONDS: Final = 60.0
# The announcement of a rotation gets no reply, so it is sent this many times, with this pause after each.
_ANNOUNCEMENTS: Final = 3
_ANNOUNCEMENT_PAUSE_SECONDS: Final = 0.02
# Packets on the internet have at most this size, whatever the MTU of the machine's own network is.
_ETHERNET_MTU: Final = 1500
# The kernel turns IPv6 off on a device whose MTU is smaller than this.
_IPV6_MTU_MIN: Final = 1280
# Enough for a reply that lists all members.
_DATAGRAM_BYTES_MAX: Final = 48 << 10
# One event loop iteration reads at most this many datagrams, so that a flood cannot stall the agent.
_READS_MAX: Final = 64


class _RangeInUse(OSError):
    """Another device of the machine has an address in the mesh's range."""


class _ProbeSocket:
    """An open socket, which calls `on_probe` with each sender and message. Creating it can raise OSError.

    It is bound to the WireGuard device and to the node's probe address. WireGuard accepts a probe address as
    a source only from its owner, so the sender of each datagram is authentic.
    """

    def __init__(
        self, device: str, address: IPv4Address, on_probe: Callable[[IPv4Address, pb.Probe], None]
    ) -> None:
        self._on_probe = on_probe
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device.encode())
            sock.bind((str(address), PROBE_PORT))
            # The `with` closes the socket if binding fails, so a duplicate is kept.
            self._socket = sock.dup()
        self._socket.setblocking(False)
        asyncio.get_running_loop().add_reader(self._socket.fileno(), self._read)

    def send(self, receiver: IPv4Address, probe: pb.Probe) -> None:
        """Sends a probe. One that cannot be sent, as to a peer without an endpoint, counts as lost."""
        with contextlib.suppress(OSError):
            self._socket.sendto(probe.SerializeToString(), (str(receiver), PROBE_PORT))

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self._socket.fileno())
        self._socket.close()

    def _read(self) -> None:
        for _ in range(_READS_MAX):
            try:
                data, (host, port) = self._socket.recvfrom(_DATAGRAM_BYTES_MAX)
            except OSError:
                # The queue is empty, or the kernel reports an error about an earlier datagram.
                return
            # The sending agent holds this port, so other programs on its machine cannot use it.
            if port != PROBE_PORT:
                continue
            try:
                probe = pb.Probe.FromString(data)
            except PARSE_ERRORS as error:
                log.debug("ignored a malformed probe", sender=host, why=error)
                continue
            self._on_probe(IPv4Address(host), probe)


class NodeMesh(Actor):
    """The mesh on one node. Call `configure` after each change.

    It calls the context's `on_change` when `error` or `public_keys` has changed.

    Times are those of `time.monotonic`: uvloop's clock counts whole milliseconds, and a LAN is faster.
    """

    def __init__(self, context: MeshContext) -> None:
        self._context = context
        self._device = WireGuardDevice(context.names.mesh_device, MESH_PORT)
        # The masters' latest message.
        self._mesh = pb.Mesh()
        # None until they have been loaded.
        self._keys: keys.NodeKeys | None = None
        # Since when the masters' message has these keys; None if it has others.
        self._keys_published_at: float | None = None
        # When the keys have last failed to be generated or saved.
        self._keys_failed_at = -math.inf
        # None while this node is not a member.
        self._finder: PathFinder | None = None
        # The socket, with the ifindex and the address to which it is bound. None without a working device.
        self._socket: _ProbeSocket | None = None
        self._socket_binding = (0, IPv4Address(0))
        # The commands that have created the present nftables table.
        self._guard_commands: list[str] = []
        self._is_guard_saved = False
        # Why the node has no working WireGuard device; "" if it has one, or is not a member.
        self.error = ""
        # Held while anything in the kernel is changed.
        self._lock = asyncio.Lock()
        self._is_configured = asyncio.Event()
        self._step_needed = asyncio.Event()
        self._repair_needed = asyncio.Event()
        self._endpoint_names = EndpointNames(context.settings.data_dir, self._repair_needed.set)

    @property
    def public_keys(self) -> bytes:
        """The value for `Uplink.mesh_keys`."""
        return self._keys.public.SerializeToString() if self._keys is not None else b""

    @property
    def nodes_on_mesh_address(self) -> set[str]:
        """The names of the nodes whose InternalIP is their mesh address."""
        return nodes_on_mesh_address(self._mesh)

    async def state(self, find_silent: Callable[[set[str]], Awaitable[set[str]]]) -> bytes:
        """Returns the encoded `NodeState`, or b"" if this node is not a member.

        `find_silent` takes names of nodes, and returns those with whose pods no packets pass.
        """
        from orchestra_agent.features.mesh.path_report import describe_paths

        finder = self._finder
        if finder is None:
            return b""
        silent = await find_silent({each.tunnel.peer.name for each in finder.routes.values() if each.works})
        state = pb.NodeState(error=self.error, key_since=self._keys.since if self._keys else 0)
        if not self.error:
            state.implementation = (
                pb.NodeState.IMPLEMENTATION_KERNEL
                if self._device.is_in_kernel
                else pb.NodeState.IMPLEMENTATION_USERSPACE
            )
        state.paths.extend(describe_paths(finder, bool(self._context.settings.public_address), silent))
        self._endpoint_names.explain(each for each in state.paths if each.member not in silent)
        if self.error:
            for path in state.paths:
                path.problem = f"{self._context.settings.name} has no WireGuard device: {self.error}"
        return state.SerializeToString()

    async def configure(self, mesh: pb.Mesh) -> None:
        """Applies the masters' message, the topology and the machine's address. An empty message ends it.

        A failure is stored in `error`, and `run` retries.
        """
        try:
            async with self._lock:
                self._mesh = mesh
                self._is_configured.set()
                await self._sync()
        except asyncio.CancelledError:
            # The caller's session with a master has ended. The next one may need the rest of this setup.
            self._repair_needed.set()
            raise
        self._step_needed.set()

    async def run(self) -> None:
        """Probes, follows the results, and repairs what other programs change, until it is cancelled."""
        # A repair without a list of members would remove the device of the previous agent.
        await self._is_configured.wait()
        groups = rtnetlink.LINK_CHANGES | rtnetlink.ADDRESS_CHANGES | rtnetlink.ROUTE_CHANGES | RULE_CHANGES
        with netlink.notifications(netlink.ROUTE, groups, self._on_notification):
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._repair())
                tasks.create_task(self._endpoint_names.run())
                await self._follow_paths()

    def close(self) -> None:
        """Closes the probe socket. The device keeps working."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    # -- the device, the routes and the nftables table ---------------------------------------------

    def _on_notification(self, message: bytes) -> None:
        if not rtnetlink.is_about_virtual_ip(message):
            self._repair_needed.set()

    async def _repair(self) -> None:
        while True:
            await wait_until_set(self._repair_needed, _RETRY_SECONDS if self.error else None)
            self._repair_needed.clear()
            async with self._lock:
                await self._sync()
            self._step_needed.set()
            await asyncio.sleep(_REPAIR_PAUSE_SECONDS)

    async def _sync(self) -> None:
        """Brings everything to the desired state. The caller holds `_lock`."""
        before = (self.error, self.public_keys)
        context = self._context
        try:
            interface = ip_interface(context.address.uplink.interface or context.address.local)
            mesh = await self._endpoint_names.resolved(self._mesh)
            plan = plan_mesh(mesh, context.settings.name, context.topology, interface)
            if plan is None:
                await self._leave()
            else:
                await self._set_up(plan)
            self.error = ""
        except (OSError, ValueError) as error:
            self.error = str(error)
            self.close()
        if self.error and self.error != before[0]:
            log.warning("cannot set up WireGuard: traffic that needs encryption is dropped", why=self.error)
            self._repair_needed.set()
        if (self.error, self.public_keys) != before:
            self._context.on_change()

    async def _leave(self) -> None:
        was_guarded = self._context.delete_saved_guard()
        if self._finder is not None or self._context.address.mesh_address or was_guarded:
            self.close()
            await self._context.address.use_mesh_address("")
            await in_thread(devices.remove_mesh, self._context.names)
            self._finder = None
            self._guard_commands = []

    async def _set_up(self, plan: MeshPlan) -> None:
        now = time.monotonic()
        if self._finder is None:
            self._finder = PathFinder(plan, now, random.Random())
        elif plan != self._finder.plan:
            if plan.local_address != self._finder.plan.local_address:
                self._finder.probe_all(now)
            self._finder.set_plan(plan, now)
        finder = self._finder
        try:
            if self._keys is None:
                self._keys = await in_thread(keys.load_or_create, self._context.settings.data_dir)
            link = await in_thread(self._ensure_device, plan, self._keys.current.private)
        except _RangeInUse:
            # Dropping the whole range would cut the machine off from that network, and any masters in it.
            await in_thread(self._write_routes, plan._replace(cidr=IPv4Network(plan.address)), 0)
            raise
        except OSError:
            # Without a device, the routes and the table drop the packets that would need it.
            await in_thread(self._write_routes, plan, 0)
            raise
        await in_thread(self._write_routes, plan, link)
        if self._socket is None or self._socket_binding != (link, plan.probe_address):
            self.close()
            self._socket = _ProbeSocket(self._device.name, plan.probe_address, self._on_probe)
            self._socket_binding = (link, plan.probe_address)
            finder.adopt(await in_thread(self._device.read))
        await self._apply_paths(finder)
        await self._context.address.use_mesh_address(str(plan.address) if plan.uses_mesh_address else "")

    def _ensure_device(self, plan: MeshPlan, private_key: bytes) -> int:
        """Creates or repairs the device, and returns its ifindex. Blocks. Raises: OSError."""
        with Rtnetlink() as kernel:
            assigned = kernel.assigned_addresses()
            uplinks = [kernel.link(each.link).mtu for each in assigned if each.ip == plan.local_address]
            for each in assigned:
                if each.ip not in plan.cidr or each.ip in (plan.address, plan.probe_address):
                    continue
                name = kernel.link(each.link).name
                if name != self._device.name:
                    raise _RangeInUse(
                        f"the mesh's range {plan.cidr} overlaps the address {each.ip} of {name}: "
                        "give that device an address outside the range"
                    )
                # The node has been given another mesh address.
                kernel.delete_link(name)
                break
        mtu = max(min([_ETHERNET_MTU, *uplinks]) - OVERHEAD_BYTES, _IPV6_MTU_MIN)
        # Masquerading uses the device's first address, which must not be the probe address.
        addresses: list[Ip] = [plan.address, plan.probe_address]
        if plan.ipv6_address is not None and is_assigned("::1"):
            addresses.append(plan.ipv6_address)
        link = self._device.ensure(private_key, addresses, mtu)
        # A relay forwards packets even while it has no pod network, and sends them out of the same device.
        devices.ensure_sysctl(f"ipv4/conf/{link.name}/forwarding", 1)
        devices.ensure_sysctl(f"ipv4/conf/{link.name}/send_redirects", 0)
        return link.ifindex

    def _write_routes(self, plan: MeshPlan, link: int) -> None:
        """Writes the nftables table and the routes. Blocks. Raises: OSError."""
        names = self._context.names
        if not is_assigned(str(plan.local_address)):
            # A route cannot have a source address that the machine lacks.
            plan = plan._replace(local_address=plan.address)
        vpn_ports = other_vpns.source_ports()
        try:
            routes.sync_routes(names, plan, link, vpn_ports.of_all, has_ipv6=is_assigned("::1"))
        finally:
            # If a route is missing, only the table keeps its packets from leaving in plaintext.
            commands = guard.guard_commands(names, plan, vpn_ports)
            if commands != self._guard_commands or not self._has_guard():
                nftables.commit(commands)
                self._guard_commands = commands
                self._is_guard_saved = False
            self._save_guard()

    def _save_guard(self) -> None:
        path = self._context.settings.guard_file
        try:
            if path is not None and not self._is_guard_saved:
                replace_file(SystemDisk(), path, "\n".join(self._guard_commands).encode())
                self._is_guard_saved = True
        except OSError as error:
            # A full disk must not end the mesh. The next repair tries again.
            log.warning("cannot save the rules that block plaintext at the next boot", why=error)

    def _has_guard(self) -> bool:
        return nftables.has_rules(0, self._context.names.mesh_table, guard.CHAIN)

    # -- paths and keys ----------------------------------------------------------------------------

    def _on_probe(self, sender: IPv4Address, probe: pb.Probe) -> None:
        if self._finder is None or self._socket is None:
            return
        reply, has_changed = self._finder.on_probe(sender, probe, time.monotonic())
        if reply is not None:
            self._socket.send(sender, reply)
        if has_changed:
            self._step_needed.set()

    async def _follow_paths(self) -> None:
        while True:
            self._step_needed.clear()
            async with self._lock:
                try:
                    await self._step()
                except OSError as error:
                    # For example, wireguard-go has died.
                    log.info("cannot update the WireGuard device", why=error)
                    self.close()
                    self._repair_needed.set()
            while not self._step_needed.is_set():
                finder = self._finder if self._socket is not None else None
                now = time.monotonic()
                seconds = finder.next_step_at(now) - now if finder is not None else None
                await wait_until_set(self._step_needed, seconds)
                # A reply has usually postponed the repetition of its probe meanwhile.
                if finder is None or finder.is_step_due(time.monotonic()):
                    break

    async def _step(self) -> None:
        finder = self._finder
        if finder is None or self._socket is None:
            return
        now = time.monotonic()
        if now - self._keys_failed_at > _KEY_RETRY_SECONDS:
            try:
                await self._rotate_if_due(finder, self._socket)
            except OSError as error:
                # For example, the disk is full. The present keys still work, so the probes must go on.
                log.warning("cannot rotate or save the node's WireGuard keys", why=error)
                self._keys_failed_at = now
                # If the new keys are saved already, the repair gives them to the device.
                self._repair_needed.set()
                self._context.on_change()
        await self._apply_paths(finder)
        # Sending comes last, so that the time of the other work does not count as latency.
        for receiver, probe in finder.due_probes(time.monotonic()):
            self._socket.send(receiver, probe)

    async def _apply_paths(self, finder: PathFinder) -> None:
        state, has_guard = await in_thread(lambda: (self._device.read(), self._has_guard()))
        self._endpoint_names.look_up(
            each.tunnel.peer for each in finder.routes.values() if not each.tunnel.is_up
        )
        wanted = finder.wanted_peers(state, time.monotonic())
        if peer_changes(state.peers, wanted):
            await in_thread(self._device.set_peers, wanted, state)
        if not has_guard:
            self._repair_needed.set()

    async def _rotate_if_due(self, finder: PathFinder, probes: _ProbeSocket) -> None:
        assert self._keys is not None, "there is no socket without keys"
        now = time.monotonic()
        data_dir = self._context.settings.data_dir
        generation = self._mesh.key_generation
        if self._keys.generation is None:
            self._keys = await in_thread(keys.save, data_dir, self._keys._replace(generation=generation))
        own = next(member for member in self._mesh.members if member.name == self._context.settings.name)
        if own.keys.next != self._keys.next.public:
            self._keys_published_at = None
            return
        if self._keys_published_at is None:
            self._keys_published_at = now
        reaches_all = all(route.works for route in finder.routes.values())
        if now - self._keys_published_at < _KEY_PROPAGATION_SECONDS or not keys.is_rotation_due(
            self._keys, generation, time.time(), reaches_all
        ):
            return
        self._keys = await in_thread(keys.rotate, data_dir, self._keys, generation)
        for _ in range(_ANNOUNCEMENTS):
            for peer in finder.plan.peers:
                probes.send(peer.probe_address, pb.Probe(new_key=self._keys.current.public))
            await asyncio.sleep(_ANNOUNCEMENT_PAUSE_SECONDS)
        await in_thread(self._ensure_device, finder.plan, self._keys.current.private)
        # The probes make WireGuard start the handshakes with the new key.
        finder.probe_all(time.monotonic())
        log.info("rotated the node's WireGuard key")
        self._context.on_change()
