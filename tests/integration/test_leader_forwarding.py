"""Agents and calls reach the leader through any master."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import pytest
from google.protobuf.message_factory import GetMessageClass

from orchestra.aio.rpc.channel import open_channel
from orchestra.aio.rpc.contract import CallError, Code
from orchestra.aio.rpc.metadata import FORWARDED_BY
from orchestra.aio.rpc.services import stub
from orchestra.api.grpc.cluster_info import MasterInfo
from orchestra.api.grpc.server import GrpcApi
from orchestra.api.requests.leader_service import LeaderService
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.recorder import EventRecorder
from orchestra.base.clock import SystemClock
from orchestra.base.errors import NotFound, Unavailable
from orchestra.client import Client
from orchestra.control.agents.hub import AgentHub
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.informers import Informers
from orchestra.master.services import FeatureServices
from orchestra.master.tree.control_plane import add_feeds
from orchestra.objects.kinds import NODE
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import metrics_v1_pb2 as metrics
from orchestra.store.kv.election import Leader
from orchestra_agent.masters.session.master_session import MasterSession
from scripts.harness.simulated.agents import SimulatedAgent
from tests.integration.clusters import patient_client
from tests.memory_store import MemoryStore
from tests.waiting import DEADLINE_SECONDS, until


@dataclass(slots=True)
class Contest:
    """The leader, as all masters see it."""

    leader: Leader | None = None
    turned: asyncio.Event = field(default_factory=asyncio.Event)

    def set(self, leader: Leader | None) -> None:
        self.leader = leader
        self.turned.set()
        self.turned = asyncio.Event()

    async def changed(self) -> None:
        await self.turned.wait()


class Master:
    """One of several masters on one store."""

    def __init__(self, name: str, objects: ObjectStore, contest: Contest) -> None:
        self.name, self.objects, self.contest = name, objects, contest
        self.liveness = Liveness()
        self.address = ""
        self.told: list[str] = []
        self.server = GrpcApi(
            objects, MasterInfo(name), leader=lambda: contest.leader, leader_changed=contest.changed
        )
        self.services = FeatureServices(self.server)
        self._tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        self.address = f"127.0.0.1:{await self.server.start('127.0.0.1:0')}"

    def lead(self, masters: list["Master"]) -> None:
        self._serve(self._new_hub(masters))

    async def lead_with_full_caches(self, masters: list["Master"]) -> None:
        hub = self._new_hub(masters)
        hub.follow()
        await hub.informers.wait_synced()
        self._serve(hub)

    def _new_hub(self, masters: list["Master"]) -> AgentHub:
        informers, self.liveness = Informers(self.objects), Liveness()
        recorder = EventRecorder(self.objects, "agent")
        self._tasks = [asyncio.create_task(informers.run()), asyncio.create_task(recorder.run())]
        hub = AgentHub(
            self.objects,
            informers,
            self.liveness,
            recorder,
            master=self.name,
            masters=lambda: [master.address for master in masters],
        )
        add_feeds(hub)
        return hub

    def _serve(self, hub: AgentHub) -> None:
        self.server.serve_agents(hub)
        self.contest.set(Leader(self.name, self.address))

    async def yield_(self) -> None:
        self.server.stop_agents()
        self.contest.set(None)
        await self._end_tasks()

    async def stop(self) -> None:
        await self.server.stop(0)
        await self._end_tasks()

    async def _end_tasks(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tasks = []


@contextlib.asynccontextmanager
async def masters(count: int = 3) -> AsyncIterator[list[Master]]:
    store = MemoryStore()
    objects = ObjectStore(store, clock=SystemClock())
    await objects.ensure_namespaces()
    contest = Contest()
    made = [Master(f"m{number + 1}", objects, contest) for number in range(count)]
    for master in made:
        await master.start()
    try:
        yield made
    finally:
        for master in made:
            await master.stop()


async def connected(master: Master, node: str = "n1", yes: bool = True) -> None:
    await until(lambda: master.liveness.state(node), lambda state: state and state.connected is yes)


@contextlib.asynccontextmanager
async def agent_of(*addresses: str) -> AsyncIterator[MasterSession]:
    """A session that reconnects while the block runs."""
    made = SimulatedAgent("n1", "127.0.0.1", addresses[0])
    made.session = session = MasterSession(addresses, made)
    task = asyncio.create_task(session.run())
    try:
        yield session
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


async def test_an_agent_is_referred_to_the_leader_and_learns_all_addresses() -> None:
    async with masters() as (one, two, three):
        three.lead([one, two, three])
        async with agent_of(one.address) as session:
            await connected(three)
            assert session.connected
            # It uses the addresses that it learned: its first master and the leader are both gone.
            await one.stop()
            await three.stop()
            two.lead([two])
            await connected(two)


@pytest.fixture
def held_for_long(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the end of the election ends an agent's waiting, not a timeout."""
    monkeypatch.setattr("orchestra.api.grpc.agent_service.LEADER_WAIT_SECONDS", 10 * DEADLINE_SECONDS)
    monkeypatch.setattr(
        "orchestra_agent.masters.session.master_session._WELCOME_TIMEOUT_S", 10 * DEADLINE_SECONDS
    )


@pytest.mark.usefixtures("held_for_long")
async def test_an_agent_waits_during_an_election_and_is_accepted_after_it() -> None:
    async with masters() as (one, two, three), agent_of(two.address):
        await until(lambda: len(two.server.agents._watch.waiting), lambda found: found == 1)
        two.lead([one, two, three])
        await connected(two)


@pytest.mark.usefixtures("held_for_long")
async def test_when_a_leader_steps_down_its_agents_move_to_the_next_one() -> None:
    async with masters() as every:
        one, two, _ = every
        one.lead(every)
        async with agent_of(*(master.address for master in every)):
            await connected(one)
            await one.yield_()
            assert one.server.hub is None
            two.lead(every)
            await connected(two)
            assert one.liveness.state("n1") is not None
            assert one.liveness.state("n1").connected, (
                "the end of a leader's term says nothing about agents' lives"
            )  # type: ignore[union-attr]
            # And back: the first master's new hub has no sessions of the old one.
            await two.yield_()
            one.lead(every)
            await connected(one)


async def test_without_a_leader_an_agent_is_refused_after_the_hold_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("orchestra.api.grpc.agent_service.LEADER_WAIT_SECONDS", 0.01)
    async with masters(1) as (one,), open_channel(one.address) as channel:
        agents = stub(channel, agent.DESCRIPTOR.services_by_name["Agents"])
        call = agents.Session()
        await call.write(agent.AgentMessage(register=agent.Register(name="n1", instance="a")))
        refused = (await call.read()).refused
        assert (refused.leader_address, refused.retry_after_ms) == ("", 100)
        one.contest.set(Leader("m9", "127.0.0.1:1"))
        call = agents.Session()
        refused = (await call.read()).refused
        assert (refused.leader_address, refused.retry_after_ms) == ("127.0.0.1:1", 0)


async def test_every_master_answers_with_the_leaders_status() -> None:
    async with masters() as every:
        one, two, _ = every
        async with Client(two.address, retry_seconds=0.05) as client:
            with pytest.raises(Unavailable, match="no master leads now") as caught:
                await client.status()
            assert caught.value.retry_after_ms == 100
            one.lead(every)
            status = await client.status()
            assert (status.master, status.leader, status.leader_address) == ("m1", "m1", one.address)
            await one.yield_()
            two.lead(every)
            assert (await client.status()).master == "m2"


async def test_a_caller_in_the_master_gets_the_same_message_or_error_on_a_follower() -> None:
    async with masters(2) as (one, two):
        one.lead([one, two])
        async with agent_of(one.address):
            await connected(one)
            for master in (one, two):
                answer = await master.server.usage.Nodes(metrics.NodesRequest(), None)
                assert [node.name for node in answer.nodes] == ["n1"]
                with pytest.raises(Unavailable, match='node "n2" is not connected') as caught:
                    await master.server.usage.Stats(metrics.StatsRequest(name="n2"), None)
                assert caught.value.name == "n2"


async def test_each_method_for_the_leader_is_an_rpc_of_its_service_and_is_forwarded() -> None:
    async with masters(1) as (one,):
        one.contest.set(Leader("m2", "127.0.0.1:1"))
        owners = one.server, one.services, one.services.backups
        services = [each for it in owners for each in vars(it).values() if isinstance(each, LeaderService)]
        methods = [
            (getattr(service, name), service.descriptor.methods_by_name[name])
            for service in services
            for name, member in vars(type(service)).items()
            if hasattr(member, "__wrapped__")
        ]
        assert len(methods) > 35
        for method, rpc in methods:
            request = no_requests() if rpc.client_streaming else GetMessageClass(rpc.input_type)()
            call = method(request, None)
            with pytest.raises(Unavailable, match="the leading master cannot be reached"):
                await (anext(call) if rpc.server_streaming else call)
        assert not one.server.forwarding._calls


async def no_requests() -> AsyncIterator[bytes]:
    for request in ():
        yield request


async def test_a_call_is_forwarded_only_once() -> None:
    async with masters(2) as (one, two):
        # Each takes the other for the leader.
        one.contest.set(Leader("m2", two.address))
        two.server.forwarding._leader = lambda: Leader("m1", one.address)
        async with Client(one.address, retry_seconds=0.05) as client:
            with pytest.raises(Unavailable, match="but 'm1' forwarded the call"):
                await client.status()
        async with open_channel(one.address) as channel:
            cluster = stub(channel, api.DESCRIPTOR.services_by_name["Cluster"])
            with pytest.raises(CallError) as caught:
                await cluster.Status(api.ClusterStatusRequest(), metadata=((FORWARDED_BY, "m2"),))
            assert caught.value.code is Code.UNAVAILABLE


async def test_an_unreachable_leader_is_reported_as_unavailable() -> None:
    async with masters(1) as (one,):
        one.contest.set(Leader("m2", "127.0.0.1:1"))
        async with Client(one.address, retry_seconds=0.05) as client:
            with pytest.raises(Unavailable, match="the leading master cannot be reached") as caught:
                await client.status()
            assert caught.value.retry_after_ms == 100


LOGS = api.DESCRIPTOR.services_by_name["Logs"]


class ScriptedLogs:
    """A leader's log: two chunks, then nothing until the caller disconnects."""

    def __init__(self) -> None:
        self.left = asyncio.Event()
        self.seconds_left: list[float | None] = []

    async def ListDeleted(self, request: api.DeletedPodsRequest, context: object) -> api.DeletedPodList:
        return api.DeletedPodList()

    async def Read(self, request: api.LogRequest, context: Any) -> AsyncGenerator[Any, None]:
        self.seconds_left.append(context.time_remaining())
        if request.pod == "none":
            raise NotFound('pods "none" not found', kind="pods", name="none")
        try:
            yield api.LogChunk(data=b"one\n")
            yield api.LogChunk(data=b"two\n")
            await asyncio.Event().wait()
        finally:
            self.left.set()


@contextlib.asynccontextmanager
async def scripted_leader() -> AsyncIterator[tuple[ScriptedLogs, str]]:
    from orchestra.aio.rpc.server import RpcServer

    logs, server = ScriptedLogs(), RpcServer()
    server.add(LOGS, logs)
    port = await server.start("127.0.0.1:0")
    try:
        yield logs, f"127.0.0.1:{port}"
    finally:
        await server.stop(0)


async def test_a_forwarded_stream_keeps_its_errors_deadline_and_end() -> None:
    async with (
        masters(1) as (one,),
        scripted_leader() as (logs, address),
        open_channel(one.address) as channel,
    ):
        one.contest.set(Leader("m2", address))
        call = stub(channel, LOGS).Read(api.LogRequest(pod="web"), timeout=1000)
        assert [(await call.read()).data for _ in range(2)] == [b"one\n", b"two\n"]
        assert 900 < (logs.seconds_left[0] or 0) <= 1000
        call.cancel()
        async with asyncio.timeout(DEADLINE_SECONDS):
            await logs.left.wait()
        async with patient_client(one.address) as client:
            with pytest.raises(NotFound) as caught:
                await anext(client.logs("default", "none"))
            assert (caught.value.kind, caught.value.name) == ("pods", "none")


async def test_a_channel_to_a_former_leader_closes_with_its_last_call() -> None:
    async with (
        masters() as every,
        scripted_leader() as (_, address),
        open_channel(every[0].address) as channel,
    ):
        one, two, _ = every
        one.contest.set(Leader("m9", address))
        forwarding = one.server.forwarding
        call = stub(channel, LOGS).Read(api.LogRequest(pod="web"))
        await call.read()
        two.lead(every)
        async with patient_client(one.address) as client:
            assert (await client.status()).master == "m2"
        assert len(forwarding._calls) == 1
        call.cancel()
        await until(lambda: forwarding._calls, lambda found: not found)


async def test_a_node_registers_with_the_leader() -> None:
    async with masters() as every:
        every[1].lead(every)
        async with agent_of(every[0].address):
            await connected(every[1])
        assert (await every[0].objects.get(NODE, "", "n1")).metadata.name == "n1"
