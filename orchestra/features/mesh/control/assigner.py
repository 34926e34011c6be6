"""Gives each node its site, and starts the mesh when the cluster needs one.

The result of `SiteAssigner.place` is written with the registering agent's Node. So a site costs no write of
its own, and no agent learns of a node before that node has its site.
"""

import asyncio
from collections.abc import Callable
from functools import partial
from ipaddress import ip_network
from itertools import chain, repeat
from pathlib import Path
from typing import TYPE_CHECKING, Final

from orchestra.aio.rpc.arrival import Arrival
from orchestra.apiserver.authors import EXEMPT, writing_as
from orchestra.base.errors import NotFound, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.hub import AgentHub
from orchestra.control.agents.nodes.registration import WriteSite, no_site
from orchestra.control.agents.session import AgentSession
from orchestra.control.agents.site_placement import SitePlacement
from orchestra.features.mesh.control import placement
from orchestra.features.mesh.control.placement import Location
from orchestra.features.mesh.control.topology import Topology
from orchestra.informers import latest
from orchestra.objects.exposure.nodes import GUEST_NAT, OPEN_NAT
from orchestra.objects.kinds import NODE
from orchestra.objects.network import sites
from orchestra.objects.network.ranges import KUBERNETES
from orchestra.objects.network.sites import is_private, is_public
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core

if TYPE_CHECKING:
    from orchestra.features.mesh.control.manager import MeshManager
    from orchestra.pb.mesh_v1_pb2 import Member

log = get_logger("agents")

# A node's public address is stored at most this often, because it may alternate between two providers.
PUBLIC_ADDRESS_SECONDS: Final = 60
# The pauses between the tries to reach an agent through its NAT.
_FIRST_NAT_PAUSES_SECONDS: Final = (2, 60)
_NAT_PAUSE_SECONDS: Final = 600
_NO_NETWORK: Final = (
    "the agent has a loopback address, as behind a tunnel, so nothing shows where its machine is: give it "
    "that machine's own IP address as --address"
)
# A LAN in this range is a home, even if its router forwards all ports to one machine.
_HOME_RANGE: Final = ip_network("192.168.0.0/16")
# A new node's registration waits this long.
_CONNECT_SECONDS: Final = 1.0


def _read_boot_id() -> str:
    """Returns the ID of this machine's current boot, or "" if a sandbox hides it."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return ""


class SiteAssigner(Topology, SitePlacement):
    """The sites of all nodes. Like the hub, it exists for one term of a master's leadership."""

    def __init__(self, hub: AgentHub) -> None:
        super().__init__(hub.objects, hub.informers, hub.sessions, hub.rounds)
        # An agent that reports the same boot ID runs on this master's machine.
        self.boot_id = _read_boot_id()
        # None until the cluster needs a mesh.
        self.mesh: MeshManager | None = None
        self._is_loaded = False
        self._loading = asyncio.Lock()
        self._is_stopped = False
        # By node: the monotonic time at which its public address was last replaced.
        self._public_changed_ns: dict[str, int] = {}
        self._unsubscribe: list[Callable[[], None]] = []

    def start(self) -> None:
        self._unsubscribe = [
            self.nodes.subscribe(self._node_changed),
            self.cidrs.subscribe(lambda old, new: self._setting_changed()),
        ]

    def stop(self) -> None:
        """Unsubscribes, and stops maintaining the mesh."""
        self._is_stopped = True
        while self._unsubscribe:
            self._unsubscribe.pop()()
        if self.mesh is not None:
            self.mesh.stop()

    async def load(self) -> None:
        """Reads the stored mesh once, so that no snapshot of a new leader lacks it. Raises: ApiError."""
        if self._is_loaded:
            return
        async with self._loading:
            if not self._is_loaded:
                stored = await self.objects.guarded_store.get(sites.MESH_KEY)
                if stored is not None:
                    await self.started_mesh().adopt(stored)
                self._is_loaded = True
                self._setting_changed()

    def started_mesh(self) -> "MeshManager":
        """Returns the manager of the mesh, which the first call starts. Raises: Unavailable."""
        if self._is_stopped:
            raise Unavailable("this master has stopped leading; retry", not_done=True)
        if self.mesh is None:
            from orchestra.features.mesh.control.manager import MeshManager

            self.mesh = MeshManager(self, self.load)
        return self.mesh

    def mesh_members(self) -> "list[Member]":
        return [] if self.mesh is None else [each.member for each in self.mesh.stored.members]

    def _node_changed(self, old: core.Node | None, new: core.Node | None) -> None:
        if old is None or new is None or _site_fields(old) != _site_fields(new):
            self._reindex(latest(old, new).metadata.name)

    def _reindex(self, name: str) -> None:
        """Makes the index agree with the cached Node."""
        node = self.nodes.get("", name)
        if node is None:
            self.index.put(name, "", Location())
            self._public_changed_ns.pop(name, None)
        else:
            self.index.put(name, placement.site_of(node), placement.location_of(node))
        self._changed()

    def _setting_changed(self) -> None:
        is_running = self._is_loaded and not self._is_stopped
        if is_running and self.encryption != sites.OFF and self.nodes_without_label():
            # Its next pass adds the labels, even if the cluster needs no mesh.
            self.started_mesh()
        self._changed()

    def _changed(self) -> None:
        if self._is_loaded and not self._is_stopped and (self.mesh is not None or self.nodes_need_mesh()):
            self.started_mesh().wake()

    def session_closed(self, session: AgentSession) -> None:
        """Releases the site that `place` has reserved, if the Node was not written."""
        if not session.synced:
            self._reindex(session.node)

    async def place(self, session: AgentSession, register: agent.Register) -> WriteSite | str:
        """Returns a function that writes the site into the agent's Node, or the reason to refuse the agent.

        The site is reserved at once, so that machines of one network that register together get the same one.
        Raises: ApiError.
        """
        await self.load()
        name = session.node
        # Only a simulated node, which has no traffic, lacks an uplink.
        has_uplink = register.HasField("uplink")
        if not has_uplink:
            if self.encryption == sites.OFF:
                return no_site
            # Wherever its process runs, it must not become a site. So it counts as on the master's machine.
            session.arrival = session.arrival._replace(source="127.0.0.1")
        session.is_on_leader = bool(self.boot_id) and register.node_info.bootID == self.boot_id
        label = register.labels.get(sites.SITE_LABEL, "")
        masters = await self.masters()
        # Only a master's machine can join under that master's name.
        is_elsewhere = bool(self.boot_id) and not session.is_on_leader and name != session.arrival.master
        is_new = self.nodes.get("", name) is None
        if is_new and is_elsewhere and placement.hides_its_network(register.uplink, session.arrival, masters):
            return _NO_NETWORK
        await self._examine_nat(session, register, masters)
        location = self._locate(session, register.uplink, masters)
        node = self.nodes.get("", name)
        site = label or _site_after(node, location)
        other_sites = len(self.index.sizes) - (site in self.index.sizes)
        needs_mesh = self.encryption == sites.ALL or (self.encryption == sites.SITES and other_sites)
        if needs_mesh and node is None and len(self.index.machines) >= sites.MESH_MEMBERS_MAX:
            return (
                f'a node at the site "{site}" needs the mesh, which is limited to '
                f"{sites.MESH_MEMBERS_MAX} nodes: remove nodes, or use one site for all nodes"
            )
        self.index.put(name, site, location)
        if has_uplink:
            session.uplink = agent.Uplink()
            session.uplink.CopyFrom(register.uplink)
            session.has_own_site_label = bool(label)
        self._changed()
        return partial(self._write_site, location=location, own_label=label)

    async def _examine_nat(self, session: AgentSession, register: agent.Register, masters: set[str]) -> None:
        """Sets `has_open_nat`, for a new node before it gets a pod. A firewall may also be opened later."""
        seen = self._observe(session, register.uplink, masters)
        address = address_to_try(seen, session.arrival)
        node = self.nodes.get("", session.node)
        is_known = seen.nat or (node is not None and placement.location_of(node).nat)
        if is_known or not (address and 0 < register.kubelet_port < 1 << 16):
            return
        # A node that is the router of others would answer in their place.
        if any(each.interface.startswith(f"{address}/") for _, each in self.index.machines.values()):
            return
        is_open = partial(accepts_connection, address, register.kubelet_port)

        async def keep_trying() -> None:
            for seconds in chain(_FIRST_NAT_PAUSES_SECONDS, repeat(_NAT_PAUSE_SECONDS)):
                await asyncio.sleep(seconds)
                if await is_open():
                    session.has_open_nat = True
                    self._update_later(session, 0)
                    return

        session.has_open_nat = node is None and await is_open()
        if not session.has_open_nat:
            session.tasks.start("nat", keep_trying)

    def _observe(self, session: AgentSession, uplink: agent.Uplink, masters: set[str]) -> Location:
        mesh_cidr = None if self.mesh is None else self.mesh.cidr
        seen = placement.observe(
            uplink, session.arrival, masters, mesh_cidr, is_on_leader=session.is_on_leader
        )
        return seen._replace(nat=OPEN_NAT) if session.has_open_nat else seen

    def _write_site(self, node: core.Node, location: Location, own_label: str) -> bool:
        """Writes the site into a Node. `own_label` is the site from the agent's flag --labels, or ""."""
        # Several values of the label delay evictions and change where Services send connections. An upgraded
        # cluster, whose encryption is off, must not get that only because its nodes have public addresses.
        # A new cluster's first nodes may register before its setting is stored.
        is_off = self.encryption == sites.OFF and self.cidrs.get("", KUBERNETES) is not None
        has_changed = placement.write_location(node, location, adds_label=not is_off)
        if own_label:
            node.metadata.labels[sites.SITE_LABEL] = own_label
        return has_changed

    def _locate(self, session: AgentSession, uplink: agent.Uplink, masters: set[str]) -> Location:
        """Returns the new evidence about a session's node, with the site that the masters choose for it."""
        name = session.node
        mesh = self.mesh
        arrival = session.arrival
        seen = self._observe(session, uplink, masters)
        node = self.nodes.get("", name)
        before = Location() if node is None else placement.location_of(node)
        if not before.site and mesh is not None:
            # An invited machine, or one whose Node was deleted, keeps the site that it has in the mesh.
            before = mesh.location_of(name)
        if before.site and not placement.has_moved(before, seen):
            return self._limit_public_changes(session, before, placement.updated(before, seen))
        gateway_site = "" if mesh is None else mesh.site_at(arrival.source, other_than=name)
        chosen = self.choose(name, seen, arrival, gateway_site, before.site)
        is_guest = node is None and uplink.is_in_cloud and self.index.is_home(chosen.site)
        return chosen._replace(nat=GUEST_NAT) if is_guest else chosen

    def choose(
        self, name: str, seen: Location, arrival: Arrival, gateway_site: str = "", former_site: str = ""
    ) -> Location:
        """Adds the site to the evidence about a machine that is new or has moved."""
        own_entry = self.index.machines.get(name, ("", Location()))
        self.index.put(name, "", Location())
        site = self.index.choose(name, seen, arrival, gateway_site, former_site)
        self.index.put(name, *own_entry)
        return seen._replace(site=site)

    def _limit_public_changes(self, session: AgentSession, before: Location, location: Location) -> Location:
        """Keeps the former public address if it was stored a moment ago, and stores the new one later."""
        if not before.public or before.public == location.public:
            return location
        now_ns = self.objects.clock.monotonic_ns()
        changed_ns = self._public_changed_ns.get(session.node)
        if changed_ns is None or now_ns - changed_ns >= PUBLIC_ADDRESS_SECONDS * NS_PER_SECOND:
            self._public_changed_ns[session.node] = now_ns
            return location
        self._update_later(session, PUBLIC_ADDRESS_SECONDS)
        return location._replace(public=before.public)

    def record_report(self, session: AgentSession, uplink: agent.Uplink) -> None:
        """Handles the uplink in a NodeReport."""
        before = session.uplink
        if before is None or before == uplink:
            return
        session.uplink = agent.Uplink()
        session.uplink.CopyFrom(uplink)
        if placement.is_outdated(session.arrival, before.interface, uplink.interface):
            is_in_mesh = self.mesh is not None and self.mesh.site_at(session.arrival.source, other_than="")
            session.has_open_nat = False
            if not is_in_mesh:
                session.arrival = Arrival()
        if before.has_full_tunnel and not uplink.has_full_tunnel:
            # The connection may have been made through the VPN.
            session.arrival = Arrival()
        self._update_later(session, 0)
        self._changed()

    def _update_later(self, session: AgentSession, seconds: float) -> None:
        """Updates the site of a connected node after a delay, in one of the session's tasks."""
        name = "site-later" if seconds else "site"
        if session.tasks.runs(name):
            return

        async def update() -> None:
            await asyncio.sleep(seconds)
            written = None
            # A report may arrive during the write.
            while session.uplink is not None and session.uplink is not written:
                written = session.uplink
                await self._update(session, written)

        session.tasks.start(name, update)

    async def _update(self, session: AgentSession, uplink: agent.Uplink) -> None:
        await self.nodes.wait_revision(self.objects.store.revision)
        location = self._locate(session, uplink, await self.masters())
        node = self.nodes.get("", session.node)
        if node is None or location == placement.location_of(node):
            return
        own_label = placement.site_of(node) if session.has_own_site_label else ""
        self.index.put(session.node, own_label or _site_after(node, location), location)
        try:
            with writing_as(EXEMPT):
                write = partial(self._write_site, location=location, own_label=own_label)
                await self.objects.mutate(NODE, "", session.node, write)
        except NotFound:
            log.debug("a node was deleted before its site was updated", node=session.node)


def assign_sites(hub: AgentHub) -> None:
    """Makes a hub that does not follow its informers yet give each node a site."""
    hub.sites = SiteAssigner(hub)
    hub.feed.network.chosen_site = placement.site_of


def assigner_of(hub: AgentHub) -> SiteAssigner:
    """Returns what `assign_sites` has given the hub."""
    assert isinstance(hub.sites, SiteAssigner)
    return hub.sites


def _site_fields(node: core.Node) -> tuple[str | None, str | None]:
    return node.metadata.labels.get(sites.SITE_LABEL), node.metadata.annotations.get(sites.UPLINK_ANNOTATION)


def _site_after(node: core.Node | None, location: Location) -> str:
    """Returns the site that a node will have: a user's choice, or else that of the masters."""
    if node is None:
        return location.site
    site = placement.site_of(node)
    return location.site if site == placement.location_of(node).site else site


def address_to_try(seen: Location, arrival: Arrival) -> str:
    """Returns the public IPv4 address that may stand for a machine, or "" if nothing needs to be tried.

    A machine behind a cloud's 1:1 NAT is open to the internet, but its connections look like those from a
    home. A home's router passes on only the ports that its owner has chosen, so the leader tries the agent's
    own kubelet port at the address from which the agent's session comes.
    """
    own = seen.address
    if own is None or own.version != 4 or own.is_loopback or not is_private(own) or own in _HOME_RANGE:
        return ""
    # An agent on a master's machine has that master's address.
    public = seen.masters if arrival.is_local else seen.public
    return public if is_public(public) and ":" not in public and not seen.endpoint else ""


async def accepts_connection(address: str, port: int) -> bool:
    try:
        async with asyncio.timeout(_CONNECT_SECONDS):
            transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, address, port)
    except OSError:
        return False
    transport.close()
    return True
