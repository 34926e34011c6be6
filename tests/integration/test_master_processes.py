"""A master as several processes is one master to its clients, whichever of them dies."""

import asyncio
import contextlib
import json
import os
import re
import signal
from dataclasses import replace
from pathlib import Path

import aiohttp
import pytest

from orchestra.base.errors import OrchestraError, TooManyRequests
from orchestra.base.live_settings import LiveSettings
from orchestra.cli.daemons.master_flags import FLAGS, settings_of
from orchestra.cli.flags import parse
from orchestra.hosts.local.addresses import free_ports
from orchestra.hosts.local.process import descendants
from orchestra.images.oci.digests import digest_of
from orchestra.master.embedded_backend import open_embedded
from orchestra.master.processes.link import ProcessLink
from orchestra.master.processes.process import run_child
from orchestra.master.run import serve
from orchestra.objects.kinds import NODE, SERVICE
from orchestra.pb import core
from tests.integration.access.secure_master import Callers
from tests.integration.clusters import PATIENT, cluster_of, patient_client
from tests.integration.examples import apply
from tests.integration.registry.calls import ask
from tests.integration.test_masters import Writer, ready, service, typed
from tests.waiting import until


@pytest.fixture(autouse=True)
def _own_engine(monkeypatch):
    monkeypatch.delenv("ORCHESTRA_RPC_ENGINE", raising=False)


def processes(master: int) -> dict[str, int]:
    """The running processes that a master has started, by name."""
    found = {}
    for pid in descendants(master):
        with contextlib.suppress(OSError):
            if name := re.search(r"processes\.child\0([^\0]+)", Path(f"/proc/{pid}/cmdline").read_text()):
                found[name[1]] = pid
    return found


def is_gone(pid: int) -> bool:
    try:
        return not Path(f"/proc/{pid}/cmdline").read_text()
    except OSError:
        return True


async def scrape(address: str) -> str:
    async with aiohttp.request("GET", f"http://{address}/metrics") as response:
        return await response.text()


async def until_serving(address: str, *names: str) -> None:
    await until(
        lambda: scrape(address),
        lambda text: all(f'process_open_fds{{process="{name}"}}' in text for name in names),
        retry_on=aiohttp.ClientError,
    )


async def test_clients_see_one_master_and_its_processes_are_started_again():
    metrics = f"127.0.0.1:{free_ports(1)[0]}"
    flags = [PATIENT, "--processes=4", "--caller-streams=1", f"--metrics-listen={metrics}"]
    async with (
        cluster_of(1, master_flags=flags, keep=False) as (cluster, client),
        contextlib.AsyncExitStack() as stack,
    ):
        at, master, callers = cluster.server, cluster.master, Callers(cluster.server, stack)
        await until_serving(metrics, "store", "controllers", "api-1", "api-2")
        await apply(client, "replicaset.yaml")
        pods = await ready(client, "sleepers", 3)
        assert await callers.good(f"exec {next(iter(pods))} -- echo hello") == "hello\n"

        # Each new connection goes to the next process.
        for number in range(4):
            async with patient_client(at) as writer, patient_client(at) as reader:
                made = await writer.create(service(f"s{number}"))
                assert await reader.get(SERVICE, "default", f"s{number}") == made
        text = await scrape(metrics)
        for name in ("api-1", "api-2"):
            assert re.search(rf'grpc_server_handled_total{{process="{name}".*Objects', text)
        assert re.findall("^etcd_server_is_leader.*", text, re.MULTILINE) == ["etcd_server_is_leader 1"]
        assert "orchestra_agents_connected 1" in text

        place = (await ask(at, "POST", "web/blobs/uploads/")).headers["location"]
        for part in (b"one", b"two", b"three"):
            assert (await ask(at, "PATCH", place, part)).status == 202
        digest = digest_of(b"onetwothree")
        assert (await ask(at, "PUT", f"{place}?digest={digest}")).status == 201
        assert (await ask(at, "GET", f"web/blobs/{digest}")).body == b"onetwothree"

        ada = await callers.user("ada", "view")
        watch = await stack.enter_async_context(callers.client(ada).watch(SERVICE, "default"))
        await anext(watch)

        async def refusals() -> int:
            """Opens a second watch at each of the two processes."""
            count = 0
            for _ in range(2):
                second = callers.client(ada, retry_seconds=0).watch(SERVICE, "default")
                try:
                    async with second:
                        await anext(second)
                except TooManyRequests:
                    count += 1
            return count

        await until(refusals, lambda count: count == 2)

        def audited() -> list[str]:
            lines = (cluster.data_dir / "m1/audit.log").read_text().splitlines()
            named = [json.loads(line)["objectRef"] for line in lines]
            return [each.get("subresource") or each.get("name", "") for each in named]

        names = await until(audited, lambda names: "ada" in names, retry_on=OSError)
        assert [names.count(each) for each in ("exec", "s0", "s1", "s2", "s3")] == [1] * 5

        before = processes(master.pid)
        for name in ("api-1", "controllers"):
            os.kill(before[name], signal.SIGKILL)
        await until(lambda: processes(master.pid), lambda now: len({*now.values()} - {*before.values()}) == 2)
        await typed(at, "scale", "replicaset", "sleepers", "--replicas=4")
        assert pods.items() < (await ready(client, "sleepers", 4)).items()
        restarted = {each.name: each.last_error for each in (await client.status()).actors if each.restarts}
        assert sorted(restarted) == ["store/process/api-1", "store/process/controllers"]
        assert "was ended by SIGKILL" in restarted["store/process/api-1"]

        # One that is stopped cannot notice that its link has ended.
        others = processes(master.pid)
        os.kill(others["api-2"], signal.SIGSTOP)
        cluster.kill(master)
        await until(lambda: all(map(is_gone, others.values())))


@pytest.mark.exhaustive
async def test_the_lead_moves_between_masters_of_several_processes():
    """CI has one master of several processes, and changes of leader in test_masters.py."""
    async with cluster_of(1, masters=3, master_flags=[PATIENT, "--processes=2"]) as (cluster, client):
        await apply(client, "replicaset.yaml")
        pods = await ready(client, "sleepers", 3)
        async with Writer(client) as writer:
            # A master whose control plane dies hands the lead to one whose caches are warm.
            first = await cluster.leader()
            os.kill(processes(first.pid)["controllers"], signal.SIGKILL)
            second = await cluster.leader(but=first.name)
            await writer.goes_on()
            cluster.kill(second)
            await typed(cluster.server, "scale", "replicaset", "sleepers", "--replicas=4")
            assert pods.items() < (await ready(client, "sleepers", 4)).items()
        kept = {obj.metadata.name for obj in (await client.list(SERVICE, "default")).items}
        assert set(writer.acknowledged) <= kept


async def test_a_master_splits_while_it_runs_and_stops_its_processes(tmp_path):
    at, metrics = (f"127.0.0.1:{port}" for port in free_ports(2))
    flags = f"--data-dir={tmp_path} --listen={at} --metrics-listen={metrics} --processes=3 {PATIENT}"
    parsed = parse(FLAGS, flags.split())
    live, stop = (
        LiveSettings(replace(settings_of(parsed.options, parsed.given_flags), split_nodes=2)),
        asyncio.Event(),
    )
    backend = await open_embedded(live.value)
    serving = asyncio.create_task(serve(backend, live, stop))

    def node(name: str) -> core.Node:
        made = core.Node()
        made.metadata.name = name
        return made

    try:
        async with contextlib.AsyncExitStack() as stack:
            callers = Callers(at, stack)
            await callers.until_roles()
            client = callers.owner
            await client.create(node("n1"))
            old_term = await backend.election.won()
            assert not processes(os.getpid())
            watch = await stack.enter_async_context(client.watch(NODE))
            await anext(watch)
            async with Writer(client) as writer:
                await client.create(node("n2"))
                await until_serving(metrics, "controllers", "api-1")
                await old_term.over()
                await writer.goes_on()
            # The new control plane works, and a stream from before goes on.
            await callers.good("create deployment web --image=web")
            await until(lambda: client.list("pods", "default"), lambda found: found.items)
            await client.create(node("n3"))
            async for event in watch:
                if event.obj is not None and event.obj.metadata.name == "n3":
                    break

            limits = live.value.caller_limits._replace(objects=1)
            live.set(replace(live.value, caller_limits=limits))
            ada = callers.client(await callers.user("ada", "edit"))
            with pytest.raises(Exception, match="--caller-objects"):
                await ada.create(service("one-too-many"))
            others = processes(os.getpid())
    finally:
        stop.set()
        await asyncio.wait([serving])
        await backend.close()
    await serving
    assert len(others) == 2
    assert all(map(is_gone, others.values()))


async def test_a_child_that_a_signal_without_a_name_ends_is_reported(tmp_path):
    real_time_signal = signal.SIGRTMIN + 5
    with (tmp_path / "revision").open("wb+") as revision:
        revision.truncate(4096)
        async with run_child("api-1", ProcessLink(), revision.fileno()) as child:
            os.kill(child.pid, real_time_signal)
            with pytest.raises(OrchestraError, match=f"was ended by signal {real_time_signal}"):
                await child.until_ended()
