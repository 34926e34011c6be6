"""Several masters as real processes: any one may die, come back, be replaced, or go; and all may be lost."""

import asyncio
import io
import os
import re
import shutil
import signal
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any

import pytest

from orchestra.base.errors import ApiError
from orchestra.cli.main import run
from orchestra.client import Client
from orchestra.client.waiting.readiness import wait_for_object
from orchestra.hosts.local.addresses import free_port
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.process import LocalProcess
from orchestra.hosts.local.readiness import wait_for_node_ports, wait_for_nodes
from orchestra.objects.kinds import DEPLOYMENT, EVENT, NODE, POD, SERVICE
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import api_v1_pb2 as api
from orchestra.pb import core
from scripts.harness.load import Load, ask
from scripts.harness.tour import until_old_pods_are_gone
from tests.integration.clusters import PATIENT_COMMAND, cluster_of, patient_client, quiet, until_objects
from tests.integration.etcd_server import EtcdServer
from tests.integration.examples import apply
from tests.integration.test_cluster import LIGHT_LOAD_PAUSE_SECONDS, either_load
from tests.integration.test_cluster_ranges import until_api_endpoints
from tests.waiting import DEADLINE_SECONDS, until, until_read


async def typed(server: str, *words: str, code: int = 0) -> str:
    """Types a command; what it says."""
    out, err = io.StringIO(), io.StringIO()
    ended = await run([*words, "--server", server, PATIENT_COMMAND], out=out, err=err)
    said = out.getvalue() + err.getvalue()
    assert ended == code, said
    assert "Traceback" not in said
    return said


async def ready(client: Client, app: str, count: int) -> dict[str, tuple[str, str, int]]:
    """Waits for the ready pods of an app: each one's uid, container and restarts, by name."""
    found: dict[str, tuple[str, str, int]] = {}

    def enough(pods: Mapping[str, Any]) -> bool:
        alive = [
            pod
            for pod in pods.values()
            if pod.metadata.labels.get("app") == app and not pod.metadata.HasField("deletionTimestamp")
        ]
        found.clear()
        for pod in alive:
            for status in pod.status.containerStatuses:
                found[pod.metadata.name] = (pod.metadata.uid, status.containerID, status.restartCount)
        return len(alive) == count and all(is_ready(pod) for pod in alive)

    await until_objects(client, POD, "default", enough)
    return found


def service(name: str) -> core.Service:
    made = core.Service()
    made.metadata.name, made.metadata.namespace = name, "default"
    made.spec.ports.add(port=80)
    return made


class Writer:
    """Creates objects one after another while it is open; remembers which of them were acknowledged."""

    def __init__(self, client: Client, pause_seconds: float = LIGHT_LOAD_PAUSE_SECONDS) -> None:
        # The resourceVersion of each, by name.
        self.acknowledged: dict[str, str] = {}
        self._client = client
        self._pause_seconds = pause_seconds

    async def __aenter__(self) -> "Writer":
        self._task = asyncio.create_task(self._write())
        return self

    async def __aexit__(self, *_: object) -> None:
        self._task.cancel()
        await asyncio.wait((self._task,))

    async def goes_on(self) -> None:
        """Waits for a write that has begun after this was asked: the second that is acknowledged."""
        before = len(self.acknowledged)
        await until(lambda: len(self.acknowledged), lambda count: count >= before + 2)

    async def _write(self) -> None:
        number = 0
        while True:
            number += 1
            try:
                made = await self._client.create(service(f"written-{number}"))
            except ApiError:
                # Whether it is kept is not known; the next one has a name of its own.
                continue
            self.acknowledged[made.metadata.name] = made.metadata.resourceVersion
            await asyncio.sleep(self._pause_seconds)


async def members(client: Client) -> dict[str, api.ClusterMember]:
    return {member.name: member for member in (await client.members()).members}


async def until_members(client: Client, holds: Callable[[dict[str, api.ClusterMember]], bool]) -> None:
    """Waits until the members are as wanted, according to the master that answers."""
    await until(lambda: members(client), holds)


async def has_vote(client: Client, name: str) -> None:
    """Waits until a member has run and has a vote."""
    await until_members(client, lambda all_: name in all_ and all_[name].started and not all_[name].learner)


async def lose(cluster: LocalCluster, master: LocalProcess) -> None:
    """A master and its disk."""
    cluster.kill(master)
    assert master.process is not None
    await master.process.wait()
    shutil.rmtree(cluster.data_dir / master.name)


async def ended(process: LocalProcess) -> str:
    """Waits until a process has failed; returns the end of its log."""
    assert process.process is not None
    async with asyncio.timeout(DEADLINE_SECONDS):
        assert await process.process.wait() == 1
    return process.log_tail()


@either_load
async def test_the_leader_dies_amid_writes_and_a_rollout_and_everything_goes_on(pause_seconds: float) -> None:
    async with cluster_of(2, masters=3) as (cluster, client):
        await apply(client, "replicaset.yaml")
        for obj in await apply(client, "web.yaml"):
            await wait_for_object(client, obj, quiet)
        targets = await wait_for_node_ports(cluster, await client.get(SERVICE, "default", "web"))
        untouched = await ready(client, "sleepers", 3)
        leader = await cluster.leader()
        not_ready: list[str] = []

        async def watch_nodes() -> None:
            async for event in client.watch(NODE):
                if event.obj is not None and not is_ready(event.obj):
                    not_ready.append(event.obj.metadata.name)

        watcher = asyncio.create_task(watch_nodes())
        async with (
            Load(targets, pause_seconds=pause_seconds) as load,
            Writer(client, pause_seconds) as writer,
        ):
            (deployment, *_) = await apply(client, "web-v2.yaml")
            cluster.kill(leader)
            follower = await cluster.leader(but=leader.name)
            await writer.goes_on()
            await wait_for_object(client, deployment, quiet)
            await until_old_pods_are_gone(client)
            assert "version 2" in await ask(*targets[0])
        watcher.cancel()
        await asyncio.wait((watcher,))

        assert load.tally.failures == []
        assert not_ready == []
        kept = {obj.metadata.name for obj in (await client.list(SERVICE, "default")).items}
        assert set(writer.acknowledged) <= kept
        assert await ready(client, "sleepers", 3) == untouched
        assert follower.name != leader.name
        await _every_master_serves(cluster)


async def _every_master_serves(cluster: LocalCluster) -> None:
    """Reads, writes, watches and logs, by any of them."""
    async with asyncio.timeout(DEADLINE_SECONDS):
        for name, server in cluster.servers.items():
            async with patient_client(server) as one:
                await one.create(service(f"by-{name}"))
                await until_read(
                    one.watch(SERVICE, "default"),
                    lambda event, name=name: event.obj.metadata.name == f"by-{name}",
                )
                pods = (await one.list(POD, "default", labels="app=web")).items
                # One that stops may be gone before its log is read.
                pod = next(p for p in pods if is_ready(p) and not p.metadata.HasField("deletionTimestamp"))
                assert [part async for part in one.logs("default", pod.metadata.name)]
                assert set(await members(one)) == {"m1", "m2", "m3"}
                await until(one.status, lambda status: status.agents_connected >= 2)
    said = await typed(cluster.server, "cluster-info")
    assert said.count(" is running at ") == 3
    assert said.count(" and leads\n") == 1


async def test_masters_come_and_go_and_one_comes_back_without_its_disk() -> None:
    async with cluster_of(0, masters=3, keep=False) as (cluster, client):
        await client.create(service("before"))
        await cluster.join_master("m4")
        await has_vote(client, "m4")
        # It may have been elected already.
        assert re.search(r"m4 +started +(follower|leader)", await typed(cluster.server, "member", "list"))

        # The leader goes: it is told so, and another one leads.
        leader = await cluster.leader()
        said = await typed(cluster.server, "member", "remove", leader.name)
        assert f"({leader.name}) removed from cluster" in said
        assert "has been removed from the cluster" in await ended(leader)
        await cluster.leader(but=leader.name)

        # The disk of another one is lost: it must not begin as if it had never promised anything.
        lost = next(each for name, each in cluster.masters.items() if name not in (leader.name, "m4"))
        await lose(cluster, lost)
        await cluster.restart(lost)
        assert f"orchestra member remove {lost.name}; then start it with --join" in await ended(lost)
        await typed(cluster.server, "member", "remove", lost.name)
        await cluster.join_master(lost.name)
        await has_vote(client, lost.name)

        assert leader.name not in await members(client)
        await until_api_endpoints(client, [each.api_address for each in (await members(client)).values()])
        async with patient_client(cluster.servers[lost.name]) as one:
            assert (await one.get(SERVICE, "default", "before")).metadata.name == "before"
        said = await typed(cluster.server, "member", "move-leader", lost.name)
        assert f"({lost.name})\n" in said
        await until_members(client, lambda all_: all_[lost.name].leader)


async def move(cluster: LocalCluster, names: Collection[str], *, told: Collection[str]) -> None:
    """Kills masters and starts them with their data, their peers' addresses on another loopback network.

    told: whose new addresses are in their lists.
    """
    for name in names:
        cluster.kill(cluster.masters[name])
    for name in names:
        master = cluster.masters[name]
        assert master.process is not None
        await master.process.wait()
        at = master.arguments.index("--initial-cluster") + 1
        listed = master.arguments[at].split(",")
        listed = [each.replace("=127.77.", "=127.78.") if each[:2] in told else each for each in listed]
        master.arguments = [*master.arguments[:at], ",".join(listed), *master.arguments[at + 1 :]]
        await cluster.restart(master)


async def test_masters_fall_silent_and_change_their_addresses() -> None:
    """The scenarios share a cluster, because its start costs more than they do."""
    async with cluster_of(0, masters=3, keep=False) as (cluster, client):
        await _a_silent_master_is_named_and_told(cluster)
        await _moved_masters_keep_their_data_and_their_place(cluster, client)


async def _moved_masters_keep_their_data_and_their_place(cluster: LocalCluster, client: Client) -> None:
    await client.create(service("before"))
    leader = (await cluster.leader()).name
    one, other = (name for name in cluster.masters if name != leader)

    # One of them: it finds the others where they were, and they hear from it where it is.
    await move(cluster, [one], told=[one])
    await until_members(client, lambda all_: all_[one].peer_addresses[0].startswith("127.78."))
    async with patient_client(cluster.servers[leader]) as at_leader:
        await until_members(at_leader, lambda all_: all_[one].active)
    said = await typed(cluster.server, "member", "list")
    assert said.count("127.78.") == 1
    await typed(cluster.server, "member", "move-leader", one)

    # A majority: it finds itself again by the new list that each of them is given.
    await move(cluster, [leader, other], told=cluster.masters)
    await until_members(
        client, lambda all_: all(each.peer_addresses[0].startswith("127.78.") for each in all_.values())
    )
    assert (await client.get(SERVICE, "default", "before")).metadata.name == "before"
    await client.create(service("after"))
    await cluster.leader()


async def _a_silent_master_is_named_and_told(cluster: LocalCluster) -> None:
    leader = await cluster.leader()
    gone = next(master for master in cluster.masters.values() if master is not leader)
    assert gone.pid
    async with patient_client(cluster.servers[leader.name]) as at_leader:
        # One that has never run is not called unreachable.
        await has_vote(at_leader, gone.name)
    # Stopped, not ended: it is not started again by itself.
    os.kill(gone.pid, signal.SIGSTOP)
    async with patient_client(cluster.servers[leader.name]) as at_leader:
        await until_members(at_leader, lambda all_: all_[gone.name].reason == "Unreachable")
        assert "it does not answer" in (await members(at_leader))[gone.name].problem
        await told(at_leader, gone.name, "Unreachable")
        os.kill(gone.pid, signal.SIGCONT)
        await until_members(at_leader, lambda all_: all_[gone.name].reason == "")
        await told(at_leader, gone.name, "MasterHealthy")
    assert "Unreachable" in await typed(cluster.server, "get", "events")


async def told(client: Client, master: str, reason: str) -> None:
    """Waits for an event about a master."""
    await until_read(
        client.watch(EVENT, "default"),
        lambda event: (event.obj.involvedObject.name, event.obj.reason) == (master, reason),
    )


async def test_everything_is_lost_and_restored_from_a_snapshot(tmp_path: Path) -> None:
    file, folder = str(tmp_path / "backup.snapshot"), tmp_path / "cluster"

    async def picture(client: Client) -> dict[str, tuple[str, str]]:
        found = [obj for kind in (SERVICE, DEPLOYMENT) for obj in (await client.list(kind)).items]
        return {obj.metadata.name: (obj.metadata.uid, obj.metadata.resourceVersion) for obj in found}

    async with cluster_of(0, masters=3, data_dir=folder) as (cluster, client):
        for number in range(20):
            await client.create(service(f"s-{number}"))
        before = await picture(client)
        # A link to where such files are kept stays one.
        os.symlink("kept.snapshot", file)
        said = await typed(cluster.server, "snapshot", "save", file)
        assert f"Snapshot saved at {file}\n" in said
        assert os.path.islink(file)
        await client.create(service("afterwards"))
        peers = ",".join(
            f"{name}={member.peer_addresses[0]}" for name, member in (await members(client)).items()
        )
    status = await typed("127.0.0.1:1", "snapshot", "status", file)
    assert said.endswith(status)
    for name in ("m1", "m2", "m3"):
        # One that was slow may not have begun to write.
        shutil.rmtree(folder / name, ignore_errors=True)
        words = (file, f"--data-dir={folder / name}", f"--name={name}", f"--initial-cluster={peers}")
        said = await typed("127.0.0.1:1", "snapshot", "restore", *words)
        assert f"({name}) of the new cluster " in said
    async with cluster_of(0, masters=3, data_dir=folder) as (cluster, client):
        assert await picture(client) == before
        made = await client.create(service("new"))
        assert int(made.metadata.resourceVersion) > max(int(version) for _, version in before.values())


async def test_a_majority_is_lost_for_good_and_saved_from_the_survivor(tmp_path: Path) -> None:
    file, folder = str(tmp_path / "survivor.snapshot"), tmp_path / "cluster"
    async with cluster_of(0, masters=3, data_dir=folder, keep=False) as (cluster, client):
        peers = ",".join(
            f"{name}={member.peer_addresses[0]}" for name, member in (await members(client)).items()
        )
        survivor = await cluster.leader()
        words = ("snapshot", "save", file, f"--data-dir={folder / survivor.name}")
        async with Writer(client) as writer:
            for number in range(30):
                made = await client.create(service(f"s-{number}"))
                writer.acknowledged[made.metadata.name] = made.metadata.resourceVersion
            first, second = (master for master in cluster.masters.values() if master is not survivor)
            await lose(cluster, first)
            # Both that are left have to agree by now: the survivor has what is acknowledged, whichever master leads.
            await writer.goes_on()
            await lose(cluster, second)
            # No majority, no leader; and while the master runs, its data directory is its own.
            await typed(cluster.servers[survivor.name], "snapshot", "save", file, code=1)
            said = await typed("127.0.0.1:1", *words, code=1)
            assert f"in use by process {survivor.pid}; stop that master" in said
        cluster.kill(survivor)
        assert survivor.process is not None
        await survivor.process.wait()
        said = await typed("127.0.0.1:1", *words)
        assert f"Snapshot saved at {file}\nIt holds the log of {survivor.name} up to term " in said
        assert "known to be committed" in said
    shutil.rmtree(folder / survivor.name)
    for name in ("m1", "m2", "m3"):
        options = (f"--data-dir={folder / name}", f"--name={name}", f"--initial-cluster={peers}")
        await typed("127.0.0.1:1", "snapshot", "restore", file, *options)
    async with cluster_of(0, masters=3, data_dir=folder) as (cluster, client):
        kept = {obj.metadata.name: obj.metadata.resourceVersion for obj in (await client.list(SERVICE)).items}
        assert writer.acknowledged.items() <= kept.items()
        await client.create(service("new"))


@pytest.mark.exhaustive
async def test_masters_on_an_etcd_cluster(tmp_path: Path) -> None:
    """CI has masters on etcd in access/test_on_etcd.py."""
    etcd = EtcdServer(tmp_path / "etcd")
    try:
        etcd.start()
        async with cluster_of(1, masters=2, store=f"etcd://{etcd.address}") as (cluster, client):
            for obj in await apply(client, "web.yaml"):
                await wait_for_object(client, obj, quiet)
            leader = await cluster.leader()
            other = next(name for name in cluster.masters if name != leader.name)
            async with patient_client(cluster.servers[other]) as one:
                assert len((await one.list(POD, "default", labels="app=web")).items) == 3
                assert (await one.status()).leader == leader.name
            said = await typed(cluster.server, "member", "list", code=1)
            assert "etcdctl" in said
            await until_api_endpoints(client, cluster.servers.values())
            await typed(cluster.server, "delete", "deployment", "web")
            await until_objects(client, POD, "default", lambda pods: not pods)
    finally:
        etcd.kill()


async def test_a_lone_master_grows_to_three(tmp_path: Path) -> None:
    async with cluster_of(0, masters=1, data_dir=tmp_path / "alone") as (cluster, client):
        await client.create(service("before"))
        said = await typed(cluster.server, "member", "add", "m2", "--peer-addresses=10.0.0.1:1", code=1)
        assert "restart it with --peer-listen HOST:PORT" in said
    # Only the first of the masters needs it: the others have addresses of their own.
    flags = [f"--peer-listen=127.0.0.1:{free_port()}"]
    async with LocalCluster(
        0, port=0, data_dir=tmp_path / "alone", keep=False, master_flags=flags, report=quiet
    ) as cluster:
        flags.clear()
        async with patient_client(cluster.server) as client:
            await wait_for_nodes(client, cluster, quiet)
            for name in ("m2", "m3"):
                await cluster.join_master(name)
                await has_vote(client, name)
            cluster.kill(cluster.masters["m1"])
        async with patient_client(",".join(cluster.servers.values())) as client:
            assert (await client.get(SERVICE, "default", "before")).metadata.name == "before"
            await until_members(client, lambda all_: sum(each.leader for each in all_.values()) == 1)
