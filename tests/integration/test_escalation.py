"""Daemons that no service manager runs, and whose vital actors keep crashing."""

import asyncio
import contextlib
import signal
import sys
from collections.abc import AsyncIterator
from pathlib import Path

from orchestra.base.errors import ApiError
from orchestra.client import Client
from orchestra.hosts.local.addresses import free_ports
from orchestra.objects.nodes.agent_failure import VITAL_ACTOR_CRASHING
from orchestra.objects.pods.readiness import is_ready
from tests.integration.machine import SLEEP
from tests.integration.test_agent import main_of, pod
from tests.waiting import until


@contextlib.asynccontextmanager
async def daemon(log: Path, actor: str, *words: str) -> AsyncIterator[asyncio.subprocess.Process]:
    with log.open("w") as output:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "tests.integration.crashing_daemon", actor, *words, "-v"),
            stderr=output,
            cwd=Path(__file__).parents[2],
        )
    try:
        yield process
    finally:
        process.terminate()
        assert await process.wait() == 0


async def test_a_daemon_restarts_itself_once_and_a_node_is_then_not_ready(tmp_path: Path) -> None:
    api, peer = (f"127.0.0.1:{port}" for port in free_ports(2))
    master_log = tmp_path / "master.log"
    agent_log = tmp_path / "agent.log"
    master_flags = (f"--data-dir={tmp_path}/m1", f"--listen={api}", f"--peer-listen={peer}")
    agent_flags = (f"--data-dir={tmp_path}/n1", "--name=n1", "--runtime=host", "--stop-pods")
    async with daemon(master_log, "roles", "master", *master_flags) as master, Client(api) as client:
        await until(lambda: client.get("serviceaccounts", "default", "default"), retry_on=ApiError)
        join = (await client.create_join_token()).join_string
        async with daemon(agent_log, "lease", "agent", f"--join={join}", *agent_flags) as agent:
            await until(lambda: client.get("nodes", "", "n1"), is_ready, retry_on=ApiError)
            await client.create(pod("stays", SLEEP))
            before = await until(lambda: client.get("pods", "default", "stays"), is_ready)

            master.send_signal(signal.SIGUSR1)
            agent.send_signal(signal.SIGUSR1)
            await until(lambda: master_log.read_text().count(" serving ") == 2)
            await until(lambda: agent_log.read_text().count("agent started") == 2)

            agent.send_signal(signal.SIGUSR1)
            await until(
                lambda: client.get("nodes", "", "n1"),
                lambda node: any(
                    (each.type, each.status, each.reason) == ("Ready", "False", VITAL_ACTOR_CRASHING)
                    for each in node.status.conditions
                ),
                retry_on=ApiError,
            )
            after = await until(lambda: client.get("pods", "default", "stays"), is_ready)
            assert main_of(after).containerID == main_of(before).containerID
            assert agent_log.read_text().count("restarting this process") == 1


_STOPPED_WHILE_ESCALATING = """
import os, signal, sys
from orchestra.aio.lifetime import run_restarting

async def main(stop, escalation):
    escalation.request("broken")
    os.kill(os.getpid(), signal.SIGTERM)
    await stop.wait()
    await escalation.wait()

sys.exit("restarted" if "AGAIN" in os.environ else run_restarting(main, {"AGAIN": "1"}, with_parent=False))
"""


async def test_a_daemon_that_is_stopped_during_an_escalation_exits() -> None:
    process = await asyncio.create_subprocess_exec(sys.executable, "-c", _STOPPED_WHILE_ESCALATING)
    assert await process.wait() == 0
