"""Services on a local cluster: the API's endpoints, pods that terminate, and kube-proxy's health ports."""

import asyncio
import json
import socket
import sys

import aiohttp
import pytest

from orchestra.objects.kinds import ENDPOINTS, NETWORK_POLICY, NODE, POD
from orchestra_agent.network.health_checks import health_ports
from orchestra_agent.network.health_checks.health_ports import HealthPorts
from orchestra_agent.network.health_checks.health_state import ServiceHealth
from tests.conformance.place import Place, container, pod
from tests.integration.clusters import cluster_of
from tests.needs import needs_pod_network
from tests.waiting import until

pytestmark = needs_pod_network

# Connects to each HOST:PORT in its arguments, and verifies the certificate for that host.
VERIFY = """
import socket, ssl, sys
context = ssl.create_default_context(cafile="/var/run/secrets/kubernetes.io/serviceaccount/ca.crt")
for address in sys.argv[1:]:
    host, port = address.split(":")
    context.wrap_socket(socket.create_connection((host, int(port)), 30), server_hostname=host).close()
    print(address)
"""
# Says whether it has got SIGTERM, and goes on serving after that.
SERVE = """
import signal, socket
state = [b"running"]
signal.signal(signal.SIGTERM, lambda *_: state.append(b"stopping"))
listener = socket.create_server(("", 8080))
while True:
    with listener.accept()[0] as client:
        if client.recv(4096):
            client.sendall(b"HTTP/1.0 200 OK\\r\\n\\r\\n" + state[-1])
"""


async def get(url: str) -> tuple[int, str]:
    async with aiohttp.request("GET", url) as response:
        return response.status, await response.text()


async def reaches_the_api_under_policies(place: Place, masters: int) -> None:
    found = await place.until(
        ENDPOINTS, "kubernetes", lambda it: sum(len(s.addresses) for s in it.subsets) == masters
    )
    listed = [(each.ip, subset.ports[0].port) for subset in found.subsets for each in subset.addresses]
    addresses = ["kubernetes.default.svc:443", *(f"{ip}:{port}" for ip, port in listed)]
    blocks = [{"ipBlock": {"cidr": f"{ip}/32"}} for ip, _ in listed]
    rules = {"port": {"ports": [{"port": 6443}]}, "block": {"to": blocks, "ports": [{"port": 443}]}}
    for name, rule in rules.items():
        egress = [rule, {"ports": [{"port": 53, "protocol": "UDP"}]}]
        spec = {"podSelector": {"matchLabels": {"app": name}}, "policyTypes": ["Egress"], "egress": egress}
        await place.create(
            {
                "apiVersion": "networking.k8s.io/v1",
                "kind": NETWORK_POLICY.kind,
                "metadata": {"name": name},
                "spec": spec,
            }
        )
        client = container(sys.executable, "-ISc", VERIFY, *addresses)
        said = await place.output(pod(name, client, labels={"app": name}, restartPolicy="Never"))
        assert said.split() == addresses


async def sends_to_its_last_pod_while_that_terminates(place: Place) -> None:
    server = container(sys.executable, "-ISc", SERVE, readinessProbe={"tcpSocket": {"port": 8080}})
    spec = {"type": "NodePort", "selector": {"app": "web"}, "ports": [{"port": 8080}]}
    service = await place.create(
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec},
        pod("web", server, labels={"app": "web"}, terminationGracePeriodSeconds=600),
    )
    url = f"http://{place.cluster.address('n1')}:{service.spec.ports[0].nodePort}/"
    await until(lambda: get(url), retry_on=aiohttp.ClientError)
    await place.delete(POD, "web")
    # No request on the way may fail. The pod gets SIGTERM only once every node knows that it terminates.
    await until(lambda: get(url), lambda answer: answer == (200, "stopping"))
    await place.delete(POD, "web", grace_seconds=0)


async def yields_the_health_port_to_a_pod(place: Place) -> None:
    address = place.cluster.address("n1")
    listen = f"import socket; socket.create_server(({address!r}, 10256)); print('listens')"
    own = container(sys.executable, "-ISc", listen, ports=[{"containerPort": 10256}])
    said = await place.output(pod("own-port", own, hostNetwork=True, nodeName="n1", restartPolicy="Never"))
    assert said.strip() == "listens"
    await until(lambda: get(f"http://{address}:10256/livez"), retry_on=aiohttp.ClientError)


async def each_node_reports_its_own_health(place: Place) -> None:
    async def health(node: str, path: str) -> tuple[int, bool | None]:
        status, text = await get(f"http://{place.cluster.address(node)}:10256/{path}")
        return status, json.loads(text).get("nodeEligible")

    assert await get("http://127.0.0.1:10249/proxyMode") == (200, "nftables")
    assert "lastUpdated" in (await get("http://127.0.0.1:10256/healthz"))[1]
    taint = {"key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule"}
    await place.patch(NODE, "n2", {"spec": {"taints": [taint]}})
    await until(lambda: health("n2", "healthz"), lambda found: found == (503, False))
    assert [await health("n2", "livez"), await health("n1", "healthz")] == [(200, None), (200, True)]


@pytest.mark.parametrize("masters", [1, pytest.param(3, marks=pytest.mark.exhaustive)])
async def test_a_local_cluster(masters: int) -> None:
    """The scenarios share a cluster, because its start costs more than they do."""
    async with cluster_of(2, masters=masters, port=7070) as (cluster, client):
        place = Place(client, cluster, "default")
        await reaches_the_api_under_policies(place, masters)
        await sends_to_its_last_pod_while_that_terminates(place)
        await yields_the_health_port_to_a_pod(place)
        await each_node_reports_its_own_health(place)


async def test_a_health_port_that_another_program_has_is_taken_once_it_is_free(monkeypatch) -> None:
    monkeypatch.setattr(health_ports, "_RETRY_S", 0.05)
    ports = HealthPorts(10256, lambda: ServiceHealth(None, False, "userspace", (4,)), lambda client: False)
    with socket.create_server(("", 10256)):
        ports.move("127.0.0.2")
        running = asyncio.create_task(ports.run())
        status = await until(lambda: get("http://127.0.0.1:10249/proxyMode"), retry_on=aiohttp.ClientError)
        assert status == (200, "userspace")
    health = await until(lambda: get("http://127.0.0.2:10256/healthz"), retry_on=aiohttp.ClientError)
    assert health[0] == 200
    running.cancel()
    await asyncio.wait([running])
