"""Programs as people run them, from Debian's packages, as pods: what they need, and what they do to
a node.
"""

import asyncio
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from orchestra.hosts.local.addresses import free_port
from orchestra.objects.kinds import CONFIG_MAP, POD
from orchestra_agent.volumes.files.disk_use import disk_use
from scripts.harness.load import ask
from tests.conformance.place import Manifest, Place, container, is_over, is_ready, pod, restarts, shell
from tests.integration.clusters import cluster_of
from tests.integration.machine import processes_with
from tests.needs import needs
from tests.waiting import until


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def place() -> AsyncIterator[Place]:
    """One node for all of them, as on a Raspberry Pi."""
    async with cluster_of(1, keep=False) as (cluster, client):
        yield Place(client, cluster, "default")


pytestmark = [pytest.mark.asyncio(loop_scope="module"), needs("redis-server", "redis-cli", "nginx")]


def address_of(found: object) -> tuple[str, int]:
    """Where a pod's first declared port is reached."""
    port = found.status.containerStatuses[0].ports[0]  # type: ignore[attr-defined]
    return port.hostIP, port.hostPort


async def test_redis_keeps_its_volume_when_it_is_killed_and_a_client_pod_reads_it(
    place: Place, tmp_path: Path
) -> None:
    (tmp_path / "data").mkdir()
    server = container(
        "redis-server", "--port", "$(PORT)", "--bind", "$(HOST)", "--dir", "/data", "--appendonly", "yes", "--protected-mode", "no",
        "--appendfsync", "always", "--enable-debug-command", "yes", name="redis", ports=[{"name": "redis", "containerPort": 6379}],
        volumeMounts=[{"name": "data", "mountPath": "/data"}],
        readinessProbe={"tcpSocket": {"port": "redis"}, "periodSeconds": 1, "timeoutSeconds": 60},
    )  # fmt: skip
    volume: Manifest = {"name": "data", "hostPath": {"path": str(tmp_path / "data"), "type": "Directory"}}
    await place.create(pod("redis", server, volumes=[volume]))
    ready = await place.until(POD, "redis", is_ready)
    host, port = address_of(ready)

    def client(name: str, *words: str) -> Manifest:
        return pod(name, container("redis-cli", "-h", host, "-p", str(port), *words), restartPolicy="Never")

    assert "OK" in await place.output(client("writer", "set", "greeting", "hello"))
    # Its process ends badly; the next run of the container finds what was written.
    await place.create(client("crash", "debug", "segfault"))
    await place.until(POD, "redis", lambda found: restarts(found) == 1 and is_ready(found))
    assert "hello" in await place.output(client("reader", "get", "greeting"))
    assert (tmp_path / "data" / "appendonlydir").is_dir()


async def test_nginx_serves_what_a_config_map_says_and_follows_it(place: Place) -> None:
    port = free_port()
    settings = f"""
        daemon off; pid /tmp/nginx.pid; error_log stderr; events {{}}
        http {{ access_log /dev/stdout; server {{ listen {port}; root /site; }} }}
    """
    config: Manifest = {
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "site"},
        "data": {"nginx.conf": settings, "index.html": "first"},
    }  # fmt: skip
    nginx = container(
        "nginx", "-c", "/site/nginx.conf", name="nginx", volumeMounts=[{"name": "site", "mountPath": "/site"}],
        readinessProbe={"httpGet": {"port": port, "path": "/index.html"}, "periodSeconds": 1, "timeoutSeconds": 60},
    )  # fmt: skip
    await place.create_all(
        config, pod("nginx", nginx, volumes=[{"name": "site", "configMap": {"name": "site"}}])
    )
    host = (await place.until(POD, "nginx", is_ready)).status.podIP

    async def served() -> str:
        return (await ask(host, port, path="/index.html")).strip()

    assert await served() == "first"
    await place.patch(CONFIG_MAP, "site", {"data": {"index.html": "second"}})
    await until(served, lambda page: page == "second")


async def test_a_program_that_runs_away_from_its_parents_is_ended_wholly(
    place: Place, tmp_path: Path
) -> None:
    # A double fork with a session of its own, as daemons do it, twice over. Three of them speak at once: each
    # line has to be one write.
    daemon = """
import os, sys, time
for _ in range(2):
    if os.fork():
        break
    os.setsid()
    if os.fork():
        os._exit(0)
os.write(1, b"up\\n")
time.sleep(1000)
"""
    mark = f"orchestra-runaway-{free_port()}"
    await place.create(pod("daemon", container(sys.executable, "-c", daemon, mark)))
    await place.log_until("daemon", "up\nup\nup")
    # Those that only forked may not have ended yet.
    await until(lambda: processes_with(mark), lambda found: len(found) == 3)
    await place.delete(POD, "daemon")
    await gone(place, "daemon")
    assert processes_with(mark) == []


async def gone(place: Place, name: str) -> None:
    """Until the API has a pod no more."""
    await place.until_all(POD, lambda pods: all(found.metadata.name != name for found in pods))


async def test_a_program_that_ignores_sigterm_is_killed_after_its_grace(place: Place) -> None:
    deaf = shell("trap '' TERM; echo deaf; while :; do sleep 1000; done")
    await place.create(pod("deaf", deaf))
    await place.log_until("deaf", "deaf")
    began = asyncio.get_running_loop().time()
    await place.delete(POD, "deaf", grace_seconds=2)
    await gone(place, "deaf")
    assert asyncio.get_running_loop().time() - began > 1.9


async def test_a_program_that_eats_memory_is_oom_killed(place: Place) -> None:
    eater = container(
        sys.executable, "-c", "x = []\nwhile True: x.append(bytearray(1 << 20))",
        resources={"limits": {"memory": "64Mi"}},
    )  # fmt: skip
    await place.create(pod("eater", eater, restartPolicy="Never"))
    ended = await place.until(POD, "eater", is_over)
    told = ended.status.containerStatuses[0].state.terminated
    assert (ended.status.phase, told.reason, told.exitCode) == ("Failed", "OOMKilled", 137)


async def test_a_program_that_prints_without_end_neither_fills_the_disk_nor_stops_the_node(
    place: Place,
) -> None:
    # `yes` prints gigabytes a second where it may; the log is rotated at 10 MiB and five files are kept.
    line = "fifty megabytes a second and more, all of it the same"
    await place.create(pod("chatter", container("yes", line)))
    await place.log_until("chatter", f"{line}\n" * 1000)
    assert (
        await place.output(pod("bystander", container("echo", "served"), restartPolicy="Never")) == "served\n"
    )
    said = await place.log("chatter", tail_lines=1000)
    assert said.count(f"{line}\n") == 1000
    logs = next(place.cluster.data_dir.glob("n1/pods/default_chatter_*/logs"))
    # Which goes on while it is looked at: files are renamed and go.
    assert disk_use(logs).size < 60 << 20
    await place.delete(POD, "chatter")
    await gone(place, "chatter")
    assert not logs.exists()
