"""What becomes of a node's pods when its machine, its agent or its masters go."""

import asyncio
import os
import shutil
import time
from dataclasses import replace
from pathlib import Path

from orchestra.base.units import NS_PER_MS, NS_PER_SECOND
from orchestra.control.agents.health.crash_detection import ATTEND_SECONDS
from orchestra.control.controllers.framework.liveness import NodeState
from orchestra.hosts.local.addresses import free_port
from orchestra.objects.pods.fencing import AT_MOST_ONE, safe_after_ns
from orchestra.pb import core, node
from orchestra_agent.agent import Agent
from orchestra_agent.daemon.cleanup import stop_leftovers
from orchestra_agent.masters.session.registration import boot_time_ns
from orchestra_agent.pods.worker_factory import new_worker
from orchestra_agent.volumes.directory import PodDirectory
from tests.integration.api_master import serving
from tests.integration.cuttable import Cuttable
from tests.integration.machine import exists
from tests.integration.test_agent import is_running, killed, main_of, pod, running, said, seen, settings
from tests.needs import needs_root
from tests.waiting import until

HOUR_MS = 3_600_000


async def rebooted(data_dir: Path) -> None:
    """As after a loss of power: no process is left, and the kernel calls itself something else."""
    await stop_leftovers(data_dir)
    (data_dir / "kept" / "boot").write_text("another boot")


def lines(path: Path) -> list[str]:
    return path.read_text().splitlines() if path.exists() else []


async def test_a_node_that_was_restarted_starts_its_pods_without_a_master(tmp_path: Path) -> None:
    marks = tmp_path / "marks"
    # One that the master finds free again: no outgoing connection can have taken it.
    async with serving(port=free_port()) as master:
        given = settings(master, tmp_path, stop_pods_on_exit=False, master_wait_seconds=0.1)
        async with running(given) as agent:
            secret = core.Secret(data={"word": b"sesame"})
            secret.metadata.name, secret.metadata.namespace = "key", "default"
            await master.client.create(secret)
            await master.client.create(node.RuntimeClass(metadata={"name": "usual"}, handler="runc"))
            for name, policy in (("stays", "Always"), ("goes", "Always"), ("once", "Never")):
                wanted = pod(name, ["sh", "-c", f'echo {name} $WORD >> "{marks}"; exec sleep 1000'], policy)
                if name == "stays":
                    wanted.spec.runtimeClassName = "usual"
                word = wanted.spec.containers[0].env.add(name="WORD").valueFrom.secretKeyRef
                word.localObjectReference.name, word.key = "key", "word"
                await master.client.create(wanted)
                await seen(master, name, is_running)
            await until(lambda: lines(marks), lambda found: len(found) == 3)
            await until(lambda: list((given.data_dir / "kept").glob("pod-*")), lambda found: len(found) == 3)
            await agent.parts.store.flush()
        await rebooted(given.data_dir)
        await master.client.delete("pods", "default", "goes", grace_seconds=0)
        store, port = master.store, master.port
    assert sorted(lines(marks)) == ["goes sesame", "once sesame", "stays sesame"]

    async with running(replace(given, stop_pods_on_exit=True)) as agent:
        # What may not run twice does not: nobody knows how far it had come.
        await until(
            lambda: lines(marks).count("stays sesame") == 2 and lines(marks).count("goes sesame") == 2
        )
        async with serving(store, port=port) as master:
            stays = await seen(master, "stays", lambda p: is_running(p) and main_of(p).restartCount == 1)
            before = main_of(stays).lastState.terminated
            assert (before.exitCode, before.reason) == (255, "Unknown")
            once = await seen(master, "once", lambda p: p.status.phase == "Failed")
            assert main_of(once).state.terminated.message == "The node was restarted"
            # The master's picture decides in the end.
            await until(
                lambda: sorted(agent.pods()), lambda found: found == ["default/once", "default/stays"]
            )
    assert lines(marks).count("once sesame") == 1


@needs_root
async def test_power_cuts_leave_no_old_layers_and_only_the_previous_log(tmp_path: Path) -> None:
    async with serving() as master:
        given = settings(master, tmp_path, runtime="namespaces", stop_pods_on_exit=False)
        created = await master.client.create(pod("p", ["sh", "-c", "echo hello; exec sleep 1000"]))
        directory = PodDirectory.of(given.data_dir, created)
        name = created.spec.containers[0].name
        for run in (1, 2):
            async with running(given) as agent:
                await seen(
                    master, "p", lambda p, run=run: is_running(p) and main_of(p).restartCount == run - 1
                )
                await said(master, "p", b"hello")
                await agent.parts.store.flush()
            await rebooted(given.data_dir)
            assert directory.layer(name, run).exists()
            os.utime(directory.log(name, run), (0, 0))
        async with running(replace(given, stop_pods_on_exit=True)):
            await until(lambda: not directory.log(name, 1).exists())
            assert directory.log(name, 2).exists()
            assert list(directory.scratch.iterdir()) == [directory.layer(name, 3)]


async def test_a_finished_pod_does_not_run_again_when_a_power_cut_has_lost_its_status(tmp_path: Path) -> None:
    marks = tmp_path / "marks"
    async with serving() as master:
        given = settings(master, tmp_path, stop_pods_on_exit=False, master_wait_seconds=0.1)
        async with running(given):
            await master.client.create(pod("once", ["sh", "-c", f'echo ran >> "{marks}"'], "Never"))
            finished = await seen(master, "once", lambda p: p.status.phase == "Succeeded")
        await rebooted(given.data_dir)
        outdated = core.Pod(metadata=finished.metadata, spec=finished.spec, status={"phase": "Pending"})
        (given.data_dir / f"kept/pod-{finished.metadata.uid}").write_bytes(outdated.SerializeToString())
        async with Cuttable(master.address) as way:
            way.cut()
            async with running(replace(given, masters=[way.address], stop_pods_on_exit=True)) as agent:
                agent.parts.updates.start_stored()
                assert not len(agent.parts.registry)
                way.repair()
                await until(lambda: len(agent.parts.registry))
                assert agent.parts.registry.reports()[0].status.phase == "Succeeded"
    assert lines(marks) == ["ran"]


async def test_a_cloned_node_is_refused_and_runs_no_copies(tmp_path: Path) -> None:
    marks = tmp_path / "marks"
    async with serving() as master:
        given = settings(master, tmp_path / "first", master_wait_seconds=0.1)
        async with running(given) as first:
            wanted = pod("one", ["sh", "-c", f'echo x >> "{marks}"; exec sleep 1000'])
            await master.client.create(wanted)
            await seen(master, "one", is_running)
            await first.parts.store.flush()
            # The clone starts while no master is in reach, so it takes itself for the node.
            clone = replace(given, data_dir=tmp_path / "clone")
            unfinished = shutil.ignore_patterns("*.tmp")
            shutil.copytree(given.data_dir / "kept", clone.data_dir / "kept", ignore=unfinished)
            async with Cuttable(master.address) as way:
                way.cut()
                async with running(replace(clone, masters=[way.address])) as second:
                    await until(lambda: lines(marks), lambda found: len(found) == 2)
                    way.repair()
                    await until(lambda: second.parts.session.registration.taken)
                    master.liveness.heartbeat("n1", master.objects.clock.monotonic_ns())
                    await until(second.pods, lambda found: not found)
                    assert second.parts.session.registration.displaced
            assert is_running(await master.client.get("pods", "default", "one"))
        # And one that comes while its name is taken begins nothing.
        assert len(lines(marks)) == 2


# Long enough for a busy machine: an agent that hears of no master for two thirds of it stops such pods.
LEASE_MS = 6000
# Until then the master leaves them alone, after the last word of their agent.
SAFE_S = safe_after_ns(LEASE_MS * 1_000_000) / 1e9


def single(name: str, marks: Path) -> core.Pod:
    """A pod that must never run twice; it ignores being told to stop, and says all the time that it lives."""
    script = f'trap "" TERM; echo $$$$ > "{marks}"; while :; do touch "{marks}"; sleep 0.02; done'
    wanted = pod(name, ["sh", "-c", script], grace=30)
    wanted.metadata.annotations[AT_MOST_ONE] = "true"
    return wanted


async def last_seen(marks: Path) -> float:
    """When it was alive for the last time, once it is so no more; wall time."""
    pid = int(marks.read_text())
    await until(lambda: not exists(pid))
    return marks.stat().st_mtime


async def test_a_pod_that_must_not_run_twice_is_gone_when_the_lease_ends(tmp_path: Path) -> None:
    marks = tmp_path / "marks"
    async with serving(lease_ms=LEASE_MS) as master, Cuttable(master.address) as way:
        given = settings(master, tmp_path, masters=[way.address])
        async with running(given):
            await master.client.create(single("one", marks))
            await master.client.create(pod("other", ["sleep", "1000"]))
            await seen(master, "other", is_running)
            await seen(master, "one", is_running)
            await until(lambda: lines(marks))
            # While a master is there it lasts for longer than the lease.
            await asyncio.sleep(1.2 * LEASE_MS / 1000)
            assert is_running(await master.client.get("pods", "default", "one"))
            cut = time.time()
            way.cut()
            assert await last_seen(marks) < cut + SAFE_S
            way.repair()
            found = await seen(master, "one", lambda p: p.status.phase == "Failed")
            assert found.status.reason == "LeaseLost"
            assert is_running(await master.client.get("pods", "default", "other"))


async def test_also_when_its_agent_is_gone(tmp_path: Path) -> None:
    marks = tmp_path / "marks"
    async with serving(lease_ms=LEASE_MS) as master:
        given = settings(master, tmp_path)
        died = 0.0

        async def first(_: Agent) -> None:
            nonlocal died
            await master.client.create(single("one", marks))
            await seen(master, "one", is_running)
            await until(lambda: lines(marks))
            died = time.time()

        await killed(given, first)
        last = await last_seen(marks)
        assert last < died + SAFE_S
        async with running(given):
            found = await seen(master, "one", lambda p: p.status.phase == "Failed")
            assert found.status.reason == "LeaseLost"
        assert marks.stat().st_mtime == last, "it ran again"


async def test_a_pod_that_is_being_stopped_has_the_rest_of_its_grace(tmp_path: Path) -> None:
    told = tmp_path / "told"
    async with serving() as master:
        given = settings(master, tmp_path)
        # It counts how often it is told to stop, and does not.
        script = f"trap 'echo x >> \"{told}\"' TERM; echo ready; while :; do sleep 0.05; done"
        deaf = pod("deaf", ["sh", "-c", script], grace=3)
        ends: list[int] = []

        def note_end(agent: Agent) -> None:
            ends.extend(c.grace_ends_ns for worker in agent.parts.registry for c in worker.state.containers)

        async def first(agent: Agent) -> None:
            await master.client.create(deaf)
            await seen(master, "deaf", is_running)
            await said(master, "deaf", b"ready")
            await master.client.delete("pods", "default", "deaf")
            await until(told.exists)
            note_end(agent)

        await killed(given, first)
        async with running(given) as agent:
            note_end(agent)
            await until(agent.pods, lambda found: not found)
            assert time.monotonic_ns() >= ends[0]
        assert len(set(ends)) == 1, "its grace began again"
        assert lines(told) == ["x"]


async def test_a_machine_that_goes_down_after_its_agent_is_given_up_at_once(tmp_path: Path) -> None:
    """The agent has said that it would be back: nobody had told it what was to come."""
    async with serving() as master:
        given = settings(master, tmp_path, stop_pods_on_exit=False)
        async with running(given):
            await master.client.create(pod("stays", ["sleep", "1000"]))
            await seen(master, "stays", is_running)
        await stop_leftovers(given.data_dir)

        def state() -> NodeState:
            return master.liveness.nodes()[given.name]

        await until(lambda: (state().suspect_since_ns() or 0) < time.monotonic_ns())
        # It had asked for a minute.
        assert (state().suspect_since_ns() or 0) - state().since_ns < 30 * NS_PER_SECOND


async def test_an_agent_that_is_restarted_is_awaited_for_as_long_as_its_pods_run(tmp_path: Path) -> None:
    async with serving() as master:
        given = settings(master, tmp_path, stop_pods_on_exit=False)
        async with running(given):
            await master.client.create(pod("stays", ["sleep", "1000"]))
            await seen(master, "stays", is_running)
        ended = master.liveness.nodes()[given.name]
        # Longer than a spawner may take to speak up.
        await asyncio.sleep(ATTEND_SECONDS + 1.0)
        assert (ended.suspect_since_ns() or 0) > time.monotonic_ns()
        assert master.liveness.nodes()[given.name].suspect_since_ns() == ended.suspect_since_ns()
        async with running(replace(given, stop_pods_on_exit=True)):
            await until(lambda: master.liveness.nodes()[given.name].connected)
            assert main_of(await seen(master, "stays", is_running)).restartCount == 0


async def test_a_pod_that_starts_after_the_last_renewal_is_stopped_before_the_expiry(tmp_path: Path) -> None:
    async with serving(port=free_port()) as master:
        given = settings(master, tmp_path, master_wait_seconds=0.1)
    async with running(given) as agent:
        # The agent's clock stands still, 50 ms before the last third of a lease of three hours.
        now = boot_time_ns()
        registration = agent.parts.session.registration
        registration.now = lambda: now
        registration.on_welcome(master.address, lease_ms=3 * HOUR_MS)
        registration.renew_lease(now - (2 * HOUR_MS - 50) * NS_PER_MS)
        wanted = pod("one", ["sleep", "1000"])
        wanted.metadata.uid = "one"
        wanted.metadata.annotations[AT_MOST_ONE] = "true"
        worker = agent.parts.registry.add(new_worker(wanted, agent.parts.context, None))
        await until(lambda: worker.pod_report().status.phase == "Running")
        now += 50 * NS_PER_MS
        await until(lambda: worker.pod_report().status.reason == "LeaseLost")
        # From now on, a pod could not be stopped gracefully, so it has to wait for a renewal.
        waiting = asyncio.ensure_future(agent.parts.context.wait_for_lease())
        await asyncio.sleep(0)
        assert not waiting.done()
        registration.renew_lease(now)
        await until(waiting.done)
