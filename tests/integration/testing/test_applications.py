"""What a test deploys to its cluster, and how the two reach each other."""

import contextlib
import http.server
import os
import re
import socket
import subprocess
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from dns.message import from_wire, make_query, make_response

from orchestra.testing import AsyncCluster, Cluster, ClusterError
from orchestra_agent.network.kernel import netns
from tests import images
from tests.needs import needs, needs_pod_network
from tests.waiting import DEADLINE_SECONDS

pytestmark = [needs_pod_network, needs("busybox")]

HTTPD = ["sh", "-c", "mkdir -p /www; echo $TEXT >/www/index.html; exec httpd -f -p 80 -h /www"]
COMPOSE = """
services:
  shop:
    image: {image}
    environment: {{TEXT: from compose}}
    expose: ["80"]
    restart: always
"""
CHART = """
apiVersion: v1
kind: Pod
metadata: {name: chart, labels: {app: chart}}
spec:
  containers: [{name: web, image: "{{ .Values.image }}", env: [{name: TEXT, value: from a chart}]}]
---
apiVersion: v1
kind: Service
metadata: {name: chart}
spec: {clusterIP: None, selector: {app: chart}, ports: [{port: 80}]}
"""
FETCH = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1], timeout=30).read().decode())"


@pytest.fixture(scope="module", autouse=True)
def _own_cache(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("ORCHESTRA_TEST_CACHE", str(tmp_path_factory.mktemp("cache")))
        yield


@pytest.fixture(scope="module")
def cluster(_own_cache):
    with Cluster(nodes=2, internet=False) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def image(cluster, tmp_path_factory):
    """An image of a registry on localhost, which `cluster` has pulled, also as the base of based:1.

    The registry is gone.
    """
    with images.registry(tmp_path_factory.mktemp("registry")) as registry:
        registry.push("httpd:1", [images.busybox()], {"Cmd": HTTPD})
        name = f"{registry.address}/httpd:1"
        cluster.run(["image", "pull", name])
        folder = tmp_path_factory.mktemp("app")
        (folder / "notes.txt").write_text("a layer")
        cluster.run(["push", folder, "based:1", f"--base={name}", "--", *HTTPD])
    return name


def text_at(url):
    with urllib.request.urlopen(url) as response:
        return response.read().decode().strip()


class Greeter(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"hello")

    def log_message(self, *_):
        pass


@pytest.fixture
def greeter():
    with http.server.ThreadingHTTPServer(("", 0), Greeter) as server:
        threading.Thread(target=server.serve_forever).start()
        yield server.server_address[1]
        server.shutdown()


def test_a_compose_file(cluster, image, tmp_path):
    (tmp_path / "compose.yaml").write_text(COMPOSE.format(image=image))
    cluster.apply(tmp_path / "compose.yaml", namespace="default")
    assert text_at(cluster.url("shop")) == "from compose"


@needs("helm")
def test_a_chart_with_a_headless_service(cluster, image, tmp_path):
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text("apiVersion: v2\nname: chart\nversion: 1.0.0\n")
    (tmp_path / "values.yaml").write_text(f"image: {image}\n")
    (tmp_path / "templates/all.yaml").write_text(CHART)
    cluster.apply(tmp_path)
    assert text_at(cluster.url("chart")) == "from a chart"


@pytest.mark.parametrize("name", ["local", "registry.example/team/local:latest"])
def test_a_loaded_archive_runs_under_any_name(cluster, image, tmp_path, name):
    cluster.run(["image", "save", "based:1", "-o", tmp_path / "image.tar"])
    cluster.load_image(tmp_path / "image.tar", name)
    pod = f"local-{len(name)}"
    cluster.run(f"run {pod} --image={name} --env=TEXT=loaded --port=80")
    cluster.run(f"expose pod {pod}")
    assert text_at(cluster.url(pod)) == "loaded"


def test_an_unknown_image_is_an_error(cluster):
    with pytest.raises(
        ClusterError, match="no-such:1 is no file or folder, and no image of docker or podman"
    ):
        cluster.load_image("no-such:1")


@needs("kubectl")
def test_the_kubeconfig_works(cluster):
    environment = {**os.environ, **cluster.environment}
    names = subprocess.check_output(["kubectl", "get", "nodes", "-o", "name"], env=environment, text=True)
    assert names.split() == ["node/n1", "node/n2"]


def test_an_application_that_is_not_ready_is_explained(cluster):
    cluster.run("create namespace broken")
    cluster.run("create deployment crash -n broken -- sh -c 'echo out of cheese; exit 3'")
    cluster.run(
        "wait -n broken pod -l app=crash --for=jsonpath={.status.containerStatuses[0].restartCount}=1"
    )
    try:
        cluster.run("create deployment lost -n broken --image=registry.example/none:1")
        with pytest.raises(ClusterError, match="broken/deployment/lost: 0 of 1 pods are ready"):
            cluster.wait_ready("broken", timeout=0.1)
        assert "out of cheese" in cluster.diagnose()
    finally:
        cluster.run("delete namespace broken")


def test_pods_reach_the_test(cluster, greeter):
    cluster.run("run caller -- sleep 1000")
    cluster.run("wait pod/caller --for=condition=Ready")
    url = f"http://{cluster.host_address}:{greeter}"
    assert cluster.run(["exec", "caller", "--", "python3", "-c", FETCH, url]).strip() == "hello"


async def test_the_next_cluster_has_the_image_without_its_registry(image):
    async with AsyncCluster(nodes=1, internet=False) as cluster:
        await cluster.run(f"run web --image={image} --env=TEXT=cached --port=80")
        await cluster.run("expose pod web")
        await cluster.wait_ready()
        async with cluster.probe("web", timeout=60) as probe:
            # A blocking call does not stall the cluster.
            assert text_at(await cluster.url("web")) == "cached"
            assert len((await cluster.client.list("pods")).items) == 1
        assert probe.traffic.failed == 0


def reach_outside(internet):
    """Returns what a machine gets from a web server and from the host's resolver, both in a new network."""
    nameservers = re.findall(r"^nameserver\s+(\S+)", Path("/etc/resolv.conf").read_text(), re.MULTILINE)
    resolver = (*nameservers, "127.0.0.1")[0]
    with contextlib.ExitStack() as stack:
        stack.enter_context(netns.entered(None))
        for address in ("192.0.2.1", resolver):
            subprocess.run(["ip", "address", "replace", address, "dev", "lo"], check=True)
        dns = stack.enter_context(socket.socket(socket.getaddrinfo(resolver, 53)[0][0], socket.SOCK_DGRAM))
        dns.bind((resolver, 53))
        dns.settimeout(DEADLINE_SECONDS)
        server = stack.enter_context(http.server.HTTPServer(("", 0), Greeter))
        threading.Thread(target=server.serve_forever).start()
        stack.callback(server.shutdown)
        cluster = stack.enter_context(Cluster(nodes=0, internet=internet))
        client = stack.enter_context(cluster.machine("m1").open_socket(socket.SOCK_DGRAM))
        client.settimeout(DEADLINE_SECONDS)
        client.sendto(make_query("example.test", "A").to_wire(), (cluster.host_address, 53))
        if internet:
            query, gateway = dns.recvfrom(512)
            dns.sendto(make_response(from_wire(query)).to_wire(), gateway)
        code = from_wire(client.recv(512)).rcode().name
        with cluster.machine("m1").network():
            try:
                return text_at(f"http://192.0.2.1:{server.server_address[1]}"), code
            except OSError:
                return "unreachable", code


@pytest.mark.parametrize(
    ("internet", "expected"), [(True, ("hello", "NOERROR")), (False, ("unreachable", "SERVFAIL"))]
)
def test_machines_reach_the_outside_only_with_internet(internet, expected):
    with ThreadPoolExecutor(1) as thread:
        assert thread.submit(reach_outside, internet).result() == expected
