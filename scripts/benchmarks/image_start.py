"""The start of a container whose image is on the node."""

import asyncio
import os
import subprocess
import tempfile
import time
from pathlib import Path
from statistics import median

from orchestra.pb import core
from orchestra_agent.pod_model.spec.security import security_of
from orchestra_agent.runtime.contract import ContainerSpec, Root, SandboxSpec
from orchestra_agent.runtime.local import LocalRuntime
from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.tools import install
from tests.images import registry, usual_images

ROUNDS = 60
_IMAGE = "library/nginx:1.29"
# The kernel frees the namespaces of one container while the next would start.
_PAUSE_S = 0.05


def _run(*words: str | Path, stdin: bytes = b"") -> None:
    subprocess.run(words, input=stdin, stdout=subprocess.DEVNULL, check=True, timeout=120)


def _unpack(place: Path) -> tuple[str, ...]:
    """Makes a bundle for runc. Returns the layers of the same image."""
    layers, _ = usual_images()[_IMAGE]
    with registry(place) as served:
        served.push(_IMAGE, layers, {"Cmd": ["true"]})
        _run(
            "skopeo",
            "copy",
            "--src-tls-verify=false",
            f"docker://{served.address}/{_IMAGE}",
            f"oci:{place}/oci:1",
        )
    _run("umoci", "unpack", f"--image={place}/oci:1", place / "bundle")
    config = place / "bundle/config.json"
    config.write_text(config.read_text().replace('"terminal": true', '"terminal": false'))
    folders = tuple(f"{place}/layer-{number}" for number in range(len(layers)))
    for folder, layer in zip(folders, layers, strict=True):
        os.mkdir(folder)
        _run("tar", "-xC", folder, stdin=layer)
    return folders


async def _pod(runtime: LocalRuntime, place: Path, root: Root) -> tuple[float, float]:
    """Milliseconds until `true` runs in a new pod, and until that pod is removed."""
    place.mkdir()
    pod = place.name
    manifest = core.Pod()
    security = security_of(manifest, manifest.spec.containers.add(), 0, of_image=root.base == "image")
    spec = ContainerSpec(
        f"{pod}/c/1",
        pod,
        ["/bin/true"],
        {},
        "/",
        f"{place}/log",
        scratch=str(place),
        security=security,
        root=root,
    )
    began = time.perf_counter()
    await runtime.open_sandbox(SandboxSpec(pod, pod, own_network=True))
    await runtime.start(spec)
    started = time.perf_counter()
    if (await anext(runtime.exits())).code:
        raise RuntimeError((place / "log").read_text())
    await runtime.close_sandbox(pod)
    return (started - began) * 1000, (time.perf_counter() - began) * 1000


async def image_start_ms() -> list[Figure]:
    """A pod is made, runs `true` and is removed: what `runc run` does. Also without an image, in turns."""
    install("images")
    install("programs")
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as directory:
        place = Path(directory)
        runc = []
        taken: dict[Root, list[tuple[float, float]]] = {
            Root("image", _unpack(place)): [],
            Root(): [],
            Root("live"): [],
        }
        runtime = await LocalRuntime.open(place / "node", "namespaces")
        try:
            await runtime.recover()
            for number in range(ROUNDS):
                for root, times in taken.items():
                    times.append(await _pod(runtime, place / f"{root.base}-{number}", root))
                    await asyncio.sleep(_PAUSE_S)
                began = time.perf_counter()
                runner = await asyncio.create_subprocess_exec(
                    "runc", "run", "-b", place / "bundle", place.name
                )
                if await runner.wait():
                    raise RuntimeError("runc has failed")
                runc.append((time.perf_counter() - began) * 1000)
                await asyncio.sleep(_PAUSE_S)
        finally:
            await runtime.close(stop=True)
    figures = []
    for root, times in taken.items():
        starts, runs = zip(*times, strict=True)
        figures.append(latency("image_start_ms", runs, anchor="runc_run_ms", anchor_value=median(runc)))
        figures[-1].notes.update(root=root.base, until_running_ms=round(median(starts), 1))
    return figures
