"""An agent controlled by a test, over the real Session call."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.limits import Keepalive
from orchestra.aio.rpc.services import stub
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core, meta
from orchestra_agent.masters.session.shared_updates import SharedUpdateDecoder
from tests.integration.api_master import PATIENT_KEEPALIVE
from tests.waiting import DEADLINE_SECONDS, Wait
from tests.wire_format import occurring_twice

SESSION = "/orchestra.agent.v1.Agents/Session"


class ScriptedAgent:
    """One session. Everything received is kept in order in `received`."""

    def __init__(
        self, address: str, name: str, instance: str, keepalive: Keepalive = PATIENT_KEEPALIVE
    ) -> None:
        self.name = name
        self.instance = instance
        self.channel = open_channel(address, session=True, keepalive=keepalive)
        self.stub = stub(self.channel, agent.DESCRIPTOR.services_by_name["Agents"])
        # Undecoded, so that read() sees the messages as they are on the wire.
        session = self.channel.stream_stream(SESSION, agent.AgentMessage.SerializeToString, None)
        self.call: Any = session()
        self.received: list[agent.MasterMessage] = []
        self.pods: dict[str, core.Pod] = {}
        self.others: dict[tuple[str, str], Any] = {}
        self.cluster = agent.ClusterNetwork()
        self.networks: dict[str, agent.NodeNetwork] = {}
        self.sequence = 0
        self.synced = False
        self.drained: list[str] = []
        self._shared = SharedUpdateDecoder()

    async def send(self, **fields: Any) -> None:
        await self.call.write(agent.AgentMessage(**fields))

    async def register(
        self, pods: list[agent.PodReport] | None = None, *, boot: str = "", **fields: Any
    ) -> None:
        said = agent.Register(name=self.name, instance=self.instance, pods=pods or [], **fields)
        said.capacity["cpu"].string = "4"
        said.allocatable["cpu"].string = "4"
        said.node_info.architecture = "amd64"
        said.node_info.bootID = boot
        said.node_info.operatingSystem = "linux"
        said.addresses.add(type="InternalIP", address="127.77.0.10")
        await self.send(register=said)

    async def read(self) -> agent.MasterMessage | None:
        """Reads and applies the next message; None when the master has ended the session."""
        async with asyncio.timeout(DEADLINE_SECONDS):
            data = await self.call.read()
        if not isinstance(data, bytes):
            return None
        assert occurring_twice(agent.MasterMessage.DESCRIPTOR, data) == []
        message = agent.MasterMessage.FromString(data)
        self.received.append(message)
        self._take(message)
        return message

    def _take(self, message: agent.MasterMessage) -> None:
        if message.HasField("drained"):
            self.drained.append(message.drained.uid)
        if not message.HasField("orders"):
            return
        assert message.orders.sequence >= self.sequence
        self.sequence = message.orders.sequence
        self.synced |= message.orders.synced
        for order in self._shared.unpack(message.orders).orders:
            which = order.object.WhichOneof("object")
            obj = getattr(order.object, which)
            if which == "cluster_network":
                self.cluster = obj
                continue
            if which == "node_resources":
                continue
            held: Any
            key: Any
            if which == "node_network":
                held, key = self.networks, obj.name
            elif which == "pod":
                held, key = self.pods, obj.metadata.uid
            else:
                held, key = self.others, (which, obj.metadata.name)
            if order.removed:
                held.pop(key, None)
            else:
                held[key] = obj

    async def until(self, condition: Callable[[], bool]) -> None:
        """Reads until the condition holds."""
        async with Wait(lambda _: condition(), f"a message to {self.name}") as wait:
            while not wait.is_over(self.received[-3:]):
                assert await self.read() is not None, "the session has ended"

    async def connect(self, **fields: Any) -> None:
        """Registers, reads the initial snapshot and acknowledges it."""
        await self.register(**fields)
        await self.until(lambda: self.synced)
        await self.applied()

    async def applied(self) -> None:
        await self.send(applied=agent.Applied(sequence=self.sequence))

    async def report(self, pod: core.Pod, *, finished: bool = False, **status: Any) -> None:
        said = report_of(pod, finished=finished, **status)
        await self.send(status_report=agent.StatusReport(pods=[said]))

    async def close(self) -> None:
        self.call.cancel()
        await self.channel.close()


def report_of(pod: core.Pod, *, finished: bool = False, **status: Any) -> agent.PodReport:
    return agent.PodReport(
        namespace=pod.metadata.namespace,
        name=pod.metadata.name,
        uid=pod.metadata.uid,
        status=core.PodStatus(**status),
        finished=finished,
    )


@asynccontextmanager
async def agent_of(address: str, name: str = "n1", instance: str = "i1") -> AsyncIterator[ScriptedAgent]:
    made = ScriptedAgent(address, name, instance)
    try:
        yield made
    finally:
        await made.close()


def pod_on(node: str, name: str, **spec: Any) -> core.Pod:
    made = core.Pod(metadata=meta.ObjectMeta(name=name, namespace="default", labels={"app": "web"}))
    made.spec.containers.add(name="main", command=["sleep", "1"])
    if node:
        made.spec.nodeName = node
    for field, value in spec.items():
        setattr(made.spec, field, value)
    return made
