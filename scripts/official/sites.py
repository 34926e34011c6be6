"""The cluster of `./scripts/conformance --sites`: two sites, whose pods reach each other only through the mesh.

The master, the node n1 and the suite run on a machine with a public address. The node n2 is behind a home
router. The registry is on the internet between them, which routes no private address. The master and the
agents get the same flags as in `cluster.py`, and none for the mesh.
"""

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from scripts.official import cluster as local
from scripts.official import images
from scripts.site_network.layout import Lan, PublicMachine
from scripts.site_network.network import SiteNetwork

_SITES = (PublicMachine("n1"), Lan("home", ["n2"]), PublicMachine("registry"))


@contextmanager
def cluster(work: Path, logs: Path) -> Iterator[Path]:
    """Runs the cluster, and yields a kubeconfig. Meanwhile this thread is on n1. Raises: NotStarted."""
    with ExitStack() as stack:

        def start(name: str, *words: object) -> None:
            stack.enter_context(local.running(logs / f"{name}.log", *words))

        local.hide_machine_network(work)
        network = SiteNetwork(os.getpid(), _SITES)
        stack.callback(network.remove)
        network.make()
        registry = f"{network.address('registry')}:5000"
        with network.entered("registry"):
            local.start_registry(work, images.STORAGE, start, registry)
            images.provide(registry)
        stack.enter_context(network.entered("n1"))
        join = local.start_masters(work, [network.address("n1")], start, ())
        for number in range(1, local.NODES + 1):
            local.start_agent(work, number, network.namespace(f"n{number}"), join, start, ())
        local.wait_for_nodes(local.NODES)
        yield local.write_kubeconfig(work, network.address("n1"))
        subprocess.run(["orchestra", "mesh", "status"], check=False)
