"""A node's proxy on a real machine: one master, and one agent that the tests kill."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.manifests import load_documents
from orchestra.objects.pods.readiness import is_ready
from orchestra.pb import core
from orchestra_agent.daemon.cleanup import stop_leftovers
from orchestra_agent.daemon.reset import reset
from orchestra_agent.features.ingress.manifest import PROXY_USER_ID
from orchestra_agent.network.kernel.sockets import bind_error
from scripts.harness.load import Caller, Load, ask
from scripts.installer.programs import TOOLS
from tests.integration.clusters import PATIENT, patient_client
from tests.integration.netns_cluster import ORCHESTRA
from tests.needs import needs, needs_pod_network
from tests.waiting import until

pytestmark = [needs_pod_network, needs("haproxy", "iptables"), pytest.mark.asyncio(loop_scope="module")]
ADDRESS = "192.0.2.10"
NOT_YET = (OSError, ValueError)
# It ends at SIGTERM, whatever requests it has. Each answer takes a moment, so that it always has some.
SERVER = """
import http.server, os, time
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version, wbufsize = "HTTP/1.1", -1
    def do_POST(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        time.sleep(0.05)
        body = " ".join((os.environ["VERSION"], self.headers["x-forwarded-for"], self.client_address[0]))
        self.send_response(200); self.send_header("content-length", len(body)); self.end_headers()
        self.wfile.write(body.encode())
    do_GET = do_POST
http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
"""
WEB = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        command: [python3, -S, -c, %s]
        env: [{name: VERSION, value: %s}]
        ports: [{name: http, containerPort: 8080}]
        readinessProbe: {tcpSocket: {port: http}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: http}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
  - http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
"""


class Node:
    """The agent, its folder, and the cluster around it."""

    def __init__(self, folder: Path, cluster: LocalCluster, client: Client) -> None:
        self.folder, self.cluster, self.client = folder, cluster, client

    async def start(self) -> None:
        words = ["agent", "--name=n1", f"--master={self.cluster.server}", f"--address={ADDRESS}"]
        self.agent = await asyncio.create_subprocess_exec(
            sys.executable, "-c", ORCHESTRA, *words, f"--data-dir={self.folder}", stdin=subprocess.DEVNULL
        )

    async def kill(self) -> None:
        self.agent.kill()
        await self.agent.wait()

    async def deploy(self, version: str) -> None:
        for each in load_documents((WEB % (json.dumps(SERVER), version)).encode(), "web").objects:
            each.obj.metadata.namespace = "default"
            await self.client.apply(each.obj)
        await until(lambda: ask(ADDRESS, 80), lambda said: said.startswith(version), retry_on=NOT_YET)
        await until(lambda: self.client.list("pods", "default"), lambda pods: len(pods.items) == 1)

    async def proxy(self, *, but: str = "") -> core.Pod:
        """Returns the proxy's pod once it is ready, in another container than `but`."""

        async def ready() -> list[core.Pod]:
            pods = await self.client.list(
                "pods", "kube-system", labels="app.kubernetes.io/name=orchestra-proxy"
            )
            return [pod for pod in pods.items if is_ready(pod) and container_of(pod) != but]

        return (await until(ready))[0]

    async def until_event(self, reason: str) -> str:
        async def messages() -> list[str]:
            return [
                each.message for each in (await self.client.list("events")).items if each.reason == reason
            ]

        return (await until(messages))[-1]


def container_of(pod: core.Pod) -> str:
    return pod.status.containerStatuses[0].containerID


def haproxies() -> list[Path]:
    """The processes of the proxy, in /proc."""
    found = subprocess.run(
        ["ps", "-o", "pid=", "-U", str(PROXY_USER_ID)], capture_output=True, text=True, check=False
    )
    return [Path("/proc", pid) for pid in found.stdout.split()]


def run(command: str) -> str:
    return subprocess.run(command.split(), check=True, capture_output=True, text=True).stdout


class Poster(Caller):
    """Sends requests that the proxy must not send again."""

    async def ask(self, *_: object) -> str:
        return await super().ask(form={"a": "b"})


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def shared(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Node]:
    run(f"ip address add {ADDRESS}/32 dev lo")
    async with (
        LocalCluster(0, port=0, master_flags=[PATIENT]) as cluster,
        patient_client(cluster.server) as client,
    ):
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        await client.patch("namespaces", "", "kube-system", {"metadata": {"labels": labels}})
        found = Node(tmp_path_factory.mktemp("proxy") / "agent", cluster, client)
        await found.start()
        try:
            yield found
        finally:
            await found.kill()
            await reset(found.folder, print)
    assert not found.folder.exists()
    assert not haproxies()


@pytest_asyncio.fixture(loop_scope="module")
async def node(shared: Node) -> Node:
    if not (await shared.client.list("ingresses", "default")).items:
        await shared.deploy("first")
    await until(lambda: ask(ADDRESS, 80), retry_on=NOT_YET)
    return shared


async def test_a_request_passes_a_proxy_with_few_privileges(node: Node) -> None:
    assert (await ask(ADDRESS, 80)).split()[1:] == [ADDRESS, "10.244.0.255"]
    assert (await ask("::1", 80)).split()[1] == "::1"
    assert (await node.proxy()).metadata.name == "orchestra-proxy-n1"
    worker = haproxies()[-1]
    assert "CapEff:\t0000000000000400\n" in (worker / "status").read_text()
    assert os.sched_getscheduler(int(worker.name)) == os.SCHED_BATCH
    assert os.listdir(f"{worker}/root{node.folder}") == ["proxy"]
    assert not (worker / "root/etc/shadow").exists()


async def test_an_agent_without_routes_loads_none_of_their_code() -> None:
    script = "import sys, orchestra_agent.main; print(*sys.modules)"
    loaded = await asyncio.to_thread(subprocess.check_output, [sys.executable, "-c", script], text=True)
    assert [name for name in loaded.split() if ".edge" in name or "routes_v1" in name] == []


async def test_no_request_fails_over_a_rollout_and_a_restart_of_the_agent(node: Node) -> None:
    before = container_of(await node.proxy())
    async with Load([(ADDRESS, 80)], clients=2, keep_alive=True) as load:

        async def post() -> None:
            with contextlib.closing(Poster(ADDRESS, 80, keep_alive=True)) as poster:
                while not is_over:
                    await load.tally.count(poster)

        is_over, posting = False, [asyncio.create_task(post()) for _ in range(3)]
        await node.deploy("second")
        await node.kill()
        asked = load.tally.asked
        await until(lambda: load.tally.asked > asked + 10)
        await node.start()
        await node.deploy("third")
        is_over = True
        await asyncio.gather(*posting)
    assert load.tally.failures == []
    assert container_of(await node.proxy()) == before


async def test_a_killed_proxy_is_back_each_time(node: Node) -> None:
    for victim in (0, -1):
        before = container_of(await node.proxy())
        os.kill(int(haproxies()[victim].name), signal.SIGKILL)
        await node.proxy(but=before)
        assert await ask(ADDRESS, 80)


async def test_a_route_that_comes_back_at_once_gets_a_new_proxy(node: Node) -> None:
    before = container_of(await node.proxy())
    # Its open request keeps the old proxy from ending.
    with socket.create_connection((ADDRESS, 80)) as slow:
        slow.send(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\n")
        await node.client.delete("ingresses", "default", "web")
        await until(lambda: bind_error(ADDRESS, 80, "TCP"), lambda error: not error)
        await node.deploy("first")
    assert (await node.proxy(but=before)).status.containerStatuses[0].restartCount == 0


async def test_the_proxy_ends_with_the_last_route_and_waits_for_a_taken_port(node: Node) -> None:
    await node.client.delete("ingresses", "default", "web")
    await until(lambda: node.client.list("pods", "kube-system"), lambda pods: not pods.items)
    assert not haproxies()
    with socket.create_server(("", 80), reuse_port=True):
        deploying = asyncio.create_task(node.deploy("first"))
        assert f"(process {os.getpid()}) has it" in await node.until_event("ProxyPortTaken")
    await deploying
    await node.until_event("ProxyPortServed")


async def test_a_firewall_that_drops_by_default_lets_clients_in(node: Node) -> None:
    run("iptables -A INPUT -i lo -j ACCEPT")
    run("iptables -P INPUT DROP")
    try:
        await until(lambda: run("iptables -S"), lambda rules: "--dport 80 -j ACCEPT" in rules)
    finally:
        run("iptables -P INPUT ACCEPT")


@needs("haproxy-bundled")
async def test_another_haproxy_takes_over_only_when_the_proxy_restarts(node: Node, monkeypatch) -> None:
    before = container_of(await node.proxy())
    bundled = TOOLS / "haproxy-bundled/bin"
    async with Load([(ADDRESS, 80)], clients=2, keep_alive=True) as load:
        await node.kill()
        monkeypatch.setenv("PATH", str(bundled), prepend=os.pathsep)
        await node.start()
        # This needs a check of the configuration, and a reload.
        workers = haproxies()
        annotations = {"nginx.ingress.kubernetes.io/proxy-body-size": "50m"}
        await node.client.patch("ingresses", "default", "web", {"metadata": {"annotations": annotations}})
        await until(lambda: set(haproxies()) - set(workers))
    assert load.tally.failures == []
    assert container_of(await node.proxy()) == before
    os.kill(int(haproxies()[0].name), signal.SIGKILL)
    assert (await node.proxy(but=before)).spec.containers[0].command[0] == str(bundled.resolve() / "haproxy")
    assert await ask(ADDRESS, 80)


async def test_the_proxy_comes_back_after_a_reboot_without_a_master(node: Node) -> None:
    stored = node.folder / "kept/proxy"
    await until(stored.exists)
    assert b"nodes/80" not in stored.read_bytes()
    node.agent.terminate()
    await node.agent.wait()
    await stop_leftovers(node.folder)
    master = node.cluster.master.process
    master.send_signal(signal.SIGSTOP)
    try:
        await node.start()
        await until(lambda: ask(ADDRESS, 80), retry_on=NOT_YET)
    finally:
        master.send_signal(signal.SIGCONT)
