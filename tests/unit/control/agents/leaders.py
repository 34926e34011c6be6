"""Hubs on one store in memory, and agents that keep what they are sent."""

import asyncio
import contextlib
from contextlib import asynccontextmanager

from orchestra.aio.supervisor import Supervisor
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import EventRecorder
from orchestra.base.clock import SystemClock
from orchestra.base.errors import NotFound, Unavailable
from orchestra.control.agents.hub import AgentHub
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.informers import Informers
from orchestra.master.tree.control_plane import add_feeds
from orchestra.objects.kinds import ENDPOINT_SLICE, NODE, SERVICE
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import core, discovery
from orchestra_agent.masters.session.shared_updates import SharedUpdateDecoder
from orchestra_agent.network.addressing.topology import Topology
from tests.memory_store import MemoryStore


class Agent:
    """Keeps the shared objects as an agent does."""

    def __init__(self, name):
        self.name = name
        self.shared, self.topology, self.objects = SharedUpdateDecoder(), Topology(), {}
        # The messages of the current session as they came, and the kind and name of each order in them.
        self.messages, self.orders, self.drained = [], [], []
        self.reading = asyncio.Event()
        self.task = None
        # Called with the agent's name and each Measure.
        self.on_measure = lambda name, measure: None

    async def connect(self, hub):
        await self.disconnect()
        self.messages, self.orders, self._listed = [], [], set()
        self._up = asyncio.Queue()
        self.topology.start_list()
        bookmark = self.shared.start_session()
        register = wire.Register(name=self.name, instance="1", bookmark=bookmark)
        self._up.put_nowait(wire.AgentMessage(register=register))
        self.reading.set()
        self.task = asyncio.create_task(self._run(hub))

    async def disconnect(self):
        if self.task is not None:
            self.task.cancel()
            with contextlib.suppress(asyncio.CancelledError, Unavailable):
                await self.task

    def send(self, **message):
        self._up.put_nowait(wire.AgentMessage(**message))

    async def _requests(self):
        while True:
            yield await self._up.get()

    async def _run(self, hub):
        acknowledged = 0
        async with contextlib.aclosing(hub.Session(self._requests(), None)) as session:
            async for sent in session:
                await self.reading.wait()
                if not isinstance(sent, bytes):
                    self.drained += [sent.drained.uid] * sent.HasField("drained")
                    if sent.HasField("measure"):
                        self.on_measure(self.name, sent.measure)
                    continue
                orders = wire.MasterMessage.FromString(sent).orders
                self.messages.append(orders)
                self._apply(self.shared.unpack(orders))
                # The session may end here.
                await asyncio.sleep(0)
                self.shared.end(orders)
                if orders.sequence > acknowledged:
                    acknowledged = orders.sequence
                    self._up.put_nowait(wire.AgentMessage(applied=wire.Applied(sequence=acknowledged)))

    def _apply(self, orders):
        self.topology.handle(orders)
        for order in orders.orders:
            kind = order.object.WhichOneof("object")
            if kind in ("service", "endpoint_slice", "pod", "config_map"):
                obj = getattr(order.object, kind)
                self.orders.append(key := (kind, obj.metadata.name))
                self._listed.add(key)
                self.objects[key] = obj
                if order.removed:
                    del self.objects[key]
        if orders.synced and not orders.resumed:
            self.objects = {key: obj for key, obj in self.objects.items() if key in self._listed}

    def view(self):
        shared = (obj for (kind, _), obj in self.objects.items() if kind != "pod")
        return view_of(shared, {name: node.zone for name, node in self.topology.nodes.items()})


def view_of(objects, zones):
    return zones, {
        obj.metadata.name: (
            [port.port for port in obj.spec.ports]
            if isinstance(obj, core.Service)
            else [(each.addresses[:], each.conditions.ready, each.nodeName) for each in obj.endpoints]
        )
        for obj in objects
    }


class Cluster:
    def __init__(self, tasks):
        self.objects, self.tasks = ObjectStore(MemoryStore(), clock=SystemClock()), tasks
        self.agents, self.hubs = [], []

    async def follower(self, cluster="c1"):
        informers = Informers(self.objects)
        hub = AgentHub(self.objects, informers, Liveness(), EventRecorder(self.objects, "agent"))
        add_feeds(hub)
        hub.rounds.table.cluster = cluster
        hub.follow()
        self.hubs.append(hub)
        self.tasks.start(f"informers-{len(self.hubs)}", informers.run)
        await informers.wait_synced()
        return hub

    async def leader(self, cluster="c1"):
        hub = await self.follower(cluster)
        hub.start()
        return hub

    async def connect(self, hub, count):
        made = [Agent(f"n{len(self.agents) + number}") for number in range(count)]
        self.agents += made
        for agent in made:
            await agent.connect(hub)
        await quiet()
        return made

    async def put(self, kind, obj, change=None):
        try:
            return await self.objects.mutate(kind, obj.metadata.namespace, obj.metadata.name, change)
        except NotFound:
            change(obj)
            return await self.objects.create(obj)

    async def service(self, name, port=80, namespace="default"):
        def change(found):
            del found.spec.ports[:]
            found.spec.ports.add(port=port)

        made = core.Service(metadata={"namespace": namespace, "name": name}, spec={"clusterIP": "None"})
        await self.put(SERVICE, made, change)

    async def slice(self, name, numbers, uid=""):
        def change(found):
            del found.endpoints[:]
            for number in numbers:
                endpoint = found.endpoints.add(addresses=[f"10.1.0.{number}"], nodeName=f"n{number % 7}")
                endpoint.conditions.ready = bool(uid) or (number + len(numbers)) % 5 > 0
                endpoint.targetRef.uid = uid or f"pod-{number}"

        made = discovery.EndpointSlice(metadata={"namespace": "default", "name": name}, addressType="IPv4")
        await self.put(ENDPOINT_SLICE, made, change)

    async def node(self, number, zone):
        cidr = f"10.2.{number}.0/24"
        made = core.Node(metadata={"name": f"far{number}"}, spec={"podCIDR": cidr, "podCIDRs": [cidr]})
        await self.put(NODE, made, lambda found: found.metadata.labels.update({ZONE: zone}))

    async def pod(self, name, node):
        spec = {"nodeName": node, "containers": [{"name": "main", "command": ["true"]}]}
        return await self.objects.create(core.Pod(metadata={"namespace": "default", "name": name}, spec=spec))

    async def remove(self, kind, name):
        with contextlib.suppress(NotFound):
            await self.objects.delete(kind, "default" if kind.namespaced else "", name)

    def view(self, hub):
        zones = {
            node.metadata.name: node.metadata.labels[ZONE]
            for node in hub.informers.of(NODE).list()
            if node.spec.podCIDRs
        }
        return view_of([*hub.informers.of(SERVICE).list(), *hub.informers.of(ENDPOINT_SLICE).list()], zones)


ZONE = "topology.kubernetes.io/zone"


async def quiet():
    await asyncio.sleep(30)


@asynccontextmanager
async def running():
    async with Supervisor("test") as tasks:
        cluster = Cluster(tasks)
        await cluster.objects.ensure_namespaces()
        try:
            yield cluster
        finally:
            for agent in cluster.agents:
                await agent.disconnect()
            for hub in cluster.hubs:
                hub.stop()
