"""Stores the members of the mesh, and sends them to all agents.

All members are in one key of the store, which only the leader writes and nodes cannot access. So a node
cannot change another member or its own mesh address, and backups include the mesh. Agents are sent only what
has been stored.
"""

import asyncio
import contextvars
from collections.abc import Awaitable, Callable
from ipaddress import IPv4Network
from typing import Final

from orchestra.aio.supervisor import Supervisor
from orchestra.aio.waiting import spawn, wait_until_set
from orchestra.apiserver.authors import EXEMPT, writing_as
from orchestra.base.errors import ApiError, PreconditionFailed, Unavailable
from orchestra.base.log import get_logger
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.delivery.shared_table import ALWAYS_NEW
from orchestra.features.mesh.control import members
from orchestra.features.mesh.control.placement import Location
from orchestra.features.mesh.control.topology import Topology
from orchestra.objects.kinds import SERVICE_CIDR
from orchestra.objects.network import ranges, sites
from orchestra.objects.network.sites import MESH_KEY
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import mesh_v1_pb2 as mesh
from orchestra.pb import sites_v1_pb2 as pb
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.access.keyring.store_layout import CREDENTIALS
from orchestra.store.kv.contract import StoreUnavailable
from orchestra.store.mvcc.errors import Compacted
from orchestra.store.mvcc.keyindex import prefix_end
from orchestra.store.mvcc.model import (
    Compare,
    CompareResult,
    CompareTarget,
    DeleteRange,
    KeyValue,
    Put,
    Range,
)

log = get_logger("mesh")

# The key of the mesh among the objects that all agents get.
_UPDATE_KEY: Final = "mesh"
# How often expired invitations and changes of the masters' addresses are noticed.
_CHECK_SECONDS: Final = 5.0
_RETRY_SECONDS: Final = 1.0
# The pause after a pass, for each member. Changes during the pause share one write and one message.
_PAUSE_SECONDS_PER_MEMBER: Final = 0.004


class MeshManager:
    """Keeps the stored mesh current, in a background task that runs until `stop`."""

    def __init__(self, topology: Topology, load: Callable[[], Awaitable[None]]) -> None:
        """`load` returns once the stored mesh, if any, has been passed to `adopt`."""
        self._load = load
        self._topology = topology
        self._objects = topology.objects
        # The stored value, which is empty if there is none, and its revision, which is then 0.
        self.stored = pb.StoredMesh()
        self._revision = 0
        # The last message to the agents, and its range. Both are None while there is no mesh.
        self.message: mesh.Mesh | None = None
        self.cidr: IPv4Network | None = None
        # Why the last pass has failed, or "".
        self.error = ""
        # By credential ID: the name of its node. It is valid once `_has_credentials` is set.
        self._credentials: dict[str, str] = {}
        self._has_credentials = asyncio.Event()
        self._wake = asyncio.Event()
        self._writing = asyncio.Lock()
        # The new context keeps the task from acting as the agent whose registration has started it.
        self._task = spawn(self._run(), "mesh", context=contextvars.Context())

    def stop(self) -> None:
        self._task.cancel()

    def wake(self) -> None:
        """Requests a pass, because a Node, an agent's keys or the setting have changed."""
        self._wake.set()

    def entry(self, name: str) -> pb.StoredMember | None:
        """Returns the stored member with this name."""
        return next((each for each in self.stored.members if each.member.name == name), None)

    def location_of(self, name: str) -> Location:
        """Returns the evidence about a member, with its site. It is empty for any other name."""
        entry = self.entry(name)
        return Location() if entry is None else Location.decode(entry.uplink)._replace(site=entry.member.site)

    def site_at(self, address: str, other_than: str) -> str:
        """Returns the site of the member with this mesh address, or "". It skips `other_than`."""
        found = (each.member for each in self.stored.members if each.member.address == address)
        return next((member.site for member in found if member.name != other_than), "")

    async def adopt(self, found: KeyValue | None) -> None:
        """Takes over the store's value, and sends it to the agents."""
        async with self._writing:
            self._adopt(found)
            await self._publish()

    def _adopt(self, found: KeyValue | None) -> None:
        self._revision = 0 if found is None else found.mod_revision
        try:
            self.stored = pb.StoredMesh.FromString(b"" if found is None else found.value)
        except PARSE_ERRORS:
            log.warning("the stored mesh cannot be read: it is rebuilt from the connected agents")
            self.stored = pb.StoredMesh()

    async def _run(self) -> None:
        async with Supervisor("mesh", rng=self._objects.rng) as tasks:
            tasks.start("credentials", self._follow_credentials)
            tasks.start("members", self._keep_current)
            await tasks.wait_for_failure()

    async def _keep_current(self) -> None:
        await self._load()
        while True:
            self._wake.clear()
            try:
                await self.change()
            except ApiError as error:
                if error.message != self.error:
                    log.warning("cannot update the mesh", why=error)
                self.error = error.message
                await asyncio.sleep(_RETRY_SECONDS)
                continue
            self.error = ""
            await asyncio.sleep(len(self.stored.members) * _PAUSE_SECONDS_PER_MEMBER)
            await wait_until_set(self._wake, None if self.message is None else _CHECK_SECONDS)

    async def _follow_credentials(self) -> None:
        """Watches the nodes' credentials, so that a revocation at any master removes the member at once."""
        store = self._objects.store
        end = prefix_end(CREDENTIALS)
        while True:
            try:
                listed = await store.range(Range(CREDENTIALS, end))
                self._credentials.clear()
                for kv in listed.kvs:
                    self._credential_changed(kv)
                self._has_credentials.set()
                self.wake()
                with store.watch(CREDENTIALS, end, start_revision=listed.revision + 1) as watch:
                    async for batch in watch:
                        for event in batch.events:
                            self._credential_changed(event.kv)
            except (Compacted, StoreUnavailable) as error:
                log.debug("cannot follow the nodes' credentials", why=error)
            await asyncio.sleep(_RETRY_SECONDS)

    def _credential_changed(self, kv: KeyValue) -> None:
        id_ = kv.key.removeprefix(CREDENTIALS).decode(errors="replace")
        if self._credentials.pop(id_, None) is not None:
            self.wake()
        try:
            # The value of a deletion is empty, and so has no type.
            credential = Credential.FromString(kv.value)
        except PARSE_ERRORS:
            log.warning("ignored a credential that no master has written", key=kv.key)
            return
        if credential.type == Credential.NODE:
            self._credentials[id_] = credential.name
            self.wake()

    async def facts(self) -> members.Facts:
        """Returns the current state of the cluster. Raises: ApiError."""
        topology = self._topology
        await self._has_credentials.wait()
        masters = await topology.masters() | topology.peer_addresses().keys()
        await topology.nodes.wait_revision(self._objects.store.revision)
        credentials: dict[str, list[str]] = {}
        for id_, node in self._credentials.items():
            credentials.setdefault(node, []).append(id_)
        connected = {
            each.node: members.Connected(each.uplink.mesh_keys, each.has_certificate, each.arrival.source)
            for each in topology.sessions
            if each.uplink is not None and not each.outbox.closed
        }
        now_seconds = self._objects.clock.wall_ns() // NS_PER_SECOND
        nodes = dict(topology.index.machines)
        return members.Facts(topology.encryption, nodes, connected, credentials, masters, now_seconds)

    async def change(
        self, edit: Callable[[pb.StoredMesh, members.Facts], None] | None = None, *, starts_mesh: bool = False
    ) -> None:
        """Brings the mesh up to date, stores it and sends it. Raises: ApiError.

        `edit` first changes a copy of the stored mesh, for example to add an invitation. With `starts_mesh`,
        that copy gets a range even if the nodes need no mesh.
        """
        async with self._writing:
            facts = await self.facts()
            if facts.encryption != sites.OFF:
                await self._topology.add_missing_labels()
            draft = pb.StoredMesh()
            draft.CopyFrom(self.stored)
            if not draft.cidr and (starts_mesh or self._topology.nodes_need_mesh()):
                draft.cidr = await self._reserve_range(facts)
            if edit is not None:
                edit(draft, facts)
            wanted = members.plan(draft, facts) if draft.cidr else None
            if (wanted or pb.StoredMesh()) != self.stored:
                await self._write(wanted)
            await self._publish()

    async def _reserve_range(self, facts: members.Facts) -> str:
        """Returns the range for a new mesh. Unless a user has set one, it chooses and stores one."""
        cidrs = self._topology.cidrs
        default = cidrs.get("", ranges.KUBERNETES)
        if default is None:
            raise Unavailable("the masters have not stored the cluster's ranges yet", not_done=True)
        own = ranges.ranges_of(default)
        if own.mesh is not None:
            return str(own.mesh)
        used = [*own.pods, *own.pod_limits, *ranges.service_networks(cidrs.list())]
        used += ranges.pool_networks(own.pool)
        used += filter(None, (location.network for _, location in facts.nodes.values()))
        used += filter(None, (Location(interface=each).network for each in await self._topology.masters()))
        chosen = members.choose_range(used)
        if chosen is None:
            raise PreconditionFailed(
                f"every default range for the mesh is in use: set the annotation {ranges.MESH_CIDR} with "
                "`orchestra edit servicecidr kubernetes`"
            )
        with writing_as(EXEMPT):
            await self._objects.mutate(
                SERVICE_CIDR,
                "",
                ranges.KUBERNETES,
                lambda live: live.metadata.annotations.update({ranges.MESH_CIDR: str(chosen)}),
            )
        return str(chosen)

    async def _write(self, wanted: pb.StoredMesh | None) -> None:
        unchanged = Compare(MESH_KEY, CompareTarget.MOD, CompareResult.EQUAL, self._revision)
        operation = DeleteRange(MESH_KEY) if wanted is None else Put(MESH_KEY, wanted.SerializeToString())
        commit = await self._objects.guarded_store.commit([unchanged], [operation], [MESH_KEY])
        if not commit.succeeded:
            # An earlier write has timed out, but was applied.
            self._adopt(commit.current_kvs[0])
            raise Unavailable("the mesh has changed meanwhile; retry", not_done=True)
        before = {each.member.name for each in self.stored.members}
        self.stored = wanted or pb.StoredMesh()
        self._revision = 0 if wanted is None else commit.revision
        after = {each.member.name for each in self.stored.members}
        for name in sorted(before ^ after):
            log.info("member added to the mesh" if name in after else "member left the mesh", name=name)

    async def _publish(self) -> None:
        rounds = self._topology.rounds
        if not self.stored.cidr:
            self.message = None
            self.cidr = None
            rounds.remove(_UPDATE_KEY, _encode_update(b"", removed=True))
            return
        ports = [port for _, port in await self._topology.master_endpoints()]
        for addresses in self._topology.peer_addresses().values():
            texts = (each.rpartition(":")[2] for each in addresses)
            ports += (int(each) for each in texts if each.isdecimal())
        self.message = members.message_of(self.stored, ports)
        self.cidr = IPv4Network(self.stored.cidr)
        # With ALWAYS_NEW, an agent that resumes a session gets the mesh too.
        rounds.put(_UPDATE_KEY, _encode_update(self.message.SerializeToString()), revision=ALWAYS_NEW)


def _encode_update(message: bytes, *, removed: bool = False) -> bytes:
    order = agent.Order(object=agent.OrderedObject(mesh=message), removed=removed)
    return agent.Orders(orders=[order]).SerializeToString()
