"""References for the figures, measured on the same machine in the same run."""

import asyncio
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import grpc
from grpc import aio

from scripts.benchmarks.figures import percentile


def spawn_ms(rounds: int = 40) -> float:
    """p50 from posix_spawn to the first output of the process: no pod can start faster.

    Units: milliseconds.
    """
    taken = []
    for _ in range(rounds):
        read_end, write_end = os.pipe()
        began = time.perf_counter()
        pid = os.posix_spawn(
            "/bin/echo", ["echo", "here"], {}, file_actions=[(os.POSIX_SPAWN_DUP2, write_end, 1)]
        )  # fmt: skip
        os.close(write_end)
        os.read(read_end, 16)
        taken.append((time.perf_counter() - began) * 1000)
        os.close(read_end)
        os.waitpid(pid, 0)
    return percentile(taken, 0.5)


def container_run(rounds: int = 20) -> tuple[str, float]:
    """(name, p50) of `runc run` with /bin/true. Without runc or root that of spawn_ms().

    Units: milliseconds.
    """
    if shutil.which("runc") is None or os.geteuid() != 0:
        return "posix_spawn_ms", spawn_ms()
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as directory:
        root = Path(directory, "rootfs")
        root.mkdir()
        subprocess.run(["runc", "spec"], cwd=directory, check=True, timeout=30)
        config = Path(directory, "config.json")
        spec = json.loads(config.read_text())
        spec["process"] |= {"args": ["/bin/true"], "terminal": False}
        config.write_text(json.dumps(spec))
        subprocess.run(["mount", "--bind", "/", str(root)], check=True, timeout=30)
        taken = []
        try:
            for number in range(rounds):
                began = time.perf_counter()
                subprocess.run(
                    ["runc", "run", f"orchestra-bench-{os.getpid()}-{number}"],
                    cwd=directory,
                    check=True,
                    timeout=30,
                )
                taken.append((time.perf_counter() - began) * 1000)
        finally:
            subprocess.run(["umount", str(root)], check=True, timeout=30)
    return "runc_run_ms", percentile(taken, 0.5)


def bare_grpc_mb() -> float:
    """PSS of a Python process that has imported grpc.aio and uvloop.

    Units: MB.
    """
    rollup = subprocess.run(
        [sys.executable, "-c", "import grpc.aio, uvloop; print(open('/proc/self/smaps_rollup').read())"],
        capture_output=True,
        text=True,
        check=True,
        timeout=30,
    ).stdout
    return next(int(line.split()[1]) for line in rollup.splitlines() if line.startswith("Pss:")) / 1024


async def grpc_echo_per_s(seconds: float = 3.0, clients: int = 64) -> float:
    """Calls per second of a bare grpc.aio echo server, with server and clients in one process."""

    async def echo(request: bytes, context: object) -> bytes:
        return request

    server = aio.server()
    server.add_generic_rpc_handlers(
        (
            grpc.method_handlers_generic_handler(
                "bench.Echo", {"Echo": grpc.unary_unary_rpc_method_handler(echo)}
            ),
        )
    )
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    channel = aio.insecure_channel(f"127.0.0.1:{port}")
    call = channel.unary_unary("/bench.Echo/Echo")
    done = 0
    loop = asyncio.get_running_loop()
    end = loop.time() + seconds

    async def client() -> None:
        nonlocal done
        while loop.time() < end:
            await call(b"x" * 256, timeout=5)
            done += 1

    await asyncio.gather(*(client() for _ in range(clients)))
    await channel.close()
    await server.stop(0)
    return done / seconds
