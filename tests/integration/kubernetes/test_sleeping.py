"""Requests through a master that follows wake a sleeping workload, and users' writes end its sleep."""

import asyncio
import json
from base64 import b64encode
from pathlib import Path

import aiohttp
import pytest
import pytest_asyncio

from orchestra.client.proxy import proxy_request
from orchestra.objects.aggregation import is_available
from orchestra.objects.kinds import API_SERVICE, CONFIG_MAP, DEPLOYMENT, POD
from orchestra.objects.workloads.scale_to_zero import SLEEP_AFTER, waking_replicas
from tests.aggregated_server import NAME, ROOT
from tests.integration.clusters import cluster_of, until_objects
from tests.integration.kubernetes.kubectl import Kubectl
from tests.integration.kubernetes.test_aggregation import OWN, register
from tests.serving_certificates import made
from tests.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

HOOK = made("hook", None, hosts=["hook.default.svc"])
# It answers a GET after the seconds in its path, and refuses what it is to admit.
SERVER = """
import http.server, json, os, ssl, sys, time
class Handler(http.server.BaseHTTPRequestHandler):
    def answer(self, body):
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\nContent-Length: %d\\r\\n\\r\\n" % len(body) + body)
    def do_GET(self):
        time.sleep(float(self.path[1:]))
        self.answer(b"awake")
    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["content-length"])))
        review["response"] = {"uid": review.pop("request")["uid"], "status": {"message": "said awake"}}
        self.answer(json.dumps(review).encode())
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
with open(own := f"/proc/self/fd/{os.memfd_create('own')}", "w") as file:
    file.write(sys.argv[1])
tls.load_cert_chain(own)
server = http.server.ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler)
server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
server.serve_forever()
"""


def application(name: str, *command: str) -> str:
    container = {
        "name": "c",
        "image": "python",
        "command": ["python3", "-c", *command],
        "ports": [{"name": "tls", "containerPort": 8443}],
    }
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    items = [
        {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": name},
            "spec": {"selector": labels, "ports": [{"port": 443, "targetPort": "tls"}]},
        },
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": name, "annotations": {SLEEP_AFTER: "200ms"}},
            "spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": template},
        },
    ]
    container["readinessProbe"] = {"tcpSocket": {"port": "tls"}, "periodSeconds": 1}
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def admin(tmp_path_factory):
    async with cluster_of(1, masters=2, keep=False, agent_flags=["--images=ignore"]) as (cluster, client):
        name = "extension-apiserver-authentication"
        await until_objects(client, CONFIG_MAP, "kube-system", lambda all_: f"kube-system/{name}" in all_)
        front_proxy = (await client.get(CONFIG_MAP, "kube-system", name)).data["requestheader-client-ca-file"]
        leader = (await client.status()).leader
        address = next(address for name, address in cluster.servers.items() if name != leader)
        made = await Kubectl.of_new_user(client, address, tmp_path_factory.mktemp("admin"))
        made.owner, made.address = client, address
        source = Path(__file__).with_name("aggregated.py").read_text()
        await made.good("create -f -", application("shop", source, OWN.with_key.decode(), front_proxy))
        await made.good("create -f -", application("hook", SERVER, HOOK.with_key.decode()))
        connector, headers = aiohttp.TCPConnector(ssl=made.tls), {"Authorization": f"Bearer {made.token}"}
        async with aiohttp.ClientSession(made.url, connector=connector, headers=headers) as made.http:
            yield made


async def asleep(admin, name: str) -> None:
    client = admin.owner
    await until_objects(client, DEPLOYMENT, "default", lambda all_: waking_replicas(all_[f"default/{name}"]))
    await until_objects(client, POD, "default", lambda all_: not any(name in each for each in all_))


async def fetch(admin, path: str) -> str:
    async with admin.http.get(path) as response:
        assert response.status == 200, await response.text()
        return await response.text()


async def test_the_service_proxy_wakes_it_and_a_slow_request_keeps_it_awake(admin):
    await asleep(admin, "hook")
    path = "/api/v1/namespaces/default/services/https:hook:443/proxy"
    assert await asyncio.gather(fetch(admin, f"{path}/0"), fetch(admin, f"{path}/1")) == ["awake"] * 2
    await asleep(admin, "hook")
    answer = await proxy_request(admin.owner, "services", "default", "https:hook:443", "/0", timeout=120)
    assert answer.body == b"awake"


async def test_a_write_wakes_its_webhook(admin):
    await asleep(admin, "hook")
    hook = {
        "name": "hook.example.com",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "timeoutSeconds": 30,
        "clientConfig": {
            "service": {"namespace": "default", "name": "hook"},
            "caBundle": b64encode(HOOK.pem).decode(),
        },
        "rules": [
            {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]}
        ],
    }
    head = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
    await admin.good("create -f -", json.dumps({**head, "metadata": {"name": "hook"}, "webhooks": [hook]}))
    assert "said awake" in (await admin.run("create secret generic a --dry-run=server")).err
    await asleep(admin, "hook")


async def test_an_aggregated_server_stays_available_while_it_sleeps(admin):
    await register(admin.owner, NAME)
    await until(lambda: fetch(admin, "/apis"), lambda text: "shop.example" in text)
    available = await admin.owner.get(API_SERVICE, "", NAME)
    await asleep(admin, "shop")
    assert "x-remote-user" in await fetch(admin, f"{ROOT}/namespaces/default/things")
    await asleep(admin, "shop")
    assert is_available(available)
    assert await admin.owner.get(API_SERVICE, "", NAME) == available
