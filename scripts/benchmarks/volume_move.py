"""A volume's way to another node, while its pod writes."""

import asyncio
import os
import shutil
import time
from pathlib import Path
from statistics import median

from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.pods import cluster_of
from tests.integration.features.volume_copies.test_volume_copies import Database

ROUNDS = 5


async def _cp_ms(source: Path, target: Path) -> float:
    began = time.perf_counter()
    script = 'cp -a --reflink=never "$0" "$1" && sync -f "$1"'
    if await (await asyncio.create_subprocess_exec("sh", "-c", script, source, target)).wait():
        raise RuntimeError("cp has failed")
    taken = (time.perf_counter() - began) * 1000
    shutil.rmtree(target)
    return taken


async def volume_move_ms() -> list[Figure]:
    """256 MiB in 16 files and 1,000 small ones, from the command until the pod writes on the other node.

    down_ms: from the volume's hold until then.
    """
    rounds = []
    async with cluster_of(2) as (cluster, client):
        db = Database(cluster, client)
        here, there = await db.start("local")
        for number, size in enumerate([16 << 20] * 16 + [4096] * 1000):
            (db.home(here) / f"data/file-{number}").write_bytes(os.urandom(size))
        for _ in range(ROUNDS):
            os.sync()
            copied = await _cp_ms(db.home(here) / "data", cluster.data_dir / "cp")
            began = time.perf_counter()
            await db.type(f"move data --to {there} --wait=false")
            await db.until(lambda copies: not copies.task or copies.task.stage == "stopping")
            held = time.perf_counter()
            await db.writes_on(there)
            ended = time.perf_counter()
            rounds.append(((ended - began) * 1000, (ended - held) * 1000, copied))
            await db.until(lambda copies: not copies.chores)
            here, there = there, here
    moves, downs, copies = zip(*rounds, strict=True)
    figure = latency("volume_move_ms", moves, anchor="cp_and_sync_ms", anchor_value=median(copies))
    figure.notes.update(down_ms=round(median(downs)))
    return [figure]
