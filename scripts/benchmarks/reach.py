"""The latency of `exec`, the processor time of `get` and the throughput of `logs`."""

import asyncio
import os
import resource
import subprocess
import sys
import time
from statistics import median

from grpc import aio

from orchestra.client import Client
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.hosts.local.addresses import free_port
from orchestra.objects.kinds import POD
from orchestra.pb import core
from scripts.benchmarks import anchors
from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.pods import cluster_of, sleeper

COMMANDS = 100
RUNS = 20
LOG_BYTES = 1 << 30
LINE = 100
ANCHOR_BYTES = 1 << 29
PIECE = 1 << 18
# Writes LOG_BYTES in lines of LINE bytes.
WRITER = f"""
import os
for n in range({LOG_BYTES} // {LINE << 12}):
    os.write(1, (b"x" * {LINE - 1} + b"\\n") * 4096)
"""


async def exec_ms() -> list[Figure]:
    """Runs `true` in a container: from the client's call to the exit code."""
    async with cluster_of(1) as (_, client):
        await run_pod(client, sleeper("box"), "Running")
        taken = await exec_times(client, COMMANDS)
    return [latency("exec_ms", taken, anchor="posix_spawn_ms", anchor_value=anchors.spawn_ms())]


async def exec_times(client: Client, count: int) -> list[float]:
    """The milliseconds of commands in the pod `box`."""
    taken: list[float] = []
    for _ in range(count + 5):
        began = time.perf_counter()
        async with client.exec("default", "box", ["true"]) as command:
            code = (await command.communicate()).exit_code
        assert code == 0
        taken.append((time.perf_counter() - began) * 1000)
    # The first few fill caches.
    return taken[5:]


async def command_cpu_ms() -> list[Figure]:
    """Runs `orchestra get pods`: user and system time of the process."""
    async with cluster_of(0) as (cluster, client):
        await client.create(sleeper("box"))
        code = "import sys; from orchestra.cli.entry import main; sys.exit(main())"
        get = _cpu_ms("-c", code, "get", "pods", "--server", cluster.server)
    return [
        latency("command_cpu_ms", get, anchor="python_cpu_ms", anchor_value=median(_cpu_ms("-c", "pass")))
    ]


def _cpu_ms(*arguments: str) -> list[float]:
    """The processor time of each of RUNS runs of Python."""
    taken = []
    for _ in range(RUNS):
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        subprocess.run([sys.executable, *arguments], stdout=subprocess.DEVNULL, check=True)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        taken.append((after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) * 1000)
    return taken


async def log_mb_per_s() -> list[Figure]:
    """Reads a log of 1 GiB with `orchestra logs` into /dev/null."""
    flags = ("--container-log-max-size", "2Gi")
    async with cluster_of(1, agent_flags=flags) as (cluster, client):
        pod = sleeper("loud")
        pod.spec.restartPolicy = "Never"
        pod.spec.containers[0].command[:] = [sys.executable, "-ISc", WRITER]
        began = time.perf_counter()
        await run_pod(client, pod, "Succeeded")
        written = LOG_BYTES / 1e6 / (time.perf_counter() - began)
        words = [
            "-c",
            "import sys; from orchestra.cli.entry import main; sys.exit(main())",
            "--server",
            cluster.server,
            "logs",
            "loud",
        ]
        began = time.perf_counter()
        reading = await asyncio.create_subprocess_exec(
            sys.executable, *words, stdout=asyncio.subprocess.DEVNULL
        )
        assert await reading.wait() == 0
        took = time.perf_counter() - began
    notes: dict[str, float | int | str] = {
        "bytes": LOG_BYTES,
        "written_mb_per_s": round(written),
        "load": round(os.getloadavg()[0], 1),
    }
    bare = await grpc_bytes_mb_per_s()
    return [Figure("log_mb_per_s", LOG_BYTES / 1e6 / took, "MB/s", None, "bare_grpc_mb_per_s", bare, notes)]


async def grpc_bytes_mb_per_s() -> float:
    """Throughput of a bare grpc.aio stream between two processes, in messages as large as those of logs."""
    port = free_port()
    words = ["-m", "scripts.benchmarks.byte_server", str(port), str(ANCHOR_BYTES), str(PIECE)]
    server = await asyncio.create_subprocess_exec(sys.executable, *words)
    try:
        async with aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            await asyncio.wait_for(channel.channel_ready(), 20)
            began = time.perf_counter()
            size = 0
            async for piece in channel.unary_stream("/bench.Bytes/Read")(b""):
                size += len(piece)
            return size / 1e6 / (time.perf_counter() - began)
    finally:
        server.kill()
        await server.wait()


async def run_pod(client: Client, pod: core.Pod, phase: str) -> None:
    await client.create(pod)
    await watch_objects_until(
        client,
        POD,
        "default",
        lambda pods: any(
            p.metadata.name == pod.metadata.name and p.status.phase == phase for p in pods.values()
        ),
        120,
    )
