"""How soon stateless replicas are ready again after a machine has lost its power without a word."""

import asyncio
import random
import tempfile
import time
from pathlib import Path

from scripts.benchmarks.figures import Figure, latency, percentile
from scripts.harness.released_code import running_code_of
from scripts.site_network.layout import Lan
from tests.integration.netns_cluster import until
from tests.integration.sites_cluster import SitesCluster, is_ready
from tests.released.versions import old_code

_NODES = ("pi1", "pi2", "pi3")
_REPLICAS = 6
_CUTS = 9
# The last release that evicted a silent node's pods at once.
_BASELINE = "0.6.0"


def _cut_ms(cluster: SitesCluster, victim: str) -> float:
    def nodes_of_ready_pods() -> list[str]:
        return [pod["spec"]["nodeName"] for pod in cluster.read("pods")["items"] if is_ready(pod)]

    labels = {"app": "web"}
    spec = {"terminationGracePeriodSeconds": 1, "containers": [{"name": "main", "command": ["sleep", "1h"]}]}
    template = {"metadata": {"labels": labels}, "spec": spec}
    deployment = {"replicas": _REPLICAS, "selector": {"matchLabels": labels}, "template": template}
    cluster.apply(
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}, "spec": deployment}
    )
    until(nodes_of_ready_pods, lambda nodes: len(nodes) == _REPLICAS and victim in nodes)
    # The time depends on where the cut falls between two pings.
    time.sleep(1 + random.random())
    cluster.network.link(victim, up=False)
    began = time.monotonic()
    cluster.cut_power(victim)
    while sum(node != victim for node in nodes_of_ready_pods()) < _REPLICAS:
        if time.monotonic() > began + 60:
            raise TimeoutError(f"the pods of {victim} were not replaced within a minute")
        time.sleep(0.02)
    taken_ms = (time.monotonic() - began) * 1000
    cluster.network.link(victim, up=True)
    cluster.start_agent(victim)
    cluster.wait_for_nodes(victim)
    cluster.cli("delete", "deployment", "web", "--cascade=foreground")
    return taken_ms


def _measure() -> list[float]:
    with (
        tempfile.TemporaryDirectory() as folder,
        SitesCluster(Path(folder), [Lan("home", ["srv", *_NODES])]) as cluster,
    ):
        cluster.start_master("srv", patient=False)
        cluster.up([], _NODES)
        return [_cut_ms(cluster, _NODES[number % len(_NODES)]) for number in range(_CUTS)]


async def power_cut_ms() -> list[Figure]:
    """One of three machines goes dark, until all six replicas are ready on the others. Needs root."""
    with running_code_of(old_code(_BASELINE)):
        baseline = await asyncio.to_thread(_measure)
    taken = await asyncio.to_thread(_measure)
    return [
        latency(
            "power_cut_ms", taken, anchor=f"Orchestra {_BASELINE}", anchor_value=percentile(baseline, 0.5)
        )
    ]
