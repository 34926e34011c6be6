"""How long a LoadBalancer address is without an answer when its node vanishes."""

import asyncio
import os
import random
import tempfile
import time
from pathlib import Path
from statistics import median

from scripts.benchmarks.figures import Figure, latency
from tests.integration.netns_cluster import until
from tests.integration.network.lan import Lan, pod, service

ADDRESS = "10.77.0.200"
NODES = ("a", "b", "c")
ROUNDS = 20
# TCP itself would try again only after a second.
_TRY_S = 0.01
_GIVE_UP_S = 30.0


async def load_balancer_failover_ms() -> list[Figure]:
    """From a silent cut of the announcing node's link to the first answered new connection. No master runs."""
    if os.geteuid() != 0:
        raise PermissionError("its hosts are network namespaces: run it as root")
    return await asyncio.to_thread(_measure)


def _measure() -> list[Figure]:
    with tempfile.TemporaryDirectory() as directory, Lan(Path(directory), ("m", *NODES)) as lan:
        lan.start_master(f"--load-balancer-pool={ADDRESS}/32")
        for node in NODES:
            lan.start_agent(node, "--stop-pods")
        lan.wait_for_nodes(len(NODES))
        # With Local, the pod that answers names the node that announces.
        web = service("web", "web", 80, type="LoadBalancer", externalTrafficPolicy="Local")
        lan.apply(web, *(pod(node, node, "web") for node in NODES))
        port = lan.get("m", "service", "web")["spec"]["healthCheckNodePort"]
        checks = [f"http://{lan.network.address(node)}:{port}/" for node in NODES]
        until(lambda: set(lan.ask("m", *checks)) == {"200"})
        lan.cut_power("m")
        failovers = []
        plain = []
        successor = ""
        moved_back = 0
        for _ in range(ROUNDS):
            holder, ms = _first_answer(lan, time.monotonic())
            plain.append(ms)
            moved_back += successor not in ("", holder)
            began = time.monotonic()
            lan.plug(holder, connected=False)
            successor, ms = _first_answer(lan, began)
            failovers.append(ms)
            _keep_asking(lan, 0.5)
            lan.plug(holder, connected=True)
            # The next cut falls anywhere between two advertisements.
            _keep_asking(lan, 1 + random.random())
    figure = latency(
        "load_balancer_failover_ms", failovers, anchor="without a cut", anchor_value=median(plain)
    )
    figure.notes["moved_back"] = moved_back
    return [figure]


def _first_answer(lan: Lan, began: float) -> tuple[str, float]:
    """(the node that answers, milliseconds since `began`)."""
    while time.monotonic() < began + _GIVE_UP_S:
        if said := lan.greeting(ADDRESS, 80, timeout_s=_TRY_S):
            return said[0], (time.monotonic() - began) * 1000
    raise TimeoutError(f"no node answers at {ADDRESS}")


def _keep_asking(lan: Lan, seconds: float) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        lan.greeting(ADDRESS, 80, timeout_s=_TRY_S)
        time.sleep(_TRY_S)
