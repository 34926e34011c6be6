"""A real spawner that hangs, on a faster clock."""

import asyncio
import os
import signal
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from orchestra.objects.pods.fencing import AT_MOST_ONE, LEASE_LOST
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core
from orchestra_agent import agent as agent_module
from orchestra_agent.agent import Agent
from orchestra_agent.masters.session.registration import boot_time_ns
from orchestra_agent.pods.probing import handlers
from orchestra_agent.runtime import local, stalls, watch
from orchestra_agent.runtime.contract import LeaseOver, LongLeaseState, RuntimeLost
from orchestra_agent.runtime.launcher import SpawnerFiles, clear_leftovers
from orchestra_agent.runtime.local import LocalRuntime
from tests.integration.agents.test_actors import output_of, settings_for
from tests.integration.clusters import cluster_of
from tests.integration.machine import SLEEP, Machine
from tests.integration.test_agent import ISOLATIONS, main_of, pod, running
from tests.waiting import until

NEVER = 10**9


@pytest.fixture(autouse=True)
def fast_clock(monkeypatch: pytest.MonkeyPatch) -> None:
    """Only a stopped spawner is unresponsive, and it is left alone unless a test lowers a limit."""
    monkeypatch.setattr(watch, "PING_INTERVAL_S", 0.02)
    monkeypatch.setattr(watch, "SAMPLE_INTERVAL_S", 0.02)
    for limit in ("BLOCKED_S", "BUSY_S", "CONTINUE_S", "REPLACE_S"):
        monkeypatch.setattr(stalls, limit, NEVER)


@pytest.fixture(params=ISOLATIONS)
async def machine(request: pytest.FixtureRequest, tmp_path: Path) -> AsyncIterator[Machine]:
    """It runs the pod "p"."""
    runtime = await LocalRuntime.open(tmp_path, request.param)
    await runtime.recover()
    found = Machine(runtime, tmp_path)
    await found.pod("p")
    await found.start("p", SLEEP)
    yield found
    await found.close()
    assert clear_leftovers(tmp_path) == 0, "a process was left"


async def stop_spawner(runtime: LocalRuntime) -> int:
    os.kill(runtime.spawner_pid, signal.SIGSTOP)
    await until(lambda: "stopped" in runtime.why_unresponsive)
    return runtime.spawner_pid


async def test_requests_and_probes_outlast_a_stop_that_the_agent_ends(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    runtime = machine.runtime
    await stop_spawner(runtime)
    monkeypatch.setattr(local, "_START_TIMEOUT_S", 0.01)
    monkeypatch.setattr(handlers, "_STALL_SECONDS", 0.05)
    handler = core.ProbeHandler()
    handler.exec.command.append("true")
    probe = asyncio.create_task(handlers.HandlerRunner(runtime, "p/main/1", "", ()).probe(handler, 0.01))
    start = asyncio.create_task(machine.start("p", SLEEP, "second"))
    await asyncio.sleep(0.2)
    assert not start.done()
    start.cancel()
    monkeypatch.setattr(stalls, "CONTINUE_S", 0)
    assert (await probe).errored
    await until(lambda: not runtime.why_unresponsive)
    await until(lambda: runtime.pids({"p"}), lambda pids: len(pids) == 2)


async def test_a_start_that_has_waited_beyond_the_lease_is_refused(machine: Machine) -> None:
    runtime = machine.runtime
    (pid,) = await runtime.pids({"p"})
    await runtime.set_long_lease(LongLeaseState(boot_time_ns() + 10**9, ["p"], 300_000, []))
    # The spawner passes the deadline on to its watchdog before it answers the next request.
    await runtime.ping()
    spawner = await stop_spawner(runtime)
    start = asyncio.create_task(machine.start("p", SLEEP, "second"))
    await until(machine.processes, lambda pids: pid not in pids)
    os.kill(spawner, signal.SIGCONT)
    with pytest.raises(LeaseOver):
        await start


@pytest.mark.parametrize("earlier_agents", [0, 8])
async def test_a_starting_agent_replaces_a_hung_spawner_and_its_containers(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, earlier_agents: int
) -> None:
    await stop_spawner(machine.runtime)
    await machine.runtime.close(stop=False)
    for _ in range(earlier_agents):
        if connection := SpawnerFiles(machine.directory).connect():
            connection.close()
    monkeypatch.setattr(stalls, "REPLACE_S", 5)
    machine.runtime = await LocalRuntime.open(machine.directory, machine.runtime.isolation)
    monkeypatch.setattr(stalls, "REPLACE_S", NEVER)
    assert machine.processes() == []
    assert not (await machine.runtime.recover()).running


async def test_a_spawner_is_kept_while_its_disk_has_failed(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    samples = []
    machine.runtime.follow_responsiveness(lambda: None, lambda: samples.append(1) or True)
    # As on a dead disk, the tag cannot be read any more.
    files = SpawnerFiles(machine.directory)
    tag = files.node_tag()
    files.tag.unlink()
    files.tag_copy.unlink()
    monkeypatch.setattr(stalls, "REPLACE_S", 1)
    await stop_spawner(machine.runtime)
    files.tag.write_text(str(tag))
    samples.clear()
    await until(lambda: len(samples) > 5)
    monkeypatch.setattr(stalls, "CONTINUE_S", 0)
    assert await machine.runtime.pids({"p"})
    monkeypatch.setattr(stalls, "REPLACE_S", NEVER)


async def test_a_killed_spawner_is_lost(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    await stop_spawner(machine.runtime)
    monkeypatch.setattr(stalls, "REPLACE_S", 0)
    with pytest.raises(RuntimeLost):
        await machine.runtime.close_sandbox("p")


async def test_stopping_the_containers_does_not_wait_for_a_hung_spawner(machine: Machine) -> None:
    await stop_spawner(machine.runtime)
    await machine.runtime.close(stop=True)
    assert machine.processes() == []


async def test_an_agent_that_waits_for_its_spawner_can_be_stopped(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    await stop_spawner(machine.runtime)
    monkeypatch.setattr(agent_module, "_OPENING_GRACE_SECONDS", 0.1)
    stop = asyncio.Event()
    stop.set()
    await Agent(settings_for("127.0.0.1:1", machine.directory)).run(stop)
    assert machine.processes()


async def test_the_node_and_its_pods_are_not_ready_until_the_spawner_answers(tmp_path: Path) -> None:
    async with cluster_of(0) as (cluster, client), running(settings_for(cluster.server, tmp_path)) as agent:
        runtime = agent.parts.runtime
        leased = pod("leased", SLEEP)
        leased.metadata.annotations[AT_MOST_ONE] = "true"
        await until(agent.parts.session.synced.is_set)
        for each in (pod("plain", SLEEP), leased):
            await client.create(each)
            await until(lambda each=each: client.get("pods", "default", each.metadata.name), is_ready)

        spawner = await stop_spawner(runtime)
        unseen = await until(lambda: client.get("pods", "default", "plain"), lambda it: not is_ready(it))
        assert not main_of(unseen).ready
        await until(lambda: client.get("nodes", "", "n1"), lambda it: it.spec.taints and not is_ready(it))
        said = await output_of(cluster.server, "status")
        assert "node/n1: It is not ready: the spawner is stopped" in said, said

        os.kill(spawner, signal.SIGCONT)
        await until(lambda: client.get("nodes", "", "n1"), lambda it: is_ready(it) and not it.spec.taints)
        assert (
            main_of(await until(lambda: client.get("pods", "default", "plain"), is_ready)).restartCount == 0
        )

        # This is what a spawner finds after a stop that has outlasted the lease, while the agent renewed it.
        await runtime.set_lease(1)
        failed = await until(
            lambda: client.get("pods", "default", "leased"), lambda it: it.status.phase == "Failed"
        )
        assert failed.status.reason == LEASE_LOST
