"""The start of a pod with a CSI volume, beside real Kubernetes: `./scripts/bench csi_pod_start_ms`.

Both clusters have one node, the driver of `tests/csi_driver.py`, and the real external-provisioner and
external-attacher. Each pod has a volume of its own, which must be attached, staged and published. The driver
does that in a few milliseconds, so the figures show the time that the cluster adds to a storage system's.

ORCHESTRA_BENCH_ROUNDS sets the number of pods for each figure.
"""

import asyncio
import json
import os
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from statistics import median

from scripts.benchmarks.figures import Figure, latency
from scripts.benchmarks.pods import cluster_of, need_pod_network
from scripts.benchmarks.real_node import IMAGE, images, install_kubernetes, pods_of
from scripts.benchmarks.tools import install
from scripts.installer.programs import ROOT, TOOLS
from tests.images import Registry
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.kubernetes.real_kubernetes import NODE, Programs, real_kubernetes
from tests.waiting import until

ROUNDS = int(os.environ.get("ORCHESTRA_BENCH_ROUNDS", "10"))
_DRIVER = "bench.example"
# The volumeBindingMode of each figure's claims. With Immediate, the volume exists before its pod.
_BINDING_MODES = {"csi_pod_start_ms": "Immediate", "csi_new_claim_pod_start_ms": "WaitForFirstConsumer"}
# A kubelet mounts a volume only after it has listed it in its Node's status, which it updates at this interval.
# So each start ends shortly after such an update. The pauses between the starts are spread evenly over the
# interval, or every pod would wait for the whole of it.
_STATUS_INTERVAL_SECONDS = 10.0

# The milliseconds of each start, by the name of the figure.
Times = dict[str, list[float]]


def _driver_command(folder: Path) -> list[str]:
    return [sys.executable, str(ROOT / "tests/csi_driver.py"), _DRIVER, str(folder / "storage")]


def _claim(name: str, binding_mode: str) -> dict[str, object]:
    spec = {
        "storageClassName": binding_mode.lower(),
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "1Mi"}},
    }
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}


def _pod_spec(claim: str) -> dict[str, object]:
    container = {
        "name": "c",
        "image": IMAGE,
        "command": ["sh", "-c", ": >/data/started; exec sleep 1d"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    return {
        "containers": [container],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}],
        "terminationGracePeriodSeconds": 1,
    }


async def _create(user: Kubectl, objects: Sequence[dict[str, object]]) -> None:
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    await user.good("create --validate=false -f -", manifest)


async def _install_driver(user: Kubectl, programs: Programs, kubelet_root: Path) -> None:
    """Creates the CSIDriver and the classes, starts the sidecars, and waits until the node has the driver."""
    group = {"apiVersion": "storage.k8s.io/v1"}
    objects: list[dict[str, object]] = [
        {**group, "kind": "CSIDriver", "metadata": {"name": _DRIVER}, "spec": {"attachRequired": True}}
    ]
    for mode in _BINDING_MODES.values():
        settings = {"provisioner": _DRIVER, "volumeBindingMode": mode}
        objects.append({**group, "kind": "StorageClass", "metadata": {"name": mode.lower()}, **settings})
    await _create(user, objects)
    await until(
        lambda: user.run(f"get csinode {NODE} -o jsonpath={{.spec.drivers[*].name}}"),
        lambda said: programs.all_run() and said.out == _DRIVER,
        what="the driver's registration",
    )
    flags = (
        f"--csi-address={kubelet_root}/plugins/{_DRIVER}/csi.sock",
        f"--kubeconfig={user.kubeconfig}",
        # The default limit of 5 requests per second would be most of what is measured.
        "--kube-api-qps=500",
        "--kube-api-burst=500",
    )
    for sidecar in ("csi-provisioner", "csi-attacher"):
        programs.start(sidecar, str(TOOLS / "csi-sidecars" / sidecar), *flags)


async def _measure(user: Kubectl, programs: Programs, kubelet_root: Path) -> Times:
    """Measures one cluster, whose driver has been started."""
    await _install_driver(user, programs, kubelet_root)
    times: Times = {}
    async with pods_of(user) as pods:
        # This pod pulls the image, and makes the cluster load whatever it loads on first use.
        await _create(user, [_claim("first", "WaitForFirstConsumer")])
        await pods.start("first", _pod_spec("first"))
        for figure, mode in _BINDING_MODES.items():
            names = [f"{mode.lower()}-{number}" for number in range(ROUNDS)]
            await _create(user, [_claim(name, mode) for name in names])
            if mode == "Immediate":
                await user.good("wait pvc --for=jsonpath={.status.phase}=Bound " + " ".join(names))
            times[figure] = []
            for number, name in enumerate(names):
                await asyncio.sleep(_STATUS_INTERVAL_SECONDS * (number + 0.5) / ROUNDS)
                times[figure].append(await pods.start(name, _pod_spec(name)) * 1000)
        await _check_volumes(programs.folder / "storage", 1 + ROUNDS * len(times))
        await pods.remove_all()
    return times


async def _check_volumes(storage: Path, pods: int) -> None:
    """Fails unless the driver has attached a volume for each pod, and each pod has written to its volume."""
    await until(
        lambda: [len(list(storage.glob(pattern))) for pattern in ("attached/*/*", "volumes/*/started")],
        lambda counts: counts == [pods, pods],
        what=f"{pods} attached and written volumes",
    )


async def _ours(folder: Path, served: Registry) -> Times:
    async with cluster_of(1, agent_flags=[f"--registries={served.mirrors}"]) as (cluster, client):
        await need_pod_network(client)
        user = await Kubectl.of_new_user(client, cluster.server, folder)
        kubelet_root = cluster.data_dir / NODE / "kubelet"
        with Programs(folder) as programs:
            programs.start("driver", *_driver_command(folder), f"--kubelet={kubelet_root}")
            return await _measure(user, programs, kubelet_root)


async def _theirs(folder: Path, served: Registry) -> Times:
    async with real_kubernetes(folder, served.address, node_program=_driver_command(folder)) as user:
        with Programs(folder) as programs:
            # The folder `lib` is the node's /var/lib.
            return await _measure(user, programs, folder / "lib/kubelet")


async def csi_pod_start_ms() -> list[Figure]:
    """A pod from its creation until a watcher sees Running, with an existing volume and with a new one."""
    install_kubernetes()
    install("csi-sidecars")
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as name, images(Path(name)) as served:
        own = await _ours(Path(name, "ours"), served)
        real = await _theirs(Path(name, "real"), served)
    figures = []
    for figure_name, times in own.items():
        figure = latency(figure_name, times, anchor="kubernetes_ms", anchor_value=median(real[figure_name]))
        figure.notes["kubernetes_fastest_ms"] = round(min(real[figure_name]))
        figures.append(figure)
    return figures
