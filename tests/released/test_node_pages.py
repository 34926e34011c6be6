"""Today's master serves the kubelet's pages of a node whose agent is of version 0.5.0."""

import asyncio
import os
import sys
from pathlib import Path

from orchestra.objects.kinds import NODE
from orchestra.objects.pods.readiness import is_ready
from tests.integration.clusters import cluster_of, until_objects
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.kubernetes.kubelet.refusals import api_session
from tests.integration.netns_cluster import ORCHESTRA
from tests.needs import needs_root
from tests.released.versions import old_code

pytestmark = needs_root

PAGES = {
    "healthz": "ok",
    "metrics": "kubelet_running_pods",
    "metrics/cadvisor": "machine_cpu_cores",
    "metrics/resource": "node_cpu_usage_seconds_total",
    "pods": "PodList",
    "stats/summary": '"nodeName":"n1"',
}


async def test_the_master_renders_the_pages_of_an_older_agent(tmp_path: Path) -> None:
    code = old_code("0.5.0")
    async with cluster_of(0) as (cluster, client):
        agent = await asyncio.create_subprocess_exec(
            sys.executable, "-P", "-c", ORCHESTRA, "agent", "--name=n1", f"--master={cluster.server}",
            f"--data-dir={tmp_path / 'n1'}", "--network=host", "--stop-pods",
            env={**os.environ, "PYTHONPATH": f"{code}:{code / 'agents'}"},
        )  # fmt: skip
        try:
            await until_objects(client, NODE, "", lambda nodes: any(map(is_ready, nodes.values())))
            async with api_session(
                await Kubectl.of_new_user(client, cluster.server, tmp_path / "admin")
            ) as api:
                for page, expected in {**PAGES, "configz": "too old to serve this page"}.items():
                    async with api.get(f"/api/v1/nodes/n1/proxy/{page}") as response:
                        assert expected in await response.text(), page
                        assert response.status == (200 if page in PAGES else 400)
        finally:
            agent.terminate()
            await agent.wait()
