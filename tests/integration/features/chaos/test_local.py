"""Faults in the cluster of `orchestra up`, as root and as an ordinary user."""

import asyncio
import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from orchestra.base.errors import ApiError, BadRequest, Forbidden, NotFound, PreconditionFailed
from orchestra.client import Client, Credentials
from orchestra.pb.faults_v1_pb2 import Fault
from orchestra_agent.network.kernel import netns
from tests.integration.clusters import PATIENT, patient_client
from tests.integration.features.chaos.scene import (
    fault_tables,
    holder_of,
    injected,
    is_frozen,
    processes,
    request,
    state_of,
    until_ended,
    until_masters_are_back,
    until_pod_runs,
    until_ready,
)
from tests.integration.netns_cluster import ORCHESTRA, run_in_process
from tests.integration.network import as_nobody
from tests.needs import needs, needs_root
from tests.variants import exhaustive_except
from tests.waiting import until

pytestmark = [needs_root, needs("ip", "nft", "newuidmap", "slirp4netns")]


@dataclass
class Up:
    folder: Path
    server: str
    process: subprocess.Popen[str]

    def data_dir(self, name: str) -> Path:
        return self.folder / "data" / name

    def pid(self, name: str) -> int:
        (pid,) = processes("--data-dir", str(self.data_dir(name)))
        return pid

    def mark(self, node: str) -> str:
        return f"{self.folder}-{node}"

    async def orchestra(self, *words: str) -> str:
        return await asyncio.to_thread(run_in_process, f"--server={self.server}", *words)


@contextlib.contextmanager
def running(folder: Path, *, masters: int, through: tuple[str, ...] = ()) -> Iterator[Up]:
    words = ["up", "--port=7070", f"--masters={masters}", "--agents=2", f"--data-dir={folder}/data", PATIENT]
    command = [*through, sys.executable, "-P", "-c", ORCHESTRA, *words]
    with netns.entered(None):
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert any("until Ctrl-C" in line for line in process.stdout)
                yield Up(folder, ",".join(f"127.0.0.1:{7070 + it}" for it in range(masters)), process)
            finally:
                process.send_signal(signal.SIGINT)
                said = process.stdout.read()
                for log in sorted(folder.glob("data/*.log")):
                    print(log, log.read_text()[-3000:], sep="\n")
        assert "killed" not in said
        assert fault_tables() == []


@pytest.fixture(scope="class")
def up(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Up]:
    with running(tmp_path_factory.mktemp("up"), masters=3) as found:
        yield found


@pytest.fixture
async def client(up: Up) -> AsyncIterator[Client]:
    async with patient_client(up.server) as found:
        await until_masters_are_back(found)
        await until_ready(found, "n1")
        yield found


def sockets_and_locks(pid: int) -> list[Path]:
    """Returns the descriptors of a process that are sockets or hold a lock."""
    found = []
    for fd in Path(f"/proc/{pid}/fd").iterdir():
        # The process may close a descriptor meanwhile.
        with contextlib.suppress(FileNotFoundError):
            if fd.is_socket() or "\nlock:" in Path(f"/proc/{pid}/fdinfo/{fd.name}").read_text():
                found.append(fd)
    return found


async def check_process_faults(up: Up, client: Client) -> None:
    pod = await until_pod_runs(client, "n1", up.mark("n1"))
    agent = up.pid("n1")
    assert sockets_and_locks(agent) != []
    async with injected(client, "FREEZE", node="n1") as fault:
        assert (fault.local, state_of(agent), is_frozen(pod)) == (True, "T", True)
        with pytest.raises(PreconditionFailed, match=f"orchestra chaos undo {fault.id}"):
            await client.faults.inject(request("FREEZE", node="n1"))
    assert (is_frozen(agent), is_frozen(pod)) == (False, False)

    async with injected(client, "KILL", node="n1"):
        assert sockets_and_locks(agent) == []
    async with injected(client, "POWER_OFF", node="n1"):
        assert processes(up.mark("n1")) == []
        assert is_frozen(agent), "a closed connection would tell the masters at once"
    assert await until_pod_runs(client, "n1", up.mark("n1")) != pod
    assert up.pid("n1") == agent


class TestAsRoot:
    async def test_a_node_is_frozen_killed_and_switched_off(self, up: Up, client: Client) -> None:
        await check_process_faults(up, client)

    async def test_a_killed_holder_ends_its_freeze(self, up: Up, client: Client) -> None:
        pod = await until_pod_runs(client, "n1", up.mark("n1"))
        async with injected(client, "FREEZE", node="n1") as fault:
            os.kill(holder_of(up.data_dir("n1"), fault), signal.SIGKILL)
            assert (await until_ended(client, fault)).message == "its process was killed"
            assert (is_frozen(up.pid("n1")), is_frozen(pod)) == (False, False)

    async def test_a_frozen_node_wakes_although_its_holder_hangs(self, up: Up, client: Client) -> None:
        pod = await until_pod_runs(client, "n2", up.mark("n2"))
        fault = await client.faults.inject(request("FREEZE", 3, node="n2"))
        holders = processes(str(up.data_dir("n2") / "faults" / fault.id))
        with contextlib.ExitStack() as resume:
            for holder in holders:
                os.kill(holder, signal.SIGSTOP)
                resume.callback(os.kill, holder, signal.SIGCONT)
            await until(lambda: not is_frozen(up.pid("n2")) and not is_frozen(pod))
        await until_ended(client, fault)

    async def test_a_partition_cuts_the_session_and_shows_in_status(self, up: Up, client: Client) -> None:
        async with injected(client, "PARTITION", node="n1") as fault:
            await until_ready(client, "n1", ready=False)
            problems = (await client.overview("")).summary.problems
            assert "has injected a partition between node n1 and all others, until 2" in problems[0].text
            assert f"orchestra chaos undo {fault.id}" in problems[0].remedy
        assert fault_tables() == []

    @pytest.mark.parametrize(
        ("kind", "fields"),
        [
            ("DELAY", {"node": "n1", "delay_ms": 20, "peers": ["n2", "m1"]}),
            ("LOSS", {"master": "m2", "loss": 0.05}),
            ("PARTITION", {"node": "n1", "peers": ["n2"], "direction": "IN"}),
            ("PARTITION", {"master": "m3", "peers": ["n1"], "reject": True}),
        ],
    )
    async def test_network_faults_end_at_their_deadline(
        self, client: Client, kind: str, fields: dict
    ) -> None:
        fault = await client.faults.inject(request(kind, 1.5, **fields))
        assert (await until_ended(client, fault)).message == ""
        assert fault_tables() == []

    @pytest.mark.parametrize("kind", exhaustive_except(["KILL"], ["KILL", "FREEZE", "PARTITION"]))
    async def test_the_record_outlives_the_leader(self, client: Client, kind: str) -> None:
        async with injected(client, kind, leader=True) as fault:
            await until(
                lambda: client.status(timeout=2),
                lambda it: it.leader not in ("", fault.spec.master),
                retry_on=(ApiError,),
            )
            await until(
                client.faults.list,
                lambda faults: (faults[-1].id, faults[-1].state) == (fault.id, Fault.ACTIVE),
            )
            with pytest.raises(
                PreconditionFailed, match=rf"\({fault.spec.master} is away already\).*--allow-quorum-loss"
            ):
                await client.faults.inject(request("KILL", leader=True))

    async def test_of_two_requests_only_one_may_take_a_master(self, client: Client) -> None:
        leader = (await client.status()).leader
        followers = sorted({"m1", "m2", "m3"} - {leader})
        calls = (client.faults.inject(request("FREEZE", master=name)) for name in followers)
        outcomes = await asyncio.gather(*calls, return_exceptions=True)
        (fault,) = (each for each in outcomes if isinstance(each, Fault))
        (other,) = set(followers) - {fault.spec.master}
        # The one master that is left passes the undo on, although it has no majority.
        async with injected(client, "FREEZE", master=other, allow_quorum_loss=True) as second:
            assert second.breaks_quorum
        await client.faults.undo(fault.id)

    async def test_only_administrators_inject_and_the_audit_log_says_what(
        self, up: Up, client: Client
    ) -> None:
        authorities = await client.authorities()
        token = (await client.create_user("ann")).token
        await up.orchestra("create", "clusterrolebinding", "ann", "--clusterrole=edit", "--user=ann")
        await up.orchestra("create", "rolebinding", "ann", "--clusterrole=admin", "--user=ann")
        async with (
            patient_client(up.server, credentials=Credentials(authorities, token=token)) as ann,
            injected(client, "DELAY", node="n2", delay_ms=1) as fault,
        ):
            with pytest.raises(Forbidden):
                await ann.faults.inject(request("KILL", node="n1", dry_run=True))
            with pytest.raises(Forbidden):
                await ann.faults.undo(fault.id)

        def audited() -> set[tuple[str, str]]:
            lines = (
                line for it in up.folder.glob("data/m*/audit.log") for line in it.read_text().splitlines()
            )
            events = [json.loads(line) for line in lines if fault.id in line]
            return {
                (it["verb"], it["annotations"]["orchestra.dev/fault"]) for it in events if "annotations" in it
            }

        what = "delay of 1 ms from node n2 to all others"
        await until(audited, lambda found: found == {("create", f"{what} for 600 s"), ("delete", what)})

    async def test_bad_requests(self, client: Client) -> None:
        before = await client.faults.list()
        for error, text, bad in [
            (BadRequest, "needs a duration", request("KILL", 0, node="n1")),
            (BadRequest, "at most an hour", request("KILL", 3601, node="n1")),
            (BadRequest, "hexadecimal", request("KILL", node="n1", id="../x")),
            (NotFound, "that is a master", request("KILL", node="m1")),
            (NotFound, "there are: m1, m2, m3", request("KILL", master="m9")),
            (NotFound, "neither a node nor a master", request("PARTITION", node="n1", peers=["x"])),
        ]:
            with pytest.raises(error, match=text):
                await client.faults.inject(bad)
        with pytest.raises(NotFound):
            await client.faults.undo("00000000")
        assert await client.faults.list() == before


@pytest.mark.parametrize("flags", [["--equipped"], pytest.param([], marks=pytest.mark.exhaustive)])
async def test_as_an_ordinary_user(tmp_path: Path, flags: list[str]) -> None:
    os.chown(tmp_path, as_nobody.NOBODY, as_nobody.NOBODY)
    through = (sys.executable, as_nobody.__file__, *flags)
    with running(tmp_path, masters=1, through=through) as up:
        async with patient_client(up.server) as client:
            await check_process_faults(up, client)
            with pytest.raises(
                PreconditionFailed, match="needs root: start the cluster with `sudo orchestra up`"
            ):
                await client.faults.inject(request("PARTITION", node="n1"))
            with pytest.raises(PreconditionFailed, match="takes away the only master"):
                await client.faults.inject(request("KILL", leader=True))
        async with Client(up.server) as impatient:
            fault = await impatient.faults.inject(request("KILL", 1, leader=True, allow_quorum_loss=True))
        async with patient_client(up.server) as client:
            assert (await until_ended(client, fault)).message == ""
            # These are active when the cluster stops.
            faults = [
                await client.faults.inject(request("FREEZE", node="n1")),
                await client.faults.inject(request("KILL", node="n2")),
            ]
    await until(lambda: processes(up.mark("n1")) == [])
    with running(tmp_path, masters=1, through=through) as up:
        async with patient_client(up.server) as client:
            for fault in faults:
                assert (await until_ended(client, fault)).message.startswith("it has ended early")
        await until(lambda: list(tmp_path.glob("data/*/faults/*")) == [])
