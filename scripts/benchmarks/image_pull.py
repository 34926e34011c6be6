"""A pull onto an empty node, from Debian's registry on loopback."""

import asyncio
import os
import subprocess
import tempfile
import time
from pathlib import Path
from statistics import median

from orchestra_agent.images.store import NodeImages
from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.tools import install
from tests.images import Link, busybox, layer, programs, registry

ROUNDS = 7
_IMAGE = "python:3"
_BASE_PACKAGES = ("libc6", "bash", "coreutils", "dpkg", "apt", "perl-base", "util-linux", "tzdata")


def _layers() -> list[bytes]:
    """In the shape of python:3-slim: a part of Debian, the interpreter, its library, and a program."""
    listed = subprocess.run(
        ["dpkg", "-L", *_BASE_PACKAGES], capture_output=True, text=True, check=False
    ).stdout
    base = [Path(line) for line in listed.splitlines() if line.startswith("/")]
    library = list((Path("/usr/lib") / Path("/usr/bin/python3").resolve().name).rglob("*"))
    debian, modules = (
        layer(
            {
                str(path): Link(os.readlink(path)) if path.is_symlink() else path
                for path in paths
                if path.is_file()
            }
        )
        for paths in (base, library)
    )
    return [busybox(), debian, layer(programs("python3")), modules, layer({"/app/main.py": "print(1)"})]


async def _pull(folder: Path, mirrors: Path, name: str) -> tuple[float, float, int]:
    """Milliseconds until the image can run, with the puller's start, and until it is synced; its bytes."""
    images = NodeImages(folder, mirrors, lambda: ((), ()))
    await images.open()
    began = time.perf_counter()
    try:
        image = await images.ensure(name, "IfNotPresent", (), "pod", lambda *_: None)
        ready = time.perf_counter()
    finally:
        await images.close()
    return 1000 * (ready - began), 1000 * (time.perf_counter() - began), image.size_bytes


def _copy_and_unpack(folder: Path, name: str) -> float:
    folder.mkdir()
    rootless = ["--rootless"] if os.geteuid() else []
    began = time.perf_counter()
    for words in (
        ["skopeo", "copy", "--quiet", "--src-tls-verify=false", f"docker://{name}", "oci:oci:1"],
        ["umoci", "unpack", *rootless, "--image=oci:1", "bundle"],
    ):
        subprocess.run(words, cwd=folder, check=True, timeout=300)
    return 1000 * (time.perf_counter() - began)


async def image_pull_ms() -> list[Figure]:
    """Fetching, checking and unpacking, in turns with skopeo and umoci."""
    install("images")
    ours = []
    theirs = []
    with tempfile.TemporaryDirectory() as place, registry(Path(place)) as served:
        served.push(_IMAGE, _layers(), {"Cmd": ["python3"]})
        name = f"{served.address}/{_IMAGE}"
        for number in range(ROUNDS):
            os.sync()
            ours.append(await _pull(Path(place, f"node{number}"), served.mirrors, name))
            theirs.append(await asyncio.to_thread(_copy_and_unpack, Path(place, f"tools{number}"), name))
        entries = len(list(Path(place, "tools0/bundle/rootfs").rglob("*")))
    ready, synced, sizes = zip(*ours, strict=True)
    figure = latency("image_pull_ms", ready, anchor="skopeo copy + umoci unpack", anchor_value=median(theirs))
    figure.notes.update(synced_ms=round(median(synced)), unpacked_mb=sizes[0] // 10**6, entries=entries)
    return [figure]
