"""The cluster on which the tests of this folder run third-party clients of Kubernetes, unchanged.

A test takes the fixture `cluster`, and runs with three masters, and in an exhaustive variant with one.
Each is a secure cluster with one node, as `orchestra up` starts it. The node ignores images, so pods run the
machine's own programs (see `tests/conformance/place.py`). The files of this folder share both clusters, and
each needs these marks:

    pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.batch("tools")]

    async def test_a_tool(cluster):
        await cluster.run("tool", "create")    # it finds the kubeconfig in $KUBECONFIG and ~/.kube/config
        await cluster.kill_leader()
        await cluster.run("tool", "delete")

Give each test its own namespace. `cluster.client` is the owner's client, for checks beside the tool.
"""

import asyncio
import os
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from orchestra.base.errors import ApiError
from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.hosts.local.readiness import wait_for_nodes
from tests.integration.clusters import PATIENT_COMMAND, cluster_of, patient_client, quiet
from tests.waiting import until


class ToolCluster:
    """A running cluster, and a user's home folder with the kubeconfig that users get by default."""

    def __init__(self, processes: LocalCluster, client: Client, home: Path) -> None:
        self.processes = processes
        self.client = client
        self.home = home
        self.kubeconfig = home / ".kube" / "config"
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.lower().endswith("_proxy") and name not in ("ORCHESTRA_CONFIG", "ORCHESTRA_SERVER")
        }
        # The variables of the user's shell.
        self.environment = {**inherited, "HOME": str(home), "KUBECONFIG": str(self.kubeconfig)}

    async def run(self, *command: str | Path, cwd: Path | None = None, **variables: str) -> str:
        """Runs a program in the user's shell. It must succeed. Returns its output, with standard error."""
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            cwd=cwd or self.home,
            env=self.environment | variables,
        )
        output = (await process.communicate())[0].decode(errors="replace")
        assert process.returncode == 0, f"{command} exited with {process.returncode}:\n{output}"
        return output

    async def kill_leader(self) -> None:
        """Kills the leading master with SIGKILL, and returns once the cluster serves again.

        Of three masters, the killed one stays down until the test ends or calls this again. A single master
        is restarted at once.
        """
        await self.restart_killed_masters()
        leader = await self.processes.leader()
        self.processes.kill(leader)
        await until(lambda: not leader.pid)
        if len(self.processes.masters) == 1:
            await self.processes.restart(leader)
            await self.processes.leader()
        else:
            await self.processes.leader(but=leader.name)
        await wait_for_nodes(self.client, self.processes, quiet)

    async def restart_killed_masters(self) -> None:
        """Starts the masters that are down, and waits until they serve."""
        for name, master in self.processes.masters.items():
            if not master.pid:
                await self.processes.restart(master)
                async with patient_client(self.processes.servers[name]) as client:
                    await until(lambda client=client: client.list("namespaces"), retry_on=ApiError)


@pytest_asyncio.fixture(
    scope="session",
    loop_scope="session",
    params=[pytest.param(1, id="1-master", marks=pytest.mark.exhaustive), pytest.param(3, id="3-masters")],
)
async def _shared_cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> AsyncIterator[ToolCluster]:
    options = {"masters": request.param, "keep": False, "balanced": True, "agent_flags": ["--images=ignore"]}
    async with cluster_of(1, **options) as (processes, client):
        made = ToolCluster(processes, client, tmp_path_factory.mktemp("home"))
        orchestra = sys.executable, "-m", "orchestra.cli.main"
        await made.run(*orchestra, "config", "kubeconfig", f"--server={processes.server}", PATIENT_COMMAND)
        yield made


@pytest_asyncio.fixture(loop_scope="session")
async def cluster(_shared_cluster: ToolCluster) -> ToolCluster:
    """A cluster of three masters, or in the exhaustive variant of one. All its masters are running."""
    await _shared_cluster.restart_killed_masters()
    return _shared_cluster
