"""Whole clusters of real processes: what a user would see, and what is left when machines die."""

import asyncio
import os
import shutil
import signal
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from orchestra.client import Client
from orchestra.client.waiting.readiness import wait_for_object
from orchestra.control.agents.health.crash_detection import TLS_SECONDS, VOUCH_SECONDS_MAX
from orchestra.hosts.local.addresses import free_port
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.process import LocalProcess, descendants
from orchestra.hosts.local.readiness import wait_for_node_ports, wait_for_nodes
from orchestra.objects.kinds import DEPLOYMENT, NODE, POD, REPLICA_SET, SERVICE
from orchestra.objects.pods.readiness import is_ready
from orchestra.objects.temporary_replicas import is_silent_original
from orchestra.pb import core
from scripts.harness.load import Load, ask
from scripts.harness.tour import until_old_pods_are_gone
from tests.integration.clusters import PATIENT, cluster_of, quiet, until_objects, write_init_programs
from tests.integration.examples import EXAMPLES, apply
from tests.integration.machine import comm
from tests.needs import needs_root
from tests.waiting import DEADLINE_SECONDS, until, until_heard, until_read

# The pause of each of a Load's eight clients between two requests. The light load is up to 200 requests
# a second, and the full load takes all the CPU that it can get.
LIGHT_LOAD_PAUSE_SECONDS = 0.04
either_load = pytest.mark.parametrize(
    "pause_seconds",
    [
        pytest.param(LIGHT_LOAD_PAUSE_SECONDS, id="light load"),
        pytest.param(0.002, id="full load", marks=pytest.mark.exhaustive),
    ],
)


def alive(pods: Mapping[str, Any], app: str) -> list[Any]:
    return [
        pod
        for pod in pods.values()
        if pod.metadata.labels.get("app") == app
        and not pod.metadata.HasField("deletionTimestamp")
        and not is_silent_original(pod)
    ]


async def ready(client: Client, app: str, count: int) -> list[Any]:
    """Waits for just so many pods of an app, all ready."""
    found: list[Any] = []

    def enough(pods: Mapping[str, Any]) -> bool:
        found[:] = alive(pods, app)
        return len(found) == count and all(is_ready(pod) for pod in found)

    await until_objects(client, POD, "default", enough)
    return found


async def log_says(client: Client, pod: str, container: str, wanted: str) -> str:
    """Follows a log until it has said something, to the end of the line."""
    said = bytearray()

    def has_said(piece: bytes) -> bool:
        said.extend(piece)
        return wanted.encode() in said.rpartition(b"\n")[0]

    await until_read(client.logs("default", pod, container=container, follow=True), has_said)
    return said.rpartition(b"\n")[0].decode()


# In CI, test_masters.py rolls the same application out under load.
@pytest.mark.exhaustive
@either_load
async def test_the_web_application_rolls_forth_and_back_without_a_failed_request(
    pause_seconds: float,
) -> None:
    async with cluster_of(2) as (cluster, client):
        for obj in await apply(client, "web.yaml"):
            await wait_for_object(client, obj, quiet)
        targets = await wait_for_node_ports(cluster, await client.get(SERVICE, "default", "web"))
        counts: list[int] = []

        async def watch() -> None:
            pods: dict[str, Any] = {}
            async for event in client.watch(POD, "default", labels="app=web", bookmarks=True):
                if event.obj is None:
                    counts.append(sum(is_ready(pod) for pod in alive(pods, "web")))
                elif event.type == "DELETED":
                    pods.pop(event.obj.metadata.uid, None)
                else:
                    pods[event.obj.metadata.uid] = event.obj

        watcher = asyncio.create_task(watch())
        async with Load(targets, pause_seconds=pause_seconds) as load:
            await wait_for_object(client, (await apply(client, "web-v2.yaml"))[0], quiet)
            await until_old_pods_are_gone(client)
            assert "version 2" in await ask(*targets[0])
            await wait_for_object(client, (await apply(client, "web.yaml"))[0], quiet)
            await until_old_pods_are_gone(client)
            assert "version 1" in await ask(*targets[1])
        watcher.cancel()
        await asyncio.wait([watcher])
        assert load.tally.failures == []
        assert load.tally.answers["version 2"] > 0
        assert min(counts) >= 3, "maxUnavailable is 0"
        deployment = await client.get(DEPLOYMENT, "default", "web")
        assert deployment.metadata.annotations["deployment.kubernetes.io/revision"] == "3"
        assert len((await client.list(REPLICA_SET, "default")).items) == 2, (
            "the first version's set is used again"
        )


def spawner_of(agent: LocalProcess) -> int:
    """The process that an agent's containers belong to."""
    return next(pid for pid in descendants(agent.pid) if comm(pid).startswith("orchestra-spawn"))


# In CI, testing/test_faults.py and the chaos scenario agents-absent-1 kill agents whose pods must stay.
@pytest.mark.exhaustive
async def test_an_agent_that_is_killed_and_comes_back_costs_no_pod() -> None:
    async with cluster_of(2, keep=False) as (cluster, client):
        await apply(client, "replicaset.yaml")
        before = {pod.metadata.uid: pod for pod in await ready(client, "sleepers", 3)}
        out_of_rotation: list[str] = []

        async def watch() -> None:
            async for event in client.watch(POD, "default"):
                if event.obj is not None and not is_ready(event.obj):
                    out_of_rotation.append(event.obj.metadata.name)

        watcher = asyncio.create_task(watch())
        victim = next(iter(before.values())).spec.nodeName
        cluster.kill(cluster.agents[victim])

        def awaited(nodes: Mapping[str, Any]) -> bool:
            return any(
                c.reason == "AgentRestarting" for node in nodes.values() for c in node.status.conditions
            )

        await until_objects(client, NODE, "", awaited)
        # A node whose spawner had not spoken up would be lost by now.
        await asyncio.sleep(VOUCH_SECONDS_MAX + TLS_SECONDS)
        assert awaited({victim: await client.get(NODE, "", victim)})
        await cluster.restart(cluster.agents[victim])
        await wait_for_nodes(client, cluster, quiet)
        after = {pod.metadata.uid: pod for pod in await ready(client, "sleepers", 3)}
        assert set(after) == set(before)
        assert all(pod.status.containerStatuses[0].restartCount == 0 for pod in after.values())
        watcher.cancel()
        await asyncio.wait([watcher])
        assert out_of_rotation == []


@pytest.fixture
def init_says(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A file: while it is there, the machine's init system says that the machine goes down."""
    going = tmp_path / "going down"
    write_init_programs(going)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    return going


@either_load
async def test_a_machine_that_is_shut_down_gives_its_pods_away_without_a_failed_request(
    init_says: Path, pause_seconds: float
) -> None:
    async with cluster_of(3, keep=False) as (cluster, client):
        for obj in await apply(client, "web.yaml"):
            await wait_for_object(client, obj, quiet)
        targets = await wait_for_node_ports(cluster, await client.get(SERVICE, "default", "web"))
        before = await ready(client, "web", 3)
        victim = before[0].spec.nodeName
        node = await client.get(NODE, "", victim)
        others = [target for target in targets if target[0] != node.status.addresses[0].address]
        assert len(others) == 2
        async with Load(others, pause_seconds=pause_seconds) as load:
            init_says.touch()
            agent = cluster.agents[victim]
            os.kill(agent.pid, signal.SIGTERM)

            def elsewhere(pods: Mapping[str, Any]) -> bool:
                found = alive(pods, "web")
                return len(pods) == 3 and all(is_ready(p) and p.spec.nodeName != victim for p in found)

            await until_objects(client, POD, "default", elsewhere)
            # Requests go on for a while after the last pod has gone.
            answered = sum(load.tally.answers.values())
            await until(lambda: sum(load.tally.answers.values()) > answered + 100 or load.tally.failures)
        assert load.tally.failures == []
        reasons = {event.reason for event in (await client.list("events", "default")).items}
        assert "TaintManagerEviction" in reasons
        init_says.unlink()


# In CI, network/test_outages.py has a temporary replica for a node that is cut off and returns.
@pytest.mark.exhaustive
@needs_root
async def test_a_lost_agents_pods_have_temporary_replicas_until_it_returns() -> None:
    async with cluster_of(2, master_flags=(), keep=False) as (cluster, client):
        await apply(client, "replicaset.yaml")
        before = await ready(client, "sleepers", 3)
        victim = before[0].spec.nodeName
        lost = {pod.metadata.uid for pod in before if pod.spec.nodeName == victim}
        # Its pods keep running, but its spawner cannot say so.
        spawner = spawner_of(cluster.agents[victim])
        os.kill(spawner, signal.SIGSTOP)
        cluster.kill(cluster.agents[victim])

        def replaced(pods: Mapping[str, Any]) -> bool:
            found = alive(pods, "sleepers")
            return len(found) == 3 and all(is_ready(p) and p.metadata.uid not in lost for p in found)

        await until_objects(client, POD, "default", replaced)
        node = await client.get(NODE, "", victim)
        assert not is_ready(node)
        os.kill(spawner, signal.SIGCONT)
        await cluster.restart(cluster.agents[victim])
        await wait_for_nodes(client, cluster, quiet)

        originals = {pod.metadata.uid for pod in before}
        await until_objects(
            client, POD, "default", lambda pods: {pod.metadata.uid for pod in pods.values()} == originals
        )
        after = await ready(client, "sleepers", 3)
        assert not any(each.restartCount for pod in after for each in pod.status.containerStatuses)


@needs_root
async def test_pods_of_a_killed_spawner_begin_again_on_their_node() -> None:
    # However slow the machine is: its agent needs longer for another spawner.
    async with cluster_of(2, master_flags=["--node-eviction-grace=1ms"]) as (cluster, client):
        await apply(client, "replicaset.yaml")
        before = await ready(client, "sleepers", 3)
        victim = before[0].spec.nodeName
        here = {pod.metadata.uid for pod in before if pod.spec.nodeName == victim}
        os.kill(spawner_of(cluster.agents[victim]), signal.SIGKILL)

        def are_restarted(pods: Mapping[str, Any]) -> bool:
            found = alive(pods, "sleepers")
            restarted = {
                p.metadata.uid for p in found if any(s.restartCount for s in p.status.containerStatuses)
            }
            return restarted == here and all(map(is_ready, found))

        await until_objects(client, POD, "default", are_restarted)
        await until(
            lambda: client.list("events", "default"),
            lambda events: (
                [each.involvedObject.name for each in events.items if each.reason == "SpawnerLost"]
                == [victim]
            ),
        )


# In CI, network/test_outages.py and test_finished_pods.py kill a lone master and start it again.
@pytest.mark.exhaustive
async def test_a_killed_master_comes_back_with_everything_and_no_pod_restarts() -> None:
    async with cluster_of(2) as (cluster, client):
        for obj in await apply(client, "web.yaml"):
            await wait_for_object(client, obj, quiet)
        before = {pod.metadata.uid: pod.status.containerStatuses[0] for pod in await ready(client, "web", 3)}
        targets = await wait_for_node_ports(cluster, await client.get(SERVICE, "default", "web"))
        master = cluster.master
        assert master is not None
        async with Load(targets[:1], clients=4, pause_seconds=LIGHT_LOAD_PAUSE_SECONDS) as load:
            for _ in range(2):
                master.started.clear()
                cluster.kill(master)
                async with asyncio.timeout(DEADLINE_SECONDS):
                    await master.started.wait()
                await wait_for_nodes(client, cluster, quiet)
        after = {pod.metadata.uid: pod.status.containerStatuses[0] for pod in await ready(client, "web", 3)}
        assert after.keys() == before.keys()
        for uid, status in after.items():
            assert (status.restartCount, status.containerID) == (0, before[uid].containerID)
        assert load.tally.failures == []
        await client.delete(DEPLOYMENT, "default", "web")
        await until_objects(client, POD, "default", lambda pods: not pods)


# In CI, test_runtime.py and tests/conformance have containers that share a volume.
@pytest.mark.exhaustive
async def test_two_containers_share_a_volume_and_a_host_name() -> None:
    async with cluster_of(1) as (_, client):
        await apply(client, "pair.yaml")
        await ready(client, "pair", 1)
        said = await log_says(client, "pair", "reader", "read on")
        line = next(line for line in said.splitlines() if "read on" in line)
        writer, reader = line.split(" from ")[1].split(", read on ")
        assert writer == reader


# In CI, tests/conformance/test_sig_apps.py has replicas adopted, released and replaced.
@pytest.mark.exhaustive
async def test_workloads_keep_their_replica_counts() -> None:
    async with cluster_of(1) as (_, client):
        await apply(client, "replicationcontroller.yaml")
        await apply(client, "replicaset.yaml")
        tickers = await ready(client, "ticker", 2)
        sleepers = await ready(client, "sleepers", 3)
        await client.delete(POD, "default", tickers[0].metadata.name)
        assert tickers[0].metadata.uid not in {pod.metadata.uid for pod in await ready(client, "ticker", 2)}

        # Relabelled out of the selector: let go, and replaced.
        free = sleepers[0].metadata.name
        await client.patch(POD, "default", free, {"metadata": {"labels": {"tier": "front"}}})

        def let_go(pods: Mapping[str, Any]) -> bool:
            pod = pods.get(f"default/{free}")
            back = [p for p in alive(pods, "sleepers") if p.metadata.labels["tier"] == "back" and is_ready(p)]
            return pod is not None and not pod.metadata.ownerReferences and len(back) == 3

        await until_objects(client, POD, "default", let_go)
        # Labelled back in: adopted, and one too many goes.
        await client.patch(POD, "default", free, {"metadata": {"labels": {"tier": "middle"}}})
        await ready(client, "sleepers", 3)


# In CI, tests/conformance/test_sig_node_containers.py checks each restart policy.
@pytest.mark.exhaustive
async def test_a_container_that_dies_is_restarted_and_one_that_may_not_is_not() -> None:
    def pod(name: str, script: str, policy: str) -> core.Pod:
        made = core.Pod()
        made.metadata.name = name
        made.spec.restartPolicy = policy
        made.spec.terminationGracePeriodSeconds = 1
        made.spec.containers.add(name="c", command=["/bin/sh", "-c", script])
        return made

    async with cluster_of(1) as (_, client):
        await client.create(pod("always", "exit 3", "Always"))
        await client.create(pod("never", "exit 3", "Never"))
        await client.create(pod("well", "exit 0", "OnFailure"))

        def as_wanted(pods: Mapping[str, Any]) -> bool:
            if len(pods) < 3:
                return False
            states = {pod.metadata.name: pod.status for pod in pods.values()}
            return (
                states["never"].phase == "Failed"
                and states["well"].phase == "Succeeded"
                and bool(states["always"].containerStatuses)
                and states["always"].containerStatuses[0].restartCount >= 1
                and states["always"].containerStatuses[0].lastState.terminated.exitCode == 3
            )

        await until_objects(client, POD, "default", as_wanted)
        never = await client.get(POD, "default", "never")
        assert never.status.containerStatuses[0].state.terminated.exitCode == 3
        assert never.status.containerStatuses[0].restartCount == 0


@pytest.mark.exhaustive
async def test_up_runs_the_example_and_leaves_nothing(tmp_path: Path) -> None:
    """The main job, as typed: the application answers, and Ctrl-C leaves no process, port or file."""
    process = await asyncio.create_subprocess_exec(
        str(Path(sys.executable).parent / "orchestra"),
        "up",
        PATIENT,
        "--port",
        str(free_port()),
        "-f",
        str(EXAMPLES / "web.yaml"),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env={**os.environ, "TMPDIR": str(tmp_path)},
        start_new_session=True,
    )
    assert process.stdout is not None
    said = ""
    try:
        said = (await until_heard(process.stdout, b"until Ctrl-C")).decode()
        address = next(
            word for line in said.splitlines() if " answers at " in line for word in line.split()[3:]
        )
        host, _, port = address.removeprefix("http://").partition(":")
        assert "version 1 from web-" in await ask(host, int(port))
        assert len(list(tmp_path.iterdir())) == 1
    finally:
        process.send_signal(signal.SIGINT)
        rest = (await asyncio.wait_for(process.communicate(), DEADLINE_SECONDS))[0].decode()
    assert process.returncode == 0, rest
    assert "Traceback" not in said + rest
    assert list(tmp_path.iterdir()) == []
    left = [
        entry.name
        for entry in Path("/proc").iterdir()
        if entry.name.isdigit() and str(tmp_path).encode() in _command_line(entry)
    ]
    assert left == []
    with pytest.raises(OSError, match=r"refused|111"):
        await ask(host, int(port))


def _command_line(entry: Path) -> bytes:
    try:
        return (entry / "cmdline").read_bytes() + (entry / "environ").read_bytes()
    except OSError:
        return b""


async def test_up_gives_up_on_a_master_that_cannot_run_and_shares_no_directory(tmp_path: Path) -> None:
    async def up() -> tuple[int | None, str]:
        process = await asyncio.create_subprocess_exec(
            str(Path(sys.executable).parent / "orchestra"), "up", "--agents=0", f"--data-dir={tmp_path / 'kept'}",
            stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
        )  # fmt: skip
        async with asyncio.timeout(DEADLINE_SECONDS):
            said, _ = await process.communicate()
        return process.returncode, said.decode()

    async with LocalCluster(0, data_dir=tmp_path / "kept", port=free_port(), report=quiet):
        code, said = await up()
    assert code == 1
    assert said.startswith(f"error: {tmp_path / 'kept'}: in use by another `orchestra up`\n")
    assert "Traceback" not in said
    shutil.rmtree(tmp_path / "kept" / "m1", ignore_errors=True)
    (tmp_path / "kept" / "m1").write_text("in the way")
    code, said = await up()
    assert code == 1
    assert said.count("m1: cannot be used as data directory (File exists)") == 3
    assert "error: the master does not start: see the error above\n" in said
    assert "Traceback" not in said
