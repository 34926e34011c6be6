"""In a large cluster all masters hold agents' connections, and a change of leader moves none."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import pytest

from orchestra.api.grpc.agent_service import retry_delay_ms
from orchestra.control.agents.feeds import cluster_info
from orchestra.control.agents.heartbeat_intervals import SMALL_CLUSTER_PACE, Pace
from orchestra.objects.kinds import POD
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.store.kv.election import Leader
from scripts.harness.simulated.agents import SimulatedAgent
from tests.integration.scripted_agent import pod_on
from tests.integration.test_leader_forwarding import Master, connected, masters
from tests.waiting import until

# Heartbeats come often, so that no test waits for a receipt. Pings are never missed.
QUICK = Pace(30, SMALL_CLUSTER_PACE.keepalive._replace(timeout_ms=60_000))


@pytest.fixture(autouse=True)
def large(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_info, "pace_of", lambda *_, **__: QUICK)


class Node(SimulatedAgent):
    """A simulated agent that counts the orders of pods, and is held by the master that it dials first."""

    def __init__(self, *addresses: str) -> None:
        super().__init__("n1", "127.0.0.1", ",".join(addresses))
        self.session._masters.may_choose_master = False
        self.session._masters.apply_pace(agent.Pace(ping_interval_ms=1000, ping_timeout_ms=60_000))
        self.ordered: list[str] = []

    async def apply_updates(self, orders: agent.Orders) -> None:
        self.ordered += filter(None, (each.object.pod.metadata.name for each in orders.orders))
        await super().apply_updates(orders)

    async def has_receipt(self, leader: Master) -> None:
        """Waits for a receipt for the pods as they are in the store."""
        hub = leader.server.hub
        await hub.informers.of(POD).wait_revision(leader.objects.store.revision)
        await until(lambda: self.session.outbox._receipt == hub._receipts._digest(self.name))


@contextlib.asynccontextmanager
async def running(*agents: SimulatedAgent) -> AsyncIterator[None]:
    tasks = [asyncio.create_task(each.run()) for each in agents]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def run_pods(master: Master, *names: str) -> None:
    for name in names:
        await master.objects.create(pod_on("n1", name))
        await phase_is(master, name, "Running")


async def phase_is(master: Master, name: str, phase: str) -> None:
    await until(lambda: master.objects.get(POD, "default", name), lambda pod: pod.status.phase == phase)


async def test_a_change_of_leader_keeps_the_connection_and_exchanges_no_pod() -> None:
    async with masters() as every:
        one, two, three = every
        one.lead(every)
        async with running(node := Node(two.address)):
            await run_pods(one, "a", "b")
            # From one follower's leader to another, then to the holder itself, and away from it.
            for old, new in ((one, three), (three, two), (two, one)):
                await node.has_receipt(old)
                await old.yield_()
                await new.lead_with_full_caches(every)
                await connected(new)
            assert (node.connections, node.ordered, len(node.pods.running)) == (1, ["a", "b"], 2)
            assert (await two.server.metrics()).text().count("\norchestra_agents_held 1.0\n") == 1
            assert not list(one.server.hub.reachability.detours())
            assert not one.server.hub.reachability.relaying_masters()


async def test_a_holder_leaves_a_leader_that_does_not_know_of_its_successor() -> None:
    async with masters() as every:
        one, two, three = every
        one.lead(every)
        async with running(node := Node(two.address)):
            await connected(one)
            await three.lead_with_full_caches(every)
            await connected(three)
            assert node.connections == 1


@pytest.mark.parametrize("change", ["created", "deleted", "status"])
async def test_a_receipt_does_not_hide_what_has_changed_without_a_leader(change: str) -> None:
    def doubt(pod: object) -> None:
        pod.status.phase = "Unknown"  # type: ignore[attr-defined]

    async with masters() as every:
        one, two, three = every
        one.lead(every)
        async with running(node := Node(two.address)):
            await run_pods(one, "a", "b")
            await node.has_receipt(one)
            await one.yield_()
            if change == "created":
                await one.objects.create(pod_on("n1", "c"))
            elif change == "deleted":
                await one.objects.delete(POD, "default", "a")
            else:
                await one.objects.mutate(POD, "default", "a", doubt, subresource="status")
            await three.lead_with_full_caches(every)
            await connected(three)
            names = {"created": {"a", "b", "c"}, "deleted": {"b"}, "status": {"a", "b"}}[change]
            await until(lambda: {each.name for each in node.pods.reports()} == names)
            for name in names:
                await phase_is(three, name, "Running")


async def test_a_report_that_the_old_leader_has_not_written_is_not_lost() -> None:
    async with masters() as every:
        one, two, three = every
        one.lead(every)
        async with running(node := Node(two.address)):
            await run_pods(one, "a")
            await node.has_receipt(one)
            hub = one.server.hub
            # The leader's writes wait forever from now on.
            while not hub._writes.locked():
                await hub._writes.acquire()
            (report,) = node.pods.reports()
            report.status.phase = "Failed"
            node.pods.running[report.uid] = report.SerializeToString()
            node.session.outbox.report(report)
            asked = node.session.outbox.pod_report_count
            await until(lambda: hub.session("n1").heartbeat.receipt_id == asked)
            assert hub.session("n1").receipt[0] != asked
            await one.yield_()
            await three.lead_with_full_caches(every)
            await phase_is(three, "a", "Failed")


async def test_the_leader_tells_the_end_of_a_node_from_that_of_its_holder() -> None:
    async with masters() as every:
        one, two, three = every
        one.lead(every)
        states: list[bool] = []
        one.liveness.subscribe(lambda name: states.append(one.liveness.state(name).connected))
        async with running(node := Node(two.address)):
            await connected(one)
            await two.stop()
            await until(lambda: len(states) == 2)
            assert (states, node.connections) == ([True, True], 2)
            await one.stop()
            three.lead([three])
            await connected(three)
    async with masters() as every:
        every[0].lead(every)
        async with running(Node(every[1].address)):
            await connected(every[0])
            session = every[0].server.hub.session("n1")
        await connected(every[0], yes=False)
        assert not session.is_agent_expected


async def test_an_agent_leaves_a_holder_that_does_not_reach_the_leader(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("orchestra.api.grpc.agent_service.HELD_LEADER_WAIT_SECONDS", 0.05)
    async with masters() as every:
        one, two, _ = every
        one.lead(every)
        two.server.forwarding._leader = lambda: Leader("m1", "127.0.0.1:1")
        async with running(Node(two.address, one.address)):
            await connected(one)


async def test_an_agent_waits_at_an_elected_master_that_fills_its_caches(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("orchestra.api.grpc.agent_service.HELD_LEADER_WAIT_SECONDS", 0.5)
    async with masters() as every:
        one = every[0]
        one.contest.set(Leader(one.name, one.address))
        async with running(node := Node(one.address)):
            await until(lambda: one.server.agents._watch.waiting)
            await asyncio.sleep(1)
            one.lead(every)
            await connected(one)
            assert node.connections == 1


@pytest.mark.parametrize(("waiting", "ms"), [(0, 100), (100, 100), (300, 4100), (5000, 10_000)])
def test_many_agents_without_a_leader_dial_less_often(waiting: int, ms: int) -> None:
    assert retry_delay_ms(waiting) == ms


async def test_new_agents_spread_over_the_masters() -> None:
    async with masters() as every:
        one, two, three = every
        one.lead(every)
        agents = [SimulatedAgent(f"n{number}", "127.0.0.1", one.address) for number in range(60)]
        async with running(*agents):
            await until(lambda: one.liveness.connected_count() == len(agents))
            assert {each.session.masters[0] for each in agents} == {each.address for each in every}
            assert two.server.agents.relayed_session_count + three.server.agents.relayed_session_count < len(
                agents
            )
