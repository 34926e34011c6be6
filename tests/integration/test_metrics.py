"""The /metrics pages of agents and masters."""

import asyncio
import re
from pathlib import Path

import pytest

from orchestra.aio.prometheus import Metrics, serve_metrics
from orchestra.base.errors import OrchestraError
from orchestra.hosts.local.addresses import free_port
from tests.integration.api_master import serving
from tests.integration.test_agent import pod, running, seen, settings
from tests.waiting import until

# name{labels} value, in Prometheus' text format.
SAMPLE = re.compile(r'([a-zA-Z_:][a-zA-Z0-9_:]*)(\{([a-z_]+="(\\.|[^"\\])*",?)*\})? (\S+)')


async def ask(port: int, line: str = "GET /metrics HTTP/1.1") -> tuple[int, str]:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(f"{line}\r\nHost: x\r\n\r\n".encode())
    head, _, body = (await reader.read()).decode().partition("\r\n\r\n")
    writer.close()
    return int(head.split()[1]), body


def samples(text: str) -> dict[str, float]:
    found = {}
    for line in text.splitlines():
        if not line.startswith("#"):
            matched = SAMPLE.fullmatch(line)
            assert matched, line
            found[matched[1] + (matched[2] or "")] = float(matched[5])
    return found


async def test_an_agents_metrics(tmp_path: Path) -> None:
    port = free_port()
    async with serving() as master:
        await master.client.create(pod("busy", ["sh", "-c", "while :; do :; done"]))
        async with running(settings(master, tmp_path, metrics_listen=f"127.0.0.1:{port}")):
            await seen(master, "busy", lambda found: found.status.phase == "Running")
            status, body = await ask(port)
            found = samples(body)
            labels = '{container="main",namespace="default",pod="busy"}'
            assert status == 200
            assert f"container_memory_working_set_bytes{labels}" in found
            assert found["kubelet_running_pods"] == 1
            assert found["process_resident_memory_bytes"] > 1 << 20
            cpu = f"container_cpu_usage_seconds_total{labels}"
            before = found[cpu]
            await until(lambda: ask(port), lambda answer: samples(answer[1])[cpu] > before)


async def test_an_agent_does_other_work_while_it_encodes_histograms(tmp_path: Path) -> None:
    port = free_port()
    async with serving() as master, running(settings(master, tmp_path, metrics_listen=f"127.0.0.1:{port}")):
        await master.client.create(pod("p", ["sleep", "60"]))
        await seen(master, "p", lambda found: found.status.phase == "Running")
        await ask(port)
    # The agent has run on this event loop.
    routes = Metrics()
    for number in range(1000):
        routes.histogram("seconds", "a", range(20), [1] * 21, 1, route=str(number))
    encoding = asyncio.create_task(routes.encode())
    for _ in range(5):
        await asyncio.sleep(0)
    assert not encoding.done()
    await encoding


async def test_a_masters_metrics() -> None:
    async with serving() as master:
        await master.client.create(pod("p", ["true"]))
        async with serve_metrics("127.0.0.1:0", master.server.metrics) as port:
            found = samples((await ask(port))[1])
    service = 'grpc_service="orchestra.api.v1.Objects"'
    assert found[f'grpc_server_handled_total{{grpc_code="OK",grpc_method="Create",{service}}}'] == 1
    assert found['apiserver_storage_objects{resource="pods"}'] == 1
    assert found['kube_pod_status_phase{namespace="default",phase="Pending",pod="p"}'] == 1
    assert found['kube_pod_status_phase{namespace="default",phase="Running",pod="p"}'] == 0
    assert found["etcd_server_is_leader"] == 1


async def test_other_paths_and_methods_are_refused() -> None:
    async def read() -> Metrics:
        figures = Metrics()
        figures.gauge("a", "b", 1, said='back\\slash "quote"\n')
        return figures

    async with serve_metrics("127.0.0.1:0", read) as port:
        assert await ask(port) == (
            200,
            '# HELP a b\n# TYPE a gauge\na{said="back\\\\slash \\"quote\\"\\n"} 1.0\n',
        )
        assert (await ask(port, "GET / HTTP/1.1"))[0] == 404
        assert (await ask(port, "POST /metrics HTTP/1.1"))[0] == 405
        with pytest.raises(OrchestraError, match="cannot serve metrics"):
            async with serve_metrics(f"127.0.0.1:{port}", read):
                pass


async def test_metrics_are_loaded_only_when_enabled() -> None:
    said = "import sys, orchestra_agent.main; print('orchestra.aio.prometheus' in sys.modules)"
    root = Path(__file__).parents[2]
    process = await asyncio.create_subprocess_exec(
        str(root / ".venv/bin/python"), "-c", said, stdout=asyncio.subprocess.PIPE, cwd=root
    )
    assert (await process.communicate())[0] == b"False\n"
