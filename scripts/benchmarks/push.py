"""From a changed line to a pod that runs it."""

import asyncio
import os
import sys
import tempfile
import time
from pathlib import Path
from statistics import median

from orchestra.client import Client
from orchestra.client.waiting.watches import watch_objects_until
from orchestra.objects.kinds import POD
from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.pods import cluster_of
from tests.conformance.place import is_running, message, workload_manifest

ROUNDS = 15
_EXAMPLE = Path(__file__).parents[2] / "examples/app/main.py"


async def _type(environment: dict[str, str], *words: str) -> tuple[str, float]:
    """The output of a command, and its milliseconds."""
    began = time.perf_counter()
    process = await asyncio.create_subprocess_exec(
        Path(sys.executable).with_name("orchestra"), *words, env=environment, stdout=asyncio.subprocess.PIPE
    )
    output, _ = await process.communicate()
    if process.returncode:
        raise RuntimeError(f"orchestra {words[0]} has failed")
    return output.decode().strip(), (time.perf_counter() - began) * 1000


async def _roll_out(client: Client, image: str) -> float:
    """Milliseconds until a pod runs the image. Returns when the old pod has gone."""
    began = time.perf_counter()
    deployment = message(
        workload_manifest(
            "Deployment", "web", 1, {"name": "web", "image": image, "ports": [{"containerPort": 8080}]}
        )
    )
    deployment.metadata.namespace = "default"
    await client.apply(deployment)
    await watch_objects_until(
        client,
        POD,
        "default",
        lambda pods: any(
            is_running(each) and each.spec.containers[0].image == image for each in pods.values()
        ),
        60,
    )
    taken = (time.perf_counter() - began) * 1000
    await watch_objects_until(client, POD, "default", lambda pods: len(pods) == 1, 60)
    return taken


async def push_ms() -> list[Figure]:
    """One line changes beside 200 modules and 50 MB of data. A Deployment gets the digest that `push` prints."""
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as directory:
        app = Path(directory, "app")
        app.mkdir()
        (app / "data.bin").write_bytes(os.urandom(50_000_000))
        (app / ".gitignore").write_text("*.log\n")
        for number in range(200):
            (app / f"module_{number}.py").write_text(f"# {os.urandom(2500).hex()}\n")
        rounds = []
        async with cluster_of(1) as (cluster, client):
            environment = os.environ | {"XDG_CACHE_HOME": directory, "ORCHESTRA_SERVER": cluster.server}
            for number in range(ROUNDS + 1):
                (app / "main.py").write_text(_EXAMPLE.read_text().replace("Hello", f"Hello {number}"))
                image, pushed = await _type(environment, "push", "-q", str(app), "web")
                total = pushed + await _roll_out(client, image)
                rounds.append((total, pushed, (await _type(environment, "get", "nodes"))[1]))
    totals, commands, gets = zip(*rounds[1:], strict=True)
    figure = latency("push_ms", totals, anchor="get_nodes_ms", anchor_value=median(gets))
    figure.notes.update(command_ms=round(median(commands)), first_ms=round(rounds[0][0]))
    return [figure]
