"""Simulated agents that join the mesh of real masters, and report the paths that a test gives them."""

import asyncio
from contextlib import asynccontextmanager

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError
from orchestra.objects.network.sites import SITE_LABEL
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb.mesh_v1_pb2 import Mesh, NodeState, Path
from orchestra_agent.masters.session.shared_updates import SharedUpdateDecoder
from scripts.harness.simulated.agents import SimulatedAgent
from tests.unit.features.mesh.control.machines import keys_of, uplink
from tests.waiting import until


class Member(SimulatedAgent):
    def __init__(self, name, interface, site, master):
        super().__init__(name, interface.partition("/")[0], master)
        self.uplink = uplink(interface, keys=keys_of(name))
        self.site = site
        self.state = NodeState(implementation=NodeState.IMPLEMENTATION_KERNEL)
        self.mesh = None
        self.tasks = None
        self._decoder = SharedUpdateDecoder()

    @property
    def member_names(self):
        return [] if self.mesh is None else [each.name for each in self.mesh.members]

    def register(self):
        register = super().register()
        register.uplink.CopyFrom(self.uplink)
        if self.site:
            register.labels[SITE_LABEL] = self.site
        # The decoder keeps no bookmark, so each session gets all shared objects.
        register.bookmark = b""
        self.mesh = None
        return register

    async def apply_updates(self, orders):
        for order in self._decoder.unpack(orders).orders:
            if order.object.HasField("mesh"):
                self.mesh = None if order.removed else Mesh.FromString(order.object.mesh)
        await super().apply_updates(orders)

    def open_stream(self, order, stub):
        report = wire.UsageReport(id=order.measure.id, mesh=self.state.SerializeToString())
        self.tasks.create_task(self._push(stub, report))

    async def _push(self, stub, report):
        try:
            await stub.PushUsage(report)
        except CallError as error:
            # A test may revoke this node, or end its session, while its report is on the way.
            if "was revoked" not in error.details and "the channel was closed" not in error.details:
                raise


@asynccontextmanager
async def running(members, master):
    """Runs the agents. Those without a certificate first join at this master, which runs on this machine."""
    async with asyncio.TaskGroup() as tasks, open_channel(master) as channel:
        started = []
        for member in members:
            member.tasks = tasks
            if member.tls is None:
                await until(lambda member=member: member.join(channel), lambda _: True, retry_on=CallError)
            started.append(tasks.create_task(member.run()))
        yield
        for task in started:
            task.cancel()


@asynccontextmanager
async def three_sites(masters):
    """Runs a VM, two machines at home and one in an office. The office reaches the home through the VM."""
    vm = Member("vm", "203.0.113.5/24", "cloud", masters)
    pi1 = Member("pi1", "192.168.1.11/24", "home", masters)
    pi2 = Member("pi2", "192.168.1.12/24", "home", masters)
    desk = Member("desk", "10.1.0.7/24", "office", masters)
    for first, second, path in (
        (pi1, pi2, Path(kind=Path.KIND_LAN, latency_us=400, endpoint="192.168.1.12:7072")),
        (pi1, vm, Path(kind=Path.KIND_NAT, latency_us=21_000, endpoint="203.0.113.5:7072")),
        (pi2, vm, Path(kind=Path.KIND_NAT, latency_us=22_000, endpoint="203.0.113.5:7072")),
        (desk, vm, Path(kind=Path.KIND_NAT, latency_us=9_000, endpoint="203.0.113.5:7072")),
        (desk, pi1, Path(kind=Path.KIND_RELAYED, latency_us=30_000, relay="vm")),
        (desk, pi2, Path(kind=Path.KIND_RELAYED, latency_us=31_000, relay="vm")),
    ):
        path.carries_pods = first.site != second.site
        for member, other in ((first, second), (second, first)):
            path.member = other.name
            member.state.paths.append(path)
    members = vm, pi1, pi2, desk
    async with running(members, masters.partition(",")[0]):
        await until(lambda: [each.member_names for each in members], lambda all_: set(map(len, all_)) == {4})
        yield members


def break_path(first, second):
    for member, other in ((first, second), (second, first)):
        path = next(each for each in member.state.paths if each.member == other.name)
        path.CopyFrom(Path(member=other.name, carries_pods=True, problem="no handshake <b>yet</b>\x1b[2J"))
