"""A hub on a store in memory, and machines at several sites whose agents keep the mesh that they are sent."""

import asyncio
import contextlib
import hashlib
from contextlib import asynccontextmanager
from ipaddress import ip_network

from orchestra.aio.rpc.arrival import Arrival
from orchestra.base.errors import Unavailable
from orchestra.features.mesh.control import administration
from orchestra.objects.kinds import NODE
from orchestra.objects.network.ranges import ClusterRanges
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.objects.pods.isolation import RUNTIME_LABEL
from orchestra.objects.pods.network import NETWORK_LABEL, PODS
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import mesh_v1_pb2, sites_v1_pb2
from orchestra_agent.masters.session.shared_updates import SharedUpdateDecoder
from tests.unit.control.agents import leaders

VM = "203.0.113.5"
HOME = "198.51.100.7"


def keys_of(seed):
    current, following = (hashlib.sha256(f"{seed}{each}".encode()).digest() for each in "01")
    return mesh_v1_pb2.Keys(current=current, next=following)


def uplink(interface, router="", public_address="", keys=None):
    mac = hashlib.sha256(router.encode()).digest()[:6] if router else b""
    encoded = b"" if keys is None else keys.SerializeToString()
    return wire.Uplink(interface=interface, router_mac=mac, public_address=public_address, mesh_keys=encoded)


async def settle():
    await asyncio.sleep(1)


class Machine:
    """An agent. Like a real one, it reports its keys once it finds itself in the mesh."""

    def __init__(self, name, link, arrival, labels=None, version="0.7.0"):
        self.name = name
        self.uplink = link
        self.arrival = arrival
        self.labels = {RUNTIME_LABEL: "namespaces", NETWORK_LABEL: PODS, **(labels or {})}
        self.version = version
        self.keys = keys_of(name)
        # The answer to Measure.mesh. With None, the agent does not answer.
        self.state = mesh_v1_pb2.NodeState(implementation=mesh_v1_pb2.NodeState.IMPLEMENTATION_KERNEL)
        self.mesh = None
        self.encryption = None
        # By node: each site that a NodeNetwork has named.
        self.sites_seen = {}
        self.refusal = ""
        self.task = None
        self._shared = SharedUpdateDecoder()

    @property
    def members(self):
        return {each.name: each for each in self.mesh.members}

    async def connect(self, hub):
        await self.disconnect()
        self.refusal = ""
        self.mesh = None
        self._up = asyncio.Queue()
        register = wire.Register(
            name=self.name, instance="1", labels=self.labels, uplink=self.uplink,
            bookmark=self._shared.start_session(),
            node_info={"kubeletVersion": f"v1.34.3+orchestra.{self.version}", "bootID": self.name},
        )  # fmt: skip
        self._up.put_nowait(wire.AgentMessage(register=register))
        self.task = asyncio.create_task(self._run(hub))

    async def disconnect(self):
        if self.task is not None:
            self.task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await self.task

    def report(self):
        self._up.put_nowait(wire.AgentMessage(node_report=wire.NodeReport(uplink=self.uplink)))

    async def _requests(self):
        while True:
            yield await self._up.get()

    async def _run(self, hub):
        try:
            async with contextlib.aclosing(hub.Session(self._requests(), None, "", self.arrival)) as session:
                async for sent in session:
                    self._receive(
                        hub, wire.MasterMessage.FromString(sent) if isinstance(sent, bytes) else sent
                    )
        except Unavailable as error:
            self.refusal = error.message

    def _receive(self, hub, message):
        if message.HasField("refused"):
            self.refusal = message.refused.reason
        elif message.HasField("measure") and self.state is not None:
            hub.usage_queries.answered(
                wire.UsageReport(id=message.measure.id, mesh=self.state.SerializeToString())
            )
        elif message.HasField("orders"):
            for order in self._shared.unpack(message.orders).orders:
                self._apply(order)
            self._shared.end(message.orders)
            self._up.put_nowait(wire.AgentMessage(applied=wire.Applied(sequence=message.orders.sequence)))

    def _apply(self, order):
        obj = order.object
        if obj.HasField("cluster_network"):
            self.encryption = obj.cluster_network.encryption
        elif obj.HasField("node_network") and not order.removed:
            self.sites_seen.setdefault(obj.node_network.name, set()).add(obj.node_network.site)
        elif obj.HasField("mesh"):
            self.mesh = None if order.removed else mesh_v1_pb2.Mesh.FromString(obj.mesh)
            if self.mesh is not None and self.name in self.members and not self.uplink.mesh_keys:
                self.uplink.mesh_keys = self.keys.SerializeToString()
                self.report()


class Sites:
    """A cluster whose only master, m1, advertises the address `master`."""

    def __init__(self, cluster, master):
        self._cluster = cluster
        self.objects = cluster.objects
        self.master = master
        self.machines = []
        self.hub = None

    async def change_leader(self):
        if self.hub is not None:
            self.hub.stop()
        self.hub = await self._cluster.leader()

        async def endpoints():
            return [(self.master, 7070)]

        self.hub.sites.api_endpoints = endpoints
        self.hub.sites.peer_addresses = lambda: {"m1": [f"{self.master}:7071"]}

    def machine(self, name, interface, router="", *, source="", public_address="", **options):
        """Returns a machine. By default its connection arrives from its own address."""
        arrival = Arrival(source or interface.partition("/")[0], self.master, "m1")
        self.machines.append(Machine(name, uplink(interface, router, public_address), arrival, **options))
        return self.machines[-1]

    async def connect(self, *machines):
        for each in machines:
            await each.connect(self.hub)
        await settle()

    async def join(self, *arguments, **options):
        machine = self.machine(*arguments, **options)
        await self.connect(machine)
        return machine

    async def vm_and_pis(self):
        """Joins the master's own machine, and two machines behind the NAT of a home."""
        vm = await self.join("vm", f"{VM}/24", "hoster")
        pis = [self.machine(f"pi{each}", f"192.168.1.1{each}/24", "home", source=HOME) for each in (1, 2)]
        await self.connect(*pis)
        return vm, *pis

    async def labels(self):
        nodes = (await self.objects.list(NODE)).items
        return {each.metadata.name: each.metadata.labels.get(SITE_LABEL) for each in nodes}

    async def status(self):
        return await administration.status(self.hub.sites, self.hub.usage_queries)

    async def encrypt(self, encryption, *, force=False):
        request = sites_v1_pb2.SetEncryptionRequest(encryption=encryption, force=force)
        await administration.set_encryption(self.hub.sites, request)
        await settle()

    async def invite(self, name, link, **fields):
        request = sites_v1_pb2.InviteRequest(name=name, uplink=link, **fields)
        return await administration.invite(self.hub.sites, request)


@asynccontextmanager
async def cluster_of_sites(master=VM, encryption="sites"):
    async with leaders.running() as cluster:
        pods = (ip_network("10.244.0.0/16"),)
        services = (ip_network("10.96.0.0/16"),)
        ranges = ClusterRanges(pods, services, "cluster.local", encryption=encryption)
        await cluster.objects.create(ranges.service_cidr())
        sites = Sites(cluster, master)
        await sites.change_leader()
        try:
            yield sites
        finally:
            for machine in sites.machines:
                await machine.disconnect()
            for hub in cluster.hubs:
                hub.stop()
            await settle()
