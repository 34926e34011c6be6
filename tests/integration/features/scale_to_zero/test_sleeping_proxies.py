"""Applications that fall asleep and wake behind the two proxies, on a real cluster."""

import asyncio
import json
import random
from ipaddress import ip_network

import pytest

from orchestra.client import Client
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.objects.manifests import load_documents
from orchestra.objects.network.proxy_source import proxy_address
from scripts.harness.load import Caller, Tally
from tests.integration.clusters import PATIENT, patient_client
from tests.needs import needs, needs_pod_network
from tests.waiting import until

pytestmark = [needs_pod_network, needs("haproxy")]
APPLICATIONS, CALLERS = 2, 10
# It has no readiness probe, and ends at SIGTERM whatever requests it has.
SERVER = """
import os, socket, _thread
def serve(client, peer):
    while data := client.recv(9999):
        client.sendall(b"HTTP/1.1 200 OK\\r\\ncontent-length: %d\\r\\n\\r\\n%s" % (len(peer[0]), peer[0].encode()))
    client.close()
server = socket.create_server(("", int(os.environ["PORT"])), backlog=1024)
while True:
    _thread.start_new_thread(serve, server.accept())
"""
APPLICATION = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME, annotations: {orchestra.dev/sleep-after: 50ms}}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      containers: [{name: web, command: [python3, -S, -c, SERVER], ports: [{name: http, containerPort: 8080}]}]
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec: {type: NodePort, selector: {app: NAME}, ports: [{port: 80, targetPort: http}]}
"""
ROUTE = """
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: NAME}
spec:
  rules:
  - host: NAME.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: NAME, port: {number: 80}}}}]}
"""


class Poster(Caller):
    """Sends requests that no proxy may send again."""

    async def ask(self, *_: object) -> str:
        return await super().ask(form={"a": "b"})


async def apply(client: Client, manifest: str, name: str) -> None:
    text = manifest.replace("NAME", name).replace("SERVER", json.dumps(SERVER))
    for each in load_documents(text.encode(), name).objects:
        each.obj.metadata.namespace = "default"
        await client.apply(each.obj)


async def cycle(client: Client, name: str, address: str, cycles: int, *, by_node_port: bool) -> Tally:
    """Calls an application while it sleeps, and in every other cycle just as it falls asleep."""

    async def is_asleep() -> bool:
        return not (await client.get("deployments", "default", name)).spec.replicas

    async def is_withdrawn() -> None:
        labels = f"kubernetes.io/service-name={name}"
        async for event in client.watch("endpointslices", "default", labels=labels):
            if not any(each.conditions.ready for each in event.obj.endpoints):
                return

    async def call(caller: Caller) -> None:
        await asyncio.sleep(rng.choice((0, rng.random() / 50)))
        await tally.count(caller)

    rng, tally = random.Random(name), Tally()
    await apply(client, APPLICATION, name)
    await until(is_asleep)
    if by_node_port:
        port = (await client.get("services", "default", name)).spec.ports[0].nodePort
        callers = [Poster(address, port) for _ in range(CALLERS)]
    else:
        await apply(client, ROUTE, name)
        callers = [Poster(address, 80, name=f"{name}.test", keep_alive=bool(n % 2)) for n in range(CALLERS)]
        await until(callers[0].ask, retry_on=(OSError, ValueError))
    for number in range(cycles):
        await (is_withdrawn() if number % 2 else until(is_asleep))
        await asyncio.gather(*map(call, callers))
    for caller in callers:
        caller.close()
    return tally


@pytest.mark.parametrize("cycles", [4, pytest.param(8, marks=pytest.mark.exhaustive)])
@pytest.mark.parametrize("network", [pytest.param("host", marks=pytest.mark.exhaustive), "auto"])
async def test_no_request_fails_while_applications_fall_asleep_and_wake(network: str, cycles: int) -> None:
    async with (
        LocalCluster(1, port=0, master_flags=[PATIENT], agent_flags=[f"--network={network}"]) as cluster,
        patient_client(cluster.server) as client,
    ):
        (node,) = (await until(lambda: client.list("nodes"), lambda found: bool(found.items))).items
        address = node.status.addresses[0].address
        tallies = await asyncio.gather(
            *(
                cycle(
                    client,
                    f"app{number}",
                    address,
                    cycles,
                    by_node_port=network == "host" and number % 2 == 1,
                )
                for number in range(APPLICATIONS)
            )
        )
        node = await client.get("nodes", "", node.metadata.name)
    assert [each.failures for each in tallies] == [[]] * APPLICATIONS
    if network != "host":
        # NetworkPolicies know the proxy by this address.
        source = str(proxy_address(ip_network(node.spec.podCIDR)))
        assert [each.answers for each in tallies] == [{source: cycles * CALLERS}] * APPLICATIONS
