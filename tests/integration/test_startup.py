"""What a master and an agent import. Each module costs about 0.3 ms of every start.

If a limit fails, import the new code where it is first used, or with `orchestra.aio.loading.import_in_thread`. Raise the
limit only for code that every start needs. `./scripts/bench startup` measures the time.
"""

import asyncio
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from orchestra.hosts.local.addresses import free_port
from orchestra.hosts.local.readiness import is_ready
from orchestra.objects.kinds import NODE
from scripts.installer.programs import ROOT
from tests.integration.clusters import PATIENT, patient_client, until_objects
from tests.integration.objects.test_imports import loaded_by

_PRINTS_ITS_MODULES = """
import sys
from orchestra.cli.entry import main
code = main()
print(*sys.modules)
sys.exit(code)
"""
# Imports the code of an agent that runs pods, in a mesh with the kernel's WireGuard.
_MESH_AGENT = """
import orchestra_agent.features.mesh.wireguard.kernel, orchestra_agent.main, orchestra_agent.features.mesh.sites
import orchestra_agent.features.mesh.node_mesh, orchestra_agent.network.routing.paths.checks
import orchestra_agent.network.netd.link, orchestra_agent.pods.worker, uvloop
"""
_UNUSED_LIBRARIES = {
    "aiohttp",
    "apprise",
    "dns",
    "grpc",
    "h11",
    "joserfc",
    "lexicon",
    "prometheus_client",
    "publicsuffixlist",
    "uuid",
    "yaml",
    "zipfile",
}


def is_package(name: str) -> bool:
    top = ROOT / "agents" if name.startswith("orchestra_agent") else ROOT
    return (top / name.replace(".", "/") / "__init__.py").exists()


def count_own(modules: set[str]) -> int:
    """Counts Orchestra's modules. Packages are left out, because most of them hold only a docstring."""
    return sum(name.startswith("orchestra") and not is_package(name) for name in modules)


@asynccontextmanager
async def recording(modules: set[str], *words: str) -> AsyncIterator[None]:
    """Runs a master or an agent during the block, and then adds all that it has imported to `modules`."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-c", _PRINTS_ITS_MODULES, *words, "--with-parent"),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env={**os.environ, "ORCHESTRA_RPC_ENGINE": "http2"},
    )
    try:
        yield
    finally:
        process.stdin.close()
        printed, _ = await process.communicate()
    assert process.returncode == 0
    modules.update(printed.decode().split())


async def test_a_new_cluster_imports_only_what_it_uses(tmp_path: Path) -> None:
    server = f"127.0.0.1:{free_port()}"
    master: set[str] = set()
    agent: set[str] = set()
    async with (
        recording(master, "master", f"--listen={server}", f"--data-dir={tmp_path / 'm1'}", PATIENT),
        recording(
            agent, "agent", "--name=n1", f"--master={server}", f"--data-dir={tmp_path / 'n1'}", "--stop-pods"
        ),
        patient_client(server) as client,
    ):
        await until_objects(client, NODE, "", lambda nodes: any(map(is_ready, nodes.values())))

    assert "orchestra.master.tree.services" in master
    assert (
        master
        & {*_UNUSED_LIBRARIES, "orchestra.features.etcd_api", "orchestra.api.rest", "orchestra.client.client"}
        == set()
    )
    assert count_own(master) <= 919
    assert "orchestra_agent.agent" in agent
    assert agent & {*_UNUSED_LIBRARIES, "cryptography", "orchestra.objects.kinds"} == set()
    assert agent & {"orchestra_agent.pods.worker", "orchestra_agent.pod_model.lifecycle.machine"} == set()
    assert count_own(agent) <= 344


def test_a_master_answers_without_its_control_plane() -> None:
    loaded = loaded_by(
        "import orchestra.cli.daemons.master, orchestra.master.run, orchestra.master.embedded_backend"
    )
    control_plane = {
        "orchestra.control.agents.hub",
        "orchestra.control.controllers.framework.contract",
        "orchestra.control.scheduling",
    }
    assert loaded & control_plane == set()
    assert count_own(loaded) <= 562


def test_creating_an_object_from_flags_needs_no_yaml() -> None:
    assert "yaml" not in loaded_by("import orchestra.cli.verbs.create")


def test_the_rest_api_loads_without_yaml() -> None:
    assert "yaml" not in loaded_by("import orchestra.master.routes")


def test_the_registry_answers_without_an_http_client() -> None:
    """Every image pull asks the cluster registry first."""
    assert "aiohttp" not in loaded_by("import orchestra.features.registry.api.routes")


def test_a_node_with_plain_pods_loads_no_code_for_probes_or_volume_statistics() -> None:
    loaded = loaded_by(
        "import orchestra_agent.pods.worker, orchestra_agent.server.monitoring.history_readings"
    )
    assert "orchestra_agent.pods.containers.runner" in loaded
    unused = {"orchestra_agent.pods.probing.handlers", "orchestra_agent.server.monitoring.volume_usage"}
    assert loaded & unused == set()


def test_a_node_in_a_mesh_loads_nothing_large_that_it_does_not_use() -> None:
    """`./scripts/bench mesh_agent_idle_mb` measures the memory, to which each module adds about 25 KB."""
    loaded = loaded_by(_MESH_AGENT)
    unused = {
        "cryptography",
        "orchestra_agent.features.mesh.wireguard.userspace",
        "orchestra.pb.storage_v1_csi_pb2",
    }
    assert loaded & unused == set()
    assert count_own(loaded) <= 392


def test_netd_loads_no_grpc_and_nothing_of_pods() -> None:
    loaded = loaded_by(
        "import orchestra_agent.daemon.netd, orchestra_agent.network.netd.dns_part, "
        "orchestra_agent.network.dns.responder, orchestra_agent.network.netd.proxy_part"
    )
    assert loaded & {"orchestra.aio.rpc", "orchestra_agent.pods", "orchestra_agent.runtime.local"} == set()
    assert count_own(loaded) <= 128
