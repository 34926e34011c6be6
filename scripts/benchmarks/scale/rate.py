"""The benchmark `pods_per_s`: one master and real Kubernetes are filled with the same workload, in turn."""

import os
import tempfile
from pathlib import Path

from scripts.benchmarks.figures import Figure, Incomplete
from scripts.benchmarks.scale import clusters
from scripts.benchmarks.scale.kubernetes import kubernetes
from scripts.benchmarks.scale.phases import Phases, Rate, Results
from scripts.benchmarks.scale.settings import Settings, settings_of
from scripts.benchmarks.scale.workload import PODS_PER_NODE

_NODES = 500


async def _fill(cluster: clusters.Cluster, side: str, nodes: int) -> Rate:
    phases = Phases(cluster, side, nodes, 0, Results())
    await phases.join()
    return await phases.fill(timing_calls=False)


async def of_orchestra(nodes: int, flags: tuple[str, ...] = (), *, insecure: bool = False) -> Rate:
    """Fills a new cluster with one master."""
    with tempfile.TemporaryDirectory(prefix="orchestra-bench-") as folder:
        async with clusters.orchestra(nodes, 1, Path(folder), flags, insecure=insecure) as cluster:
            return await _fill(cluster, "orchestra", nodes)


async def pods_per_s() -> list[Figure]:
    """From the first Deployment's creation until the status of all says that their pods are ready."""
    settings = settings_of(os.environ, Settings(nodes=(_NODES,)))
    results = Results()
    for nodes in settings.nodes:
        ours = await of_orchestra(nodes, settings.flags)
        theirs = None
        if nodes <= settings.kubernetes:
            with results.noting_failure(f"Kubernetes with {nodes} nodes"):
                async with kubernetes(nodes) as cluster:
                    theirs = await _fill(cluster, "kubernetes", nodes)
        for name, unit, field in (
            ("pods_per_s", "pods/s", "pods_per_s"),
            ("control_plane_cpu_per_pod_us", "µs", "cpu_us"),
            ("nodes_cpu_per_pod_us", "µs", "nodes_cpu_us"),
            ("control_plane_mb", "MB", "mb"),
        ):
            value = getattr(ours, field)
            beside = getattr(theirs, field, None)
            notes: dict[str, float | int | str] = {"nodes": nodes, "pods": nodes * PODS_PER_NODE}
            if beside:
                notes["ratio"] = round(value / beside, 2)
            results.figures.append(Figure(name, value, unit, None, "kubernetes", beside, notes))
    if results.failures:
        raise Incomplete("; ".join(results.failures), results.figures)
    return results.figures
