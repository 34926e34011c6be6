"""What a large cluster changes for its agents: their pace, their line to register, and their leases."""

import asyncio

import pytest

from orchestra.aio.rpc.contract import RequestOrigin
from orchestra.aio.rpc.native.sockets import equivalent_to_pings
from orchestra.base.errors import Unavailable
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.agents.health.crash_detection import (
    LULL_SECONDS,
    RETURN_SECONDS,
    RETURN_SECONDS_MAX,
    RETURN_SLACKS,
    CrashDetector,
)
from orchestra.control.agents.health.leases import LeaseRenewer
from orchestra.control.agents.heartbeat_intervals import SMALL_CLUSTER_PACE, keepalive_of, pace_of
from orchestra.control.agents.nodes.registration_queue import SLOT_SECONDS, SLOTS, RegistrationQueue
from orchestra.control.controllers.framework.liveness import Liveness
from orchestra.pb import agent_v1_pb2 as agent
from tests.unit.control.agents.leaders import running


@pytest.mark.parametrize(
    ("nodes", "is_large", "heartbeat_ms", "silence_ms"),
    [
        (100, False, 5000, 3000),
        (101, True, 5000, 3500),
        (301, True, 10_000, 5000),
        (5000, True, 20_000, 9000),
    ],
)
def test_the_pace_follows_the_size(nodes: int, is_large: bool, heartbeat_ms: int, silence_ms: int) -> None:
    pace = pace_of(nodes)
    keepalive = keepalive_of(pace.message() or agent.Pace()) or SMALL_CLUSTER_PACE.keepalive
    assert (pace.is_large, pace.heartbeat_ms) == (is_large, heartbeat_ms)
    assert keepalive.interval_ms + keepalive.timeout_ms == silence_ms
    ping_silence_ms = keepalive.ping_interval_ms + keepalive.timeout_ms
    assert keepalive.probe_interval_ms + keepalive.probe_timeout_ms < ping_silence_ms - 1000, (
        "an agent has time to take another way"
    )


@pytest.mark.parametrize("nodes", [1001, 5000])
def test_with_tcp_keepalives_an_agent_leaves_a_failed_master_in_time(nodes: int) -> None:
    pace = pace_of(nodes)
    keepalive = keepalive_of(pace.message())
    assert keepalive.slow_ping_interval_ms > pace.heartbeat_ms
    tcp = equivalent_to_pings(keepalive.interval_ms, keepalive.timeout_ms)
    notices_cut_ms = tcp.idle_seconds * 1000 + keepalive.probe_timeout_ms
    earliest_close_ms = tcp.timeout_ms - tcp.idle_seconds * 1000
    assert notices_cut_ms < earliest_close_ms - 1000
    notices_freeze_ms = keepalive.probe_interval_ms + notices_cut_ms
    assert notices_freeze_ms < RETURN_SECONDS * 1000 + RETURN_SLACKS * pace.slack_ms
    assert notices_freeze_ms < 3000 + pace.frozen_slack_ms < pace.lease_extension_ms


def test_a_cluster_of_several_sites_keeps_its_frequent_pings() -> None:
    assert keepalive_of(pace_of(5000).message(has_sites=True)).ping_interval_ms == 4000


def test_a_cluster_at_a_threshold_does_not_change_its_pace_with_each_node() -> None:
    large = pace_of(101)
    assert [pace_of(nodes, large) for nodes in (100, 81, 80)] == [large, large, SMALL_CLUSTER_PACE]


async def test_agents_register_in_the_order_of_arrival_and_a_slow_one_holds_up_nobody() -> None:
    line = RegistrationQueue()
    entering = [asyncio.create_task(line.acquire()) for _ in range(SLOTS + 3)]
    await asyncio.sleep(0.1)
    assert (sum(each.done() for each in entering), line.length) == (SLOTS, SLOTS + 3)
    entering[SLOTS].cancel()
    for _ in range(2):
        entering[0].result().release()
    await asyncio.sleep(0.1)
    assert [each.done() for each in entering[-2:]] == [True, False]
    await asyncio.sleep(SLOT_SECONDS)
    assert entering[-1].done()
    await asyncio.sleep(SLOT_SECONDS)
    assert line.length == 0


class _Heard(list[int]):
    """Stands for an agent's outbox."""

    node = "n1"

    def __hash__(self) -> int:  # type: ignore[override]
        return id(self)

    def send(self, message: agent.MasterMessage) -> None:
        self.append(message.heard.asked_ns)


async def test_heartbeats_share_a_confirmation_but_none_that_began_before_them() -> None:
    confirmations: list[asyncio.Future[None]] = []

    async def confirm() -> None:
        confirmations.append(asyncio.get_running_loop().create_future())
        await confirmations[-1]

    async def extend(wanted_ms: int) -> int:
        return wanted_ms

    leases, early, late = (
        LeaseRenewer(
            confirm, lambda: SMALL_CLUSTER_PACE, extend, lambda node: None, lambda node: None, lambda: 0
        ),
        [_Heard(), _Heard()],
        _Heard(),
    )
    for each in early:
        leases.renew(each, 1)
    await asyncio.sleep(1)
    leases.renew(late, 2)
    confirmations[0].set_result(None)
    await asyncio.sleep(1)
    confirmations[1].set_exception(Unavailable("another master leads"))
    await asyncio.sleep(1)
    assert (early, late, len(confirmations)) == ([[1], [1]], [], 2)


@pytest.mark.parametrize("arrivals", [0, 20, 100])
async def test_the_agents_of_a_lost_master_are_awaited_while_others_arrive(arrivals: int) -> None:
    loop, liveness = asyncio.get_running_loop(), Liveness()
    liveness.slack_ns = 2 * NS_PER_SECOND
    detector, began, lost = CrashDetector(liveness), loop.time(), loop.create_future()
    for name in ("gone", *map(str, range(arrivals))):
        liveness.connected(name, "first", 0)
        detector.expect_reconnect(name, "first", 0)
    liveness.subscribe(lambda name: lost.set_result(loop.time()) if name == "gone" else None)
    for number in range(arrivals):
        loop.call_later(number + 1, detector.agent_synced, str(number))
    expected = min(max(RETURN_SECONDS + 8, arrivals + LULL_SECONDS), RETURN_SECONDS_MAX)
    assert await lost - began == pytest.approx(expected)
    detector.close()


async def test_an_agent_may_pause_only_while_it_reports_a_slow_disk() -> None:
    async with running() as cluster:
        hub = await cluster.leader()
        (node,) = await cluster.connect(hub, 1)
        origin = hub.session(node.name).origin = RequestOrigin()
        for has_slow_disk, pause_ms in ((True, 30_000), (False, 0)):
            node.send(heartbeat=agent.Heartbeat(has_slow_disk=has_slow_disk))
            await asyncio.sleep(1)
            assert origin.pause_ms_max == pause_ms
