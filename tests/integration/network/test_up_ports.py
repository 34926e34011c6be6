"""Each node of `orchestra up` has its own ports, so that a hostNetwork DaemonSet runs on all of them."""

import asyncio
import os
import signal
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest
import pytest_asyncio
import yaml

from orchestra.client import Client
from orchestra.hosts.local.addresses import free_port
from orchestra.objects.kinds import DAEMON_SET, NETWORK_POLICY, NODE, POD, SERVICE
from tests.integration.clusters import PATIENT, patient_client
from tests.integration.network import node_server
from tests.integration.test_up_process import children
from tests.needs import needs_pod_network
from tests.waiting import DEADLINE_SECONDS, until, until_heard

pytestmark = [needs_pod_network, pytest.mark.asyncio(loop_scope="module")]

NODES = ("n1", "n2", "n3")
# The DaemonSet's ports. It listens on 0.0.0.0, except at BOUND (the node's address) and LOCAL (127.0.0.1).
DECLARED = 9100
UNDECLARED = 9101
BOUND = 9102
LOCAL = 9103
# The port of the ordinary pods, and their hostPort.
ORDINARY = 8000
NODE_PORT = 30100


def server_spec(who: str, *addresses: str, **fields: object) -> dict:
    """Returns the spec of a pod that runs `node_server`. `fields` are further fields of its container."""
    node_fields = {"NODE": "spec.nodeName", "HOST_IP": "status.hostIP"}
    env = [
        {"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}} for name, path in node_fields.items()
    ]
    container = {
        "name": "server",
        "command": [sys.executable, "-I", "-S", "-c", Path(node_server.__file__).read_text(), *addresses],
        "env": [*env, {"name": "WHO", "value": who}],
        **fields,
    }
    return {"containers": [container], "terminationGracePeriodSeconds": 0}


def daemon_set(name: str, spec: dict) -> dict:
    template = {"metadata": {"labels": {"app": name}}, "spec": spec}
    return {
        "apiVersion": "apps/v1",
        "kind": "DaemonSet",
        "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": template},
    }


def manifests() -> list[dict]:
    exporter = server_spec(
        "$(NODE)",
        *(f"{protocol}:0.0.0.0:{port}" for protocol in ("tcp", "udp") for port in (DECLARED, UNDECLARED)),
        f"tcp:$(HOST_IP):{BOUND}",
        f"tcp:127.0.0.1:{LOCAL}",
        ports=[{"containerPort": DECLARED}, {"containerPort": DECLARED, "protocol": "UDP"}],
        readinessProbe={"tcpSocket": {"port": BOUND}, "periodSeconds": 1},
    )
    # Only a probe from inside n2's namespace reaches this pod, because no other node has one.
    local_only = server_spec(
        "local",
        "tcp:127.0.0.1:9200",
        readinessProbe={"tcpSocket": {"host": "127.0.0.1", "port": 9200}, "periodSeconds": 1},
    )
    ordinary = server_spec(
        "pod on $(NODE)", f"tcp:0.0.0.0:{ORDINARY}", ports=[{"containerPort": ORDINARY, "hostPort": ORDINARY}]
    )
    service = {
        "type": "NodePort",
        "selector": {"app": "exporter"},
        "internalTrafficPolicy": "Local",
        "externalTrafficPolicy": "Local",
        "ports": [{"port": 81, "targetPort": UNDECLARED, "nodePort": NODE_PORT}],
    }
    lone = server_spec("lone on $(NODE)", "tcp:0.0.0.0:9300")
    return [
        daemon_set("exporter", exporter | {"hostNetwork": True}),
        daemon_set(
            "local", local_only | {"hostNetwork": True, "nodeSelector": {"kubernetes.io/hostname": "n2"}}
        ),
        daemon_set("ordinary", ordinary),
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "exporter"}, "spec": service},
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": "lone"},
            "spec": lone | {"hostNetwork": True},
        },
    ]


@dataclass
class Up:
    process: asyncio.subprocess.Process
    client: Client
    # What `up` has printed until it was ready.
    output: str
    # The address of each node, by its name.
    addresses: dict[str, str]

    def at(self, node: str, port: int, protocol: str = "tcp") -> str:
        return f"{protocol}:{self.addresses[node]}:{port}"


def run(*command: str) -> str:
    return subprocess.check_output(command, text=True)


def network_state() -> str:
    return run("ip", "link") + run("ip", "route", "show", "table", "all") + run("nft", "list", "tables")


@asynccontextmanager
async def running(folder: Path, objects: list[dict], *flags: str) -> AsyncIterator[Up]:
    (folder / "all.yaml").write_text(yaml.safe_dump_all(objects))
    port = free_port()
    before = network_state()
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-P", "-m", "orchestra.cli.main", "up", f"--port={port}", PATIENT, "--localhost=false",
        "-f", folder / "all.yaml", *flags, stdout=asyncio.subprocess.PIPE,
    )  # fmt: skip
    try:
        output = (await until_heard(process.stdout, b"for kubectl")).decode()
        async with patient_client(f"127.0.0.1:{port}") as client:
            nodes = (await client.list(NODE)).items
            yield Up(
                process,
                client,
                output,
                {each.metadata.name: each.status.addresses[0].address for each in nodes},
            )
    finally:
        process.send_signal(signal.SIGINT)
        await asyncio.wait_for(process.communicate(), DEADLINE_SECONDS)
    await until(network_state, lambda after: after == before)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def up(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Up]:
    async with running(tmp_path_factory.mktemp("up"), manifests()) as cluster:
        yield cluster


async def expect(reply: str, address: str, request: str = "who") -> None:
    """Waits until a server replies so. An address as the request makes the server pass the question on."""
    await until(
        lambda: asyncio.to_thread(node_server.ask, address, request, 3.0),
        lambda found: found == reply,
        what=f"{reply!r} from {address} for {request!r}",
    )


async def pod_address(up: Up, app: str, node: str) -> str:
    pods = (await up.client.list(POD)).items
    return next(
        each.status.podIP
        for each in pods
        if each.metadata.labels["app"] == app and each.spec.nodeName == node
    )


async def test_each_node_answers_the_machine_pods_and_other_nodes(up: Up) -> None:
    assert "share this machine's ports" not in up.output
    ports = [(DECLARED, "tcp"), (DECLARED, "udp"), (UNDECLARED, "tcp"), (UNDECLARED, "udp"), (BOUND, "tcp")]
    for node in NODES:
        assert await pod_address(up, "exporter", node) == up.addresses[node]
        for port, protocol in ports:
            # n1's pod is in the machine's network, where a UDP reply from 0.0.0.0 has the source 127.0.0.1.
            if (node, protocol) == ("n1", "udp"):
                continue
            target = up.at(node, port, protocol)
            await expect(node, target)
            for client in NODES:
                await expect(node, up.at(client, ORDINARY), target)
                await expect(node, up.at(client, DECLARED), target)


async def test_the_first_node_has_the_network_of_the_machine(up: Up) -> None:
    await expect("n1", f"tcp:127.0.0.1:{DECLARED}")
    await expect("lone on n1", "tcp:127.0.0.1:9300")


async def test_the_pods_of_a_node_share_its_localhost(up: Up) -> None:
    for node in NODES:
        await expect(node, up.at(node, DECLARED), f"tcp:127.0.0.1:{LOCAL}")
    await expect("local", up.at("n2", DECLARED), "tcp:127.0.0.1:9200")
    await expect("ConnectionRefusedError", up.at("n3", DECLARED), "tcp:127.0.0.1:9200")
    await expect("ConnectionRefusedError", up.at("n2", 9200))
    assert (await up.client.get(DAEMON_SET, "default", "local")).status.numberReady == 1


async def test_port_forward_reaches_the_localhost_of_the_node(up: Up) -> None:
    (pod,) = [each for each in (await up.client.list(POD)).items if each.metadata.labels["app"] == "local"]
    async with up.client.port_forward("default", pod.metadata.name, 9200) as forward:
        await expect("local", f"tcp:127.0.0.1:{forward.port}")


async def test_services_lead_to_the_pod_of_each_node(up: Up) -> None:
    cluster_ip = (await up.client.get(SERVICE, "default", "exporter")).spec.clusterIP
    for node in NODES:
        await expect(node, up.at(node, NODE_PORT))
        await expect(node, up.at(node, ORDINARY), f"tcp:{cluster_ip}:81")
    await expect("n2", up.at("n2", DECLARED), f"tcp:{cluster_ip}:81")


async def test_a_namespace_reaches_what_the_machine_serves_at_the_address_of_its_node(up: Up) -> None:
    await expect("pod on n2", up.at("n2", DECLARED), up.at("n2", ORDINARY))
    await expect("lone on n1", up.at("n2", DECLARED), up.at("n2", 9300))
    await expect("lone on n1", up.at("n2", 9300))


async def test_policies_treat_a_namespace_as_its_node(up: Up) -> None:
    allowed = {"to": [{"ipBlock": {"cidr": f"{up.addresses['n2']}/32"}}]}
    spec = {
        "podSelector": {"matchLabels": {"app": "ordinary"}},
        "policyTypes": ["Ingress", "Egress"],
        "egress": [allowed],
    }
    policy = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": "closed"},
        "spec": spec,
    }
    await up.client.apply(policy)
    try:
        await expect("TimeoutError", up.at("n1", ORDINARY), up.at("n3", DECLARED))
        await expect("n2", up.at("n1", ORDINARY), up.at("n2", DECLARED))
        pod = await pod_address(up, "ordinary", "n1")
        await expect("pod on n1", up.at("n3", DECLARED), f"tcp:{pod}:{ORDINARY}")
    finally:
        await up.client.delete(NETWORK_POLICY, "default", "closed")


async def test_a_deleted_link_and_flushed_rules_are_repaired(up: Up) -> None:
    await expect("n3", up.at("n3", UNDECLARED))
    links = [name for _, name in socket.if_nameindex() if name.startswith("orchp") and name.endswith("000")]
    assert len(links) == 2
    for name in links:
        run("ip", "link", "delete", name)
    run("nft", "flush", "ruleset")
    for node in NODES:
        await expect(node, up.at(node, UNDECLARED))


@pytest.mark.exhaustive
async def test_a_restarted_agent_takes_over_its_namespace(up: Up) -> None:
    os.kill(children(up.process, "agent")[1], signal.SIGKILL)
    await expect("n2", up.at("n2", UNDECLARED))
    await until_heard(up.process.stdout, b"n2 restarted")
    spec = server_spec("late", "tcp:0.0.0.0:9400") | {"hostNetwork": True, "nodeName": "n2"}
    late = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "late"}, "spec": spec}
    await up.client.apply(late)
    await expect("late", up.at("n2", 9400))
    await expect("late", up.at("n2", UNDECLARED), "tcp:127.0.0.1:9400")
    pods = (await up.client.list(POD)).items
    assert not any(status.restartCount for pod in pods for status in pod.status.containerStatuses)
