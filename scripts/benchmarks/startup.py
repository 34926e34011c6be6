"""What a start costs: of a master, an agent and `orchestra up`, and of a master's first HTTP requests.

Each figure stands beside that of a released commit, ORCHESTRA_BENCH_COMMIT. The two versions take turns, and
a figure is the median of ORCHESTRA_BENCH_ROUNDS rounds.
"""

import asyncio
import os
import re
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from statistics import median

import aiohttp

from orchestra.client import Client, Credentials
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.hosts.local.addresses import free_port
from orchestra.hosts.local.process import LocalProcess, descendants
from orchestra.hosts.local.readiness import is_ready
from orchestra.objects.kinds import NODE
from orchestra.security.auth.model import SUPERUSERS
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.pods import sleeper
from scripts.benchmarks.processes import (
    anonymous_mb,
    cpu_seconds,
    exact_cpu_seconds,
    proportional_mb,
)
from scripts.benchmarks.reach import run_pod
from scripts.harness.released_code import code_of, running_code_of
from scripts.installer.programs import ROOT

COMMIT = os.environ.get("ORCHESTRA_BENCH_COMMIT", "57cbffd4c")
ROUNDS = int(os.environ.get("ORCHESTRA_BENCH_ROUNDS", "15"))
_ROUND_SECONDS = 300
_POLL_SECONDS = 0.005
# A process is idle once it uses less than a twentieth of a core for this long.
_IDLE_SECONDS = 0.5
_UP_SETTLE_SECONDS = 3.0

# The figures of one round, by name. A name ends with its unit.
Readings = dict[str, float]


async def startup() -> list[Figure]:
    """Measures both versions in turns."""
    released = code_of(COMMIT)
    rounds: dict[Path, list[Readings]] = {ROOT: [], released: []}
    # The first round compiles the bytecode, and does not count.
    for _ in range(1 + ROUNDS):
        for checkout, readings in rounds.items():
            with running_code_of(checkout):
                async with asyncio.timeout(_ROUND_SECONDS):
                    readings.append(await _measure_daemons() | await _measure_up())
    figures = []
    for name in rounds[ROOT][0]:
        ours = [readings[name] for readings in rounds[ROOT][1:]]
        theirs = [readings[name] for readings in rounds[released][1:]]
        ratio = median(our / their for our, their in zip(ours, theirs, strict=True))
        unit = "MB" if name.endswith("_mb") else "ms"
        figures.append(
            Figure(name, median(ours), unit, None, COMMIT, median(theirs), {"ratio": round(ratio, 2)})
        )
    return figures


async def _measure_daemons() -> Readings:
    """Starts a master and an agent on new data directories, runs a pod, and starts both again."""
    readings: Readings = {}
    port = free_port()
    server = f"127.0.0.1:{port}"
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as name:
        folder = Path(name)
        master_words = "master", f"--listen={server}"
        agent_words = "agent", f"--master={server}", "--stop-pods"
        async with _daemon(folder, "m1", *master_words) as master, _first_answer(port) as client:
            readings["master_start_cpu_ms"] = _tree_cpu_ms(master)
            await _until_idle(master)
            readings["master_idle_after_cpu_ms"] = _tree_cpu_ms(master)
            async with _daemon(folder, "n1", *agent_words) as agent:
                await watch_objects_until(
                    client, NODE, "", lambda nodes: any(map(is_ready, nodes.values())), None
                )
                readings["agent_start_cpu_ms"] = exact_cpu_seconds(agent) * 1000
                readings["agent_with_helpers_cpu_ms"] = _tree_cpu_ms(agent)
                await run_pod(client, sleeper("first"), "Running")
                readings["first_pod_cpu_ms"] = _tree_cpu_ms(master) + _tree_cpu_ms(agent)
                await _until_idle(master)
                readings |= await _first_rest_request(client, server, master)
        async with _daemon(folder, "m1", *master_words) as master, _first_answer(port) as client:
            readings["master_restart_cpu_ms"] = _tree_cpu_ms(master)
            await _until_idle(master)
            readings |= await _first_dashboard_view(client, server, master)
    return readings


@asynccontextmanager
async def _daemon(folder: Path, name: str, *words: str) -> AsyncIterator[int]:
    """Runs a master or an agent, and yields its pid."""
    flags = f"--name={name}", f"--data-dir={folder / name}", "--with-parent"
    daemon = LocalProcess(name, (*words, *flags), folder / f"{name}.log", None)
    await daemon.spawn()
    assert daemon.process is not None
    try:
        yield daemon.pid
    finally:
        daemon.close_stdin()
        await daemon.process.wait()


@asynccontextmanager
async def _first_answer(port: int) -> AsyncIterator[Client]:
    """Yields a client as soon as the master has listed the nodes. It polls faster than a client's back-off."""
    while True:
        try:
            _, connection = await asyncio.open_connection("127.0.0.1", port)
        except ConnectionRefusedError:
            await asyncio.sleep(_POLL_SECONDS)
        else:
            connection.close()
            break
    async with Client(f"127.0.0.1:{port}", credentials=Credentials()) as client:
        await client.list(NODE)
        yield client


def _tree_cpu_ms(pid: int) -> float:
    """Returns the CPU time of a process and all its descendants, including descendants that have exited."""
    seconds = 0.0
    for member in (pid, *descendants(pid)):
        try:
            seconds += exact_cpu_seconds(member) + cpu_seconds(member, children=True) - cpu_seconds(member)
        except OSError:
            if member == pid:
                raise
            # It has ended just now, so its time is now among that of its parent's children.
            return _tree_cpu_ms(pid)
    return seconds * 1000


async def _until_idle(pid: int) -> None:
    while True:
        before = exact_cpu_seconds(pid)
        await asyncio.sleep(_IDLE_SECONDS)
        if exact_cpu_seconds(pid) - before < _IDLE_SECONDS / 20:
            return


@asynccontextmanager
async def _timed_http(
    name: str, server: str, master: int, readings: Readings
) -> AsyncIterator[aiohttp.ClientSession]:
    """Yields an HTTP client, and records how long the block took, and the master's processor time for it."""
    async with aiohttp.ClientSession(f"http://{server}", raise_for_status=True) as http:
        began = time.perf_counter()
        used = exact_cpu_seconds(master)
        yield http
        readings[f"{name}_ms"] = (time.perf_counter() - began) * 1000
        readings[f"{name}_cpu_ms"] = (exact_cpu_seconds(master) - used) * 1000


async def _first_rest_request(client: Client, server: str, master: int) -> Readings:
    readings: Readings = {}
    token = (await client.create_user("bench", [SUPERUSERS])).token
    async with _timed_http("first_rest", server, master, readings) as http:
        await (await http.get("/api/v1/pods", headers=_bearer(token))).read()
    return readings


async def _first_dashboard_view(client: Client, server: str, master: int) -> Readings:
    """The master's part of it: the page and its files, the sign-in, and the overview's first update."""
    readings: Readings = {}
    code = (await client.create_session()).code
    async with _timed_http("first_dashboard", server, master, readings) as http:
        page = await (await http.get("/dashboard/")).text()
        for file in re.findall(r'(?:href|src)="([^":#]+)"', page):
            await (await http.get(f"/dashboard/{file}")).read()
        session = await (await http.post("/dashboard/session", headers=_bearer(code))).json()
        async with http.get("/dashboard/insight/v1/overview", headers=_bearer(session["token"])) as overview:
            await overview.content.readline()
    return readings


def _bearer(token: str) -> dict[str, str]:
    return {"authorization": f"Bearer {token}"}


async def _measure_up() -> Readings:
    """Runs `orchestra up`, which starts a master and three agents."""
    began = time.perf_counter()
    up = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-m", "orchestra.cli.main", "up", f"--port={free_port()}"),
        stdout=asyncio.subprocess.PIPE,
    )
    assert up.stdout is not None
    try:
        await up.stdout.readuntil(b"until Ctrl-C")
        readings = {
            "up_ready_ms": (time.perf_counter() - began) * 1000,
            "up_ready_cpu_ms": _tree_cpu_ms(up.pid),
        }
        await asyncio.sleep(_UP_SETTLE_SECONDS)
        return readings | {
            "up_waiting_mb": proportional_mb(up.pid),
            "up_waiting_anonymous_mb": anonymous_mb(up.pid),
        }
    finally:
        if up.returncode is None:
            up.terminate()
        await up.communicate()
