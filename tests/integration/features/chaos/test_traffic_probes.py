"""Traffic probes that real agents run: with a pod network, and without one."""

import asyncio
import os
import signal
import sys
from collections.abc import Sequence

import pytest

from orchestra.base.errors import BadRequest, NotFound, PreconditionFailed, Unavailable
from orchestra.client import Client
from orchestra.objects.kinds import POD
from orchestra.objects.probe_traffic import Traffic
from orchestra.pb.faults_v1_pb2 import Probe, ProbeTarget
from tests.conformance.place import Manifest, Place, container, is_ready, pod
from tests.integration.clusters import cluster_of
from tests.needs import needs_pod_network
from tests.waiting import until

# Answers with the status that the path names.
SERVE = """
import contextlib, socket
listener = socket.create_server(("", 8080), backlog=1024)
while True:
    with listener.accept()[0] as client, contextlib.suppress(OSError):
        if request := client.recv(4096):
            client.sendall(b"HTTP/1.0 " + request[5:8] + b" Status\\r\\n\\r\\n")
"""


def web_pod(name: str, node: str) -> Manifest:
    server = container(
        sys.executable, "-ISc", SERVE, readinessProbe={"tcpSocket": {"port": 8080}, "periodSeconds": 1}
    )
    return pod(name, server, labels={"app": "web"}, nodeName=node)


def service(name: str, app: str = "web", **spec: object) -> Manifest:
    spec = {"selector": {"app": app}, "ports": [{"port": 8000, "targetPort": 8080}], **spec}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def target(name: str, path: str = "", port: int = 8000) -> ProbeTarget:
    return ProbeTarget(namespace="default", service=name, port=port, path=path)


def succeeded(traffic: Traffic) -> int:
    return traffic.requests - traffic.failed


async def until_more_succeed(client: Client, probe: Probe, count: int = 5) -> Sequence[Traffic]:
    """Waits for this many further successful requests to the probe's first target."""
    before = succeeded((await client.faults.read_probe(probe))[0])
    return await until(
        lambda: client.faults.read_probe(probe), lambda now: succeeded(now[0]) >= before + count
    )


async def measures_each_kind_of_service(place: Place) -> None:
    faults = place.client.faults
    await place.create(
        web_pod("web", "n1"), service("web"), service("headless", clusterIP="None"), service("empty", "none")
    )
    await place.until(POD, "web", is_ready)
    good = [target("web", "/404"), target("web"), target("headless", "/200")]
    probe = await faults.start_probe("n2", [*good, target("web", "/503"), target("empty")], 3600)
    await until(
        lambda: faults.read_probe(probe),
        lambda now: all(map(succeeded, now[:3])) and "status 503" in now[3].errors and now[4].failed,
    )
    results = await faults.read_probe(probe, stop=True)
    assert not succeeded(results[3])
    assert not succeeded(results[4])
    assert results[4].longest_gap == results[4].duration
    assert await faults.read_probe(probe) == results


async def stops_at_its_deadline(client: Client) -> None:
    probe = await client.faults.start_probe("n2", [target("web", "/200")], 0.2)
    (first,) = await until(lambda: client.faults.read_probe(probe), lambda now: now[0].duration == 0.2)
    assert first.requests <= 6


async def refuses_bad_requests(client: Client) -> None:
    start = client.faults.start_probe
    with pytest.raises(NotFound, match='"nowhere" not found'):
        await start("nowhere", [target("web")], 1)
    with pytest.raises(NotFound, match='"missing" not found'):
        await start("n1", [target("missing")], 1)
    with pytest.raises(BadRequest, match="default/web has no TCP port 1: it has 8000"):
        await start("n1", [target("web", port=1)], 1)
    with pytest.raises(BadRequest, match="from 1 to 256 targets, not 257"):
        await start("n1", [target("web")] * 257, 1)
    with pytest.raises(NotFound, match='node "n1" has no probe "x"'):
        await client.faults.read_probe(Probe(node="n1", id="x"))
    running = [await start("n1", [target("web")], 3600) for _ in range(16)]
    with pytest.raises(PreconditionFailed, match="runs 16 probes already"):
        await start("n1", [target("web")], 1)
    await asyncio.gather(*(client.faults.read_probe(each, stop=True) for each in running))


async def refuses_what_a_policy_would_drop(place: Place) -> None:
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "remote"}}
    await place.create(node | {"spec": {"podCIDRs": ["10.99.0.0/24"], "podCIDR": "10.99.0.0/24"}})

    async def admit(name: str, cidr: str) -> None:
        rule = {"from": [{"ipBlock": {"cidr": cidr}}], "ports": [{"port": 8080}]}
        policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}}
        await place.create(policy | {"spec": {"podSelector": {}, "ingress": [rule]}})

    await admit("closed", "192.0.2.0/24")
    with pytest.raises(
        PreconditionFailed, match=r"closed would drop .* 8080 from an ipBlock with 10.99.0.1$"
    ):
        await place.client.faults.start_probe("remote", [target("web")], 1)
    # On one machine, policies do not apply to a node's own connections.
    await until_more_succeed(place.client, await place.client.faults.start_probe("n2", [target("web")], 3600))
    await admit("probes", "10.99.0.1/32")
    async with Client(place.cluster.server, retry_seconds=0) as impatient:
        with pytest.raises(Unavailable, match='the agent of node "remote" does not answer'):
            await impatient.faults.start_probe("remote", [target("web")], 1)


@needs_pod_network
async def test_nodes_with_a_pod_network() -> None:
    async with cluster_of(2) as (cluster, client):
        place = Place(client, cluster, "default")
        await measures_each_kind_of_service(place)
        await stops_at_its_deadline(client)
        await refuses_bad_requests(client)

        # One node's rules serve the machine's programs. A probe must not depend on them while it is frozen.
        for frozen, other in (("n1", "n2"), ("n2", "n1")):
            os.kill(cluster.agents[frozen].pid, signal.SIGSTOP)
            try:
                await place.create(web_pod(f"on-{other}", other), service(f"from-{other}"))
                probe = await client.faults.start_probe(other, [target(f"from-{other}", "/200")], 3600)
                await until_more_succeed(client, probe)
            finally:
                os.kill(cluster.agents[frozen].pid, signal.SIGCONT)

        cluster.kill(cluster.masters["m1"])
        await until_more_succeed(client, probe)
        await refuses_what_a_policy_would_drop(place)


async def test_nodes_without_a_pod_network() -> None:
    async with cluster_of(2, agent_flags=["--network=host"]) as (cluster, client):
        await measures_each_kind_of_service(Place(client, cluster, "default"))
