"""Faults on machines of their own, whose daemons have no supervisor.

The machine m1 also runs the node n1. The master m3 runs as an ordinary user.
"""

import asyncio
import contextlib
import os
import signal
import socket
import struct
import sys
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from orchestra.base.errors import ApiError, PreconditionFailed
from orchestra.client import Client, Credentials
from scripts.harness.network import CENTRE
from tests.integration.clusters import PATIENT, patient_client
from tests.integration.features.chaos.scene import (
    fault_tables,
    holder_of,
    injected,
    is_frozen,
    processes,
    request,
    until_ended,
    until_masters_are_back,
    until_pod_runs,
    until_ready,
)
from tests.integration.netns_cluster import NetnsCluster
from tests.integration.netns_cluster import until as until_blocking
from tests.integration.network import as_nobody
from tests.needs import needs_pod_network
from tests.waiting import until

pytestmark = needs_pod_network

MASTERS = ("m1", "m2", "m3")


@dataclass
class Fleet:
    hosts: NetnsCluster
    server: str
    credentials: Credentials
    join: str

    def data_dir(self, name: str) -> Path:
        return self.hosts.directory / name

    def pid(self, name: str) -> int:
        (pid,) = processes("--data-dir", str(self.data_dir(name)))
        return pid

    def start_agent(self, name: str, machine: str) -> None:
        words = ("agent", "--name", name, "--data-dir", str(self.data_dir(name)), f"--join={self.join}")
        notify = f"NOTIFY_SOCKET=@{name}"
        self.hosts.start(machine, *words, "--stop-pods", through=("env", notify), name=name)

    def listen(self, machine: str, port: int) -> socket.socket:
        with self.hosts.network.entered(machine):
            return socket.create_server(("", port))

    def reaches(self, source: str, machine: str, port: int, seconds: float = 30.0) -> bool:
        with self.hosts.network.entered(source), socket.socket() as caller:
            caller.settimeout(seconds)
            return caller.connect_ex((self.hosts.network.address(machine), port)) == 0

    def tables(self, machine: str) -> list[str]:
        return fault_tables(*self.hosts.within(machine))


async def _administrator() -> Credentials:
    async with patient_client("127.0.0.1:7070") as client:
        user = await client.create_user("ada", ["system:masters"])
        return Credentials(await client.authorities(), token=user.token)


@pytest.fixture(scope="module")
def fleet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Fleet]:
    folder = tmp_path_factory.mktemp("fleet")
    os.chown(folder, as_nobody.NOBODY, as_nobody.NOBODY)
    with NetnsCluster(folder, (*MASTERS, "n2")) as hosts:
        at = hosts.network.address
        peers = ",".join(f"{name}={at(name)}:7071" for name in MASTERS)
        for name in MASTERS:
            flags = ("--listen=0.0.0.0:7070", f"--advertise={at(name)}:7070", f"--initial-cluster={peers}")
            through = (sys.executable, as_nobody.__file__) if name == "m3" else ()
            words = ("master", "--name", name, "--data-dir", str(folder / name), f"--token={'x' * 32}")
            hosts.start(name, *words, *flags, PATIENT, through=through)
        until_blocking(lambda: hosts.log_of("m1"), lambda log: "serving" in log)
        join = hosts.orchestra("m1", "token", "create").strip()
        with hosts.network.entered("m1"):
            credentials = asyncio.run(_administrator())
        found = Fleet(hosts, ",".join(f"{at(name)}:7070" for name in MASTERS), credentials, join)
        found.start_agent("n1", "m1")
        found.start_agent("n2", "n2")
        with hosts.network.entered(CENTRE):
            yield found
        for name in ("n1", "n2"):
            hosts.stop(name)
        for name in (*MASTERS, "n1", "n2"):
            print(name, hosts.log_of(name)[-3000:], sep="\n")


@pytest.fixture
async def client(fleet: Fleet) -> AsyncIterator[Client]:
    async with patient_client(fleet.server, credentials=fleet.credentials) as found:
        await until_masters_are_back(found)
        for node in ("n1", "n2"):
            await until_ready(found, node)
        yield found


async def test_a_power_cut_is_imitated_and_spares_ssh_and_strangers(fleet: Fleet, client: Client) -> None:
    pod = await until_pod_runs(client, "n2", str(fleet.data_dir("pod")))
    with fleet.listen("n2", 22), fleet.listen("n2", 8000):
        async with injected(client, "POWER_OFF", node="n2") as fault:
            assert not fault.local
            assert (is_frozen(fleet.pid("n2")), is_frozen(pod)) == (True, True)
            assert fleet.reaches("m2", "n2", 22)
            assert fleet.reaches(CENTRE, "n2", 8000)
            assert not fleet.reaches("m2", "n2", 8000, seconds=0.2)
        assert fleet.reaches("m2", "n2", 8000)
    assert (is_frozen(fleet.pid("n2")), is_frozen(pod), fleet.tables("n2")) == (False, False, [])


@pytest.mark.parametrize(("kind", "status"), [("FREEZE", "frozen"), ("KILL", "killed")])
async def test_the_watchdog_hears_from_the_main_process(
    fleet: Fleet, client: Client, kind: str, status: str
) -> None:
    agent = fleet.pid("n2")
    with fleet.hosts.network.entered("n2"):
        manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    with manager:
        manager.bind("\0n2")
        manager.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)

        async def heard(text: str) -> int:
            """Returns the sender's pid."""
            _, ((_, _, sender),), _, _ = await until(
                lambda: manager.recvmsg(1024, 64),
                lambda it: text.encode() in it[0],
                retry_on=(BlockingIOError,),
            )
            return struct.unpack("iII", sender)[0]

        async with injected(client, kind, node="n2") as fault:
            assert await heard(f"WATCHDOG=1\nSTATUS={status} by the fault {fault.id}") == agent
        if kind == "KILL":
            assert await heard("READY=1") == agent


async def test_a_service_stops_during_a_freeze(fleet: Fleet, client: Client) -> None:
    fault = await client.faults.inject(request("POWER_OFF", node="n2"))
    await asyncio.to_thread(fleet.hosts.stop, "n2")
    fleet.start_agent("n2", "n2")
    assert (await until_ended(client, fault)).message == "it has ended early: the agent is being stopped"


async def test_a_partition_heals_without_its_agent_and_its_holder(fleet: Fleet, client: Client) -> None:
    with fleet.listen("n2", 8000):
        fault = await client.faults.inject(request("PARTITION", 3, node="n2"))
        fleet.hosts.stop("n2", signal.SIGKILL)
        for holder in processes(str(fleet.data_dir("n2") / "faults" / fault.id)):
            os.kill(holder, signal.SIGKILL)
        await until(lambda: fleet.reaches("m2", "n2", 8000, seconds=0.2))
    fleet.start_agent("n2", "n2")
    await until(lambda: fleet.tables("n2") == [])
    await until_ended(client, fault)


async def test_a_fault_outlives_its_agent_and_overlaps_another(fleet: Fleet, client: Client) -> None:
    async with injected(client, "DELAY", node="n2", delay_ms=5) as delay:
        async with injected(client, "KILL", node="n2"):
            pass
        async with injected(client, "PARTITION", node="n2"):
            assert len(fleet.tables("n2")) == 2
        assert holder_of(fleet.data_dir("n2"), delay)
        assert len(fleet.tables("n2")) == 1


async def test_a_master_on_the_machine_counts_unless_it_is_spared(fleet: Fleet, client: Client) -> None:
    planned = await client.faults.inject(request("POWER_OFF", node="n1", dry_run=True))
    assert "master m1 runs on the same machine, and is affected too" in planned.warnings
    async with injected(client, "FREEZE", master="m3"):
        await until(
            lambda: client.faults.inject(request("FREEZE", node="n1", dry_run=True)), retry_on=(ApiError,)
        )
        with pytest.raises(PreconditionFailed, match="without a majority"):
            await client.faults.inject(request("POWER_OFF", node="n1"))
        async with injected(client, "POWER_OFF", node="n1", spare_master=True):
            assert fleet.reaches("m2", "m1", 7071)


async def test_the_agent_cuts_the_power_of_a_master_on_its_machine(fleet: Fleet, client: Client) -> None:
    async with injected(client, "POWER_OFF", master="m1"):
        assert is_frozen(fleet.pid("n1"))
        assert not fleet.reaches(CENTRE, "m1", 7070, seconds=0.2)


async def test_a_master_without_an_agent(fleet: Fleet, client: Client) -> None:
    async with injected(client, "POWER_OFF", master="m2"):
        assert is_frozen(fleet.pid("m2"))
        assert not fleet.reaches("m1", "m2", 7071, seconds=0.2)
    with pytest.raises(PreconditionFailed, match="needs root: run the master as root, or an agent as root"):
        await client.faults.inject(request("PARTITION", master="m3", allow_quorum_loss=True))


async def test_a_fault_without_effect_fails_and_is_undone(fleet: Fleet, client: Client) -> None:
    with contextlib.ExitStack() as stack:
        # Nothing comes from n2's peer that the fault could drop.
        fleet.hosts.network.cut(["m3"], ["n2"])
        stack.callback(fleet.hosts.network.heal)
        with pytest.raises(PreconditionFailed, match="has not taken effect: its rules have not met"):
            await client.faults.inject(request("PARTITION", 0.1, node="n2", peers=["m3"], direction="IN"))
    assert fleet.tables("n2") == []
