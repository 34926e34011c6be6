"""Backs up a large volume with a live database and restores it, and many small ones, beside plain restic.

The database changes up to 20 random rows a second, and its pod measures its own pauses. Plain restic neither
gets a consistent copy nor reads its data back. Orchestra's extra time goes into that, and into the relay
through the agent and the leader.
"""

import asyncio
import contextlib
import itertools
import json
import os
import re
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Awaitable, Iterator
from pathlib import Path
from typing import NamedTuple

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from orchestra.features.backups.restic.locating import require_restic
from scripts.benchmarks.figures import Figure
from scripts.benchmarks.pods import cluster_of
from tests.integration.features.backups.conftest import Where
from tests.integration.features.backups.restic_clusters import DAYS, SERIES, Backups, Site
from tests.waiting import until

GB = 10**9
ROW_BYTES = 3900
# Each transaction moves money between two random rows. A second thread records when the process stood still.
WRITER = """
import os, random, sqlite3, threading, time
def record_pauses():
    while True:
        began = time.monotonic()
        time.sleep(0.01)
        if (gap := time.monotonic() - began) > 0.05:
            with open("/data/pauses", "a") as file:
                print(began, gap, file=file)
threading.Thread(target=record_pauses, daemon=True).start()
open("/data/pauses", "a").close()
while not os.path.exists("/data/db"):
    time.sleep(0.1)
db = sqlite3.connect("/data/db")
(rows,) = db.execute("select max(id) from accounts").fetchone()
while True:
    with db:
        for amount in (-1, 1):
            db.execute("update accounts set money = money + ? where id = ?", (amount, random.randint(1, rows)))
    time.sleep(0.1)
"""
MANIFEST = """
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: disk}
provisioner: orchestra.dev/local
volumeBindingMode: WaitForFirstConsumer
parameters: {folder: %s}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: disk, accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: db}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: db, command: %s, volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
"""
SMALL_VOLUMES = 30


class Volume(NamedTuple):
    file_system: str
    disk_bytes: int
    files: int
    file_bytes: int
    database_bytes: int


class Cost(NamedTuple):
    seconds: float
    memory_mb: float
    extra_disk_mb: float
    pause_seconds: float


async def backup() -> list[Figure]:
    """20 GB in 500,000 files and a database of 3 GB, on ext4 that is 80 % full. It needs 55 GB in TMPDIR."""
    return await measure(Volume("ext4", 29 * GB, 500_000, 34_000, 3 * GB))


async def backup_with_reflinks() -> list[Figure]:
    """The same database on XFS and btrfs, beside 100,000 tiny files."""
    volumes = (Volume(each, 12 * GB, 100_000, 100, 3 * GB) for each in ("xfs", "btrfs"))
    return [figure for volume in volumes for figure in await measure(volume)]


async def small_backups() -> list[Figure]:
    """The time for each of 30 volumes of 100 kB: when they are new, unchanged, and when a backup expires too."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        backups = Backups(Where(f"{folder}/backups"), folder)
        async with cluster_of(1) as (cluster, client):
            site = Site(cluster, client)
            volumes = await _start_small_volumes(site, folder)
            figures = []
            for step, day in zip(("new", "unchanged", "expiring"), DAYS, strict=False):
                began = time.monotonic()
                outcome = await backups.take(site, day, keep=2)
                ours = (time.monotonic() - began) / SMALL_VOLUMES
                if outcome.warning or outcome.volumes != SMALL_VOLUMES:
                    raise RuntimeError(f"the backup has {outcome.volumes} volumes: {outcome.warning}")
                began = time.monotonic()
                for number, data in enumerate(volumes):
                    restic = [*_plain_restic(backups), f"--repo={folder}/plain/{number}"]
                    if step == "new":
                        await _run(*restic, "init")
                    await _run(*restic, "backup", str(data))
                    if step == "expiring":
                        await _run(*restic, "forget", "--keep-last=2", "--prune")
                plain = (time.monotonic() - began) / SMALL_VOLUMES
                figures.append(Figure(f"{step}_small_volume", ours, "s", None, "restic", plain))
    return figures


async def _start_small_volumes(site: Site, folder: Path) -> list[Path]:
    """Returns the folders with their files."""
    names = [f"v{number}" for number in range(SMALL_VOLUMES)]
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    claims = [{"kind": "PersistentVolumeClaim", "metadata": {"name": each}, "spec": spec} for each in names]
    mounts = [{"name": each, "mountPath": f"/{each}"} for each in names]
    pod = {
        "containers": [{"name": "main", "command": ["sleep", "infinity"], "volumeMounts": mounts}],
        "volumes": [{"name": each, "persistentVolumeClaim": {"claimName": each}} for each in names],
    }
    objects = [*claims, {"kind": "Pod", "metadata": {"name": "many"}, "spec": pod}]
    manifest = folder / "manifest.yaml"
    manifest.write_text("\n---\n".join(json.dumps({"apiVersion": "v1", **each}) for each in objects))
    await site.type(f"apply -f {manifest}")
    await site.type("wait --for=condition=Ready pod/many --timeout=300s")
    volumes = [await site.data("default", each) for each in names]
    for data, number in itertools.product(volumes, range(10)):
        (data / str(number)).write_bytes(os.urandom(10_000))
    return volumes


def _plain_restic(backups: Backups) -> list[str]:
    """Returns the command for the restic that Orchestra runs, with a cache of its own."""
    flags = f"--password-file={backups.password_file}", f"--cache-dir={backups.folder}/own"
    return [require_restic("this computer"), "--quiet", *flags]


async def measure(volume: Volume) -> list[Figure]:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        disk = folder / "disk"
        backups = Backups(Where(f"{folder}/backups"), folder)
        restic = _plain_restic(backups)
        async with cluster_of(1) as (cluster, client):
            site = Site(cluster, client)
            with _new_disk(disk, volume):
                data = await _start_database(site, disk, volume)
                await _run("sync")
                usage = shutil.disk_usage(disk)
                await _run(*restic, f"--repo={folder}/plain", "init")
                command = [*restic, f"--repo={folder}/plain", "backup", str(data), "--exclude=db-journal"]
                plain = [await _cost(_run(*command), disk, data) for _ in range(2)]
                await _run("rm", "-r", f"{folder}/plain")
                ours = [await _cost(_back_up(backups, site, day), disk, data) for day in DAYS[:2]]
                await site.type("delete pod db")
            with _new_disk(disk, volume):
                repository = f"--repo={folder}/backups/orchestra-{SERIES}-restic/volumes/default/data"
                command = [*restic, repository, "restore", "latest", f"--target={disk}"]
                plain.append(await _cost(_run("sh", "-c", '"$@" && sync -f "$0"', str(disk), *command), disk))
            with _new_disk(disk, volume):
                command = [
                    "snapshot",
                    "restore-volumes",
                    f"{folder}/backups",
                    "data",
                    f"--server={site.server}",
                ]
                restoring = _run(
                    sys.executable, "-m", "orchestra", *command, f"--password-file={backups.password_file}"
                )
                ours.append(await _cost(restoring, disk))
                await asyncio.to_thread(_verify, data, volume)
    figures = []
    for step, cost, peer in zip(("first_backup", "second_backup", "restore"), ours, plain, strict=True):
        figure = Figure(f"{step}_{volume.file_system}", cost.seconds, "s", None, "restic", peer.seconds)
        figure.notes.update(memory_mb=round(cost.memory_mb), restic_memory_mb=round(peer.memory_mb))
        if step != "restore":
            figure.notes.update(
                extra_disk_mb=round(cost.extra_disk_mb),
                pause_s=round(cost.pause_seconds, 2),
                restic_pause_s=round(peer.pause_seconds, 2),
                disk_full_pct=round(100 * usage.used / (usage.used + usage.free)),
            )
        figures.append(figure)
    return figures


async def _back_up(backups: Backups, site: Site, day: int) -> None:
    outcome = await backups.take(site, day)
    (source,) = outcome.ledger.sources
    if outcome.volumes != 1 or source.copies[-1].flaw:
        raise RuntimeError(f"the backup is not good: {source}")


async def _run(*command: str) -> None:
    await asyncio.to_thread(subprocess.run, command, check=True, stdout=subprocess.DEVNULL)


@contextlib.contextmanager
def _new_disk(point: Path, volume: Volume) -> Iterator[None]:
    point.mkdir()
    with tempfile.NamedTemporaryFile(dir=point.parent) as image:
        image.truncate(volume.disk_bytes >> 20 << 20)
        subprocess.run(
            [f"mkfs.{volume.file_system}", "-q", image.name], check=True, stdout=subprocess.DEVNULL
        )
        # Without direct I/O, all data would be in the page cache twice.
        attach = ["losetup", "--find", "--show", "--direct-io=on", image.name]
        device = subprocess.check_output(attach, text=True).strip()
    try:
        subprocess.run(["mount", device, point], check=True)
    finally:
        # This takes effect with the unmount.
        subprocess.run(["losetup", "--detach", device], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", point], check=True)
        point.rmdir()


async def _start_database(site: Site, disk: Path, volume: Volume) -> Path:
    manifest = disk.with_name("manifest.yaml")
    manifest.write_text(MANIFEST % (disk, json.dumps([sys.executable, "-c", WRITER])))
    await site.type(f"apply -f {manifest}")
    (pauses,) = await until(lambda: list(disk.glob("*/data/pauses")))
    data: Path = pauses.parent
    await asyncio.to_thread(_fill, data, volume)
    return data


def _photos(data: Path, volume: Volume) -> Iterator[tuple[Path, bytes]]:
    """Yields each file with its content, which is the same in each call and does not compress."""
    noise = Cipher(algorithms.AES(bytes(16)), modes.CTR(bytes(16))).encryptor()
    for number in range(volume.files):
        yield data / f"photos/{number // 250}/{number}.jpg", noise.update(bytes(volume.file_bytes))


def _fill(data: Path, volume: Volume) -> None:
    for path, content in _photos(data, volume):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    with contextlib.closing(sqlite3.connect(data / "new")) as db, db:
        db.execute("create table accounts (id integer primary key, money integer, notes blob)")
        rows = ((os.urandom(ROW_BYTES // 2).ljust(ROW_BYTES),) for _ in range(volume.database_bytes // 4096))
        db.executemany("insert into accounts (money, notes) values (1000, ?)", rows)
    (data / "new").rename(data / "db")


def _verify(data: Path, volume: Volume) -> None:
    with contextlib.closing(sqlite3.connect(data / "db")) as db:
        checked = db.execute("pragma integrity_check").fetchall()
        balance, changed = db.execute("select sum(money - 1000), sum(money != 1000) from accounts").fetchone()
    if checked != [("ok",)] or balance or not changed:
        raise RuntimeError(f"the restored database: {checked}, balance {balance}, {changed} changed rows")
    for path, content in _photos(data, volume):
        if path.read_bytes() != content:
            raise RuntimeError(f"{path} was not restored as it was")


def _memory_mb(pid: str = "self") -> float:
    """Returns the anonymous memory of a process and its descendants."""
    try:
        own = re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
        children = " ".join(path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/children"))
    except (FileNotFoundError, ProcessLookupError):
        return 0
    return (int(own[1]) * 1024 / 1e6 if own else 0) + sum(map(_memory_mb, children.split()))


async def _cost(work: Awaitable[object], disk: Path, data: Path | None = None) -> Cost:
    """Memory and disk space are the peaks above their values at the start."""
    await _run("sync")
    memory = [_memory_mb()]
    used = [shutil.disk_usage(disk).used]
    began = time.monotonic()
    task = asyncio.ensure_future(work)
    while not task.done():
        await asyncio.wait([task], timeout=0.5)
        memory.append(_memory_mb())
        used.append(shutil.disk_usage(disk).used)
    seconds = time.monotonic() - began
    task.result()
    lines = (data / "pauses").read_text().splitlines() if data else []
    pause = max((float(gap) for at, gap in map(str.split, lines) if float(at) > began), default=0)
    cost = Cost(seconds, max(memory) - memory[0], (max(used) - used[0]) / 1e6, pause)
    # A run takes most of an hour.
    print(cost, file=sys.stderr)
    return cost
