"""Published ports, DNS aliases and start order on real nodes: what Compose projects need from the cluster."""

import json
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import pytest

from orchestra.objects.network.dns_aliases import DNS_ALIASES
from orchestra.objects.network.published_ports import HOST_IP, HOST_PORTS_CLASS
from orchestra.objects.pods.isolation import DOCKER_OPTIONS
from orchestra.objects.pods.start_order import DEPENDS_ON, SERVICE_LABEL, START_ORDER_GATE
from scripts.harness.network import CENTRE
from tests.integration.clusters import PATIENT
from tests.integration.netns_cluster import ORCHESTRA, NetnsCluster, until
from tests.integration.network import as_nobody
from tests.integration.network.lan import Lan
from tests.needs import needs_pod_network

pytestmark = needs_pod_network
Manifest = dict[str, Any]

# Resolves the names in its arguments at once, or exits. Then it tells each TCP and UDP client its address.
_SERVER = """
import os, select, socket, sys
print(*(socket.gethostbyname(name) for name in sys.argv[1:]), flush=True)
port = int(os.environ["PORT"])
tcp = socket.create_server(("", port))
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind(("", port))
while True:
    if udp in select.select([tcp, udp], [], [])[0]:
        peer = udp.recvfrom(100)[1]
        udp.sendto(peer[0].encode(), peer)
    else:
        client, peer = tcp.accept()
        client.send(peer[0].encode())
        client.close()
"""
# Asks 127.0.0.11 for a name without any search list, as nginx does, and prints the last address of the reply.
_ASK_DOCKER_DNS = """
import socket, sys
labels = b"".join(bytes([len(each)]) + each.encode() for each in sys.argv[1].split("."))
with socket.socket(type=socket.SOCK_DGRAM) as udp:
    udp.settimeout(30)
    udp.connect(("127.0.0.11", 53))
    udp.send(bytes.fromhex("000101000001000000000000") + labels + bytes.fromhex("0000010001"))
    print(socket.inet_ntoa(udp.recv(512)[-4:]))
"""
_CONNECT = (
    "import socket, sys; print(socket.create_connection((sys.argv[1], sys.argv[2]), 30).recv(99).decode())"
)


def deployment(name: str, *resolves: str, node: str = "", after: str = "", port: int = 8080) -> Manifest:
    container = {
        "name": "main",
        "command": ["python3", "-ISc", _SERVER, *resolves],
        "env": [{"name": "PORT", "value": str(port)}],
        "ports": [{"containerPort": port}],
    }
    spec: Manifest = {"terminationGracePeriodSeconds": 1, "containers": [container]}
    annotations = {DOCKER_OPTIONS: '{"main": {}}'}
    if node:
        spec["nodeSelector"] = {"kubernetes.io/hostname": node}
    if after:
        spec["schedulingGates"] = [{"name": START_ORDER_GATE}]
        annotations[DEPENDS_ON] = json.dumps([{"kind": "Deployment", "name": after}])
    labels = {SERVICE_LABEL: name}
    template = {"metadata": {"labels": labels, "annotations": annotations}, "spec": spec}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": labels}, "template": template},
    }


def service(name: str, app: str, annotations: dict[str, str], **spec: object) -> Manifest:
    spec |= {"selector": {SERVICE_LABEL: app}, "publishNotReadyAddresses": True}
    metadata = {"name": name, "annotations": annotations}
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}


def headless(name: str, aliases: str = "") -> Manifest:
    return service(name, name, {DNS_ALIASES: aliases}, clusterIP="None")


def published(name: str, *numbers: int, host_ip: str = "", app: str = "db", target: int = 8080) -> Manifest:
    ports = [
        {"name": f"{protocol.lower()}-{number}", "port": number, "protocol": protocol, "targetPort": target}
        for number in numbers
        for protocol in ("TCP", "UDP")
    ]
    spec = {
        "type": "LoadBalancer",
        "loadBalancerClass": HOST_PORTS_CLASS,
        "allocateLoadBalancerNodePorts": False,
    }
    return service(name, app, {HOST_IP: host_ip} if host_ip else {}, ports=ports, **spec)


class Cluster(Lan):
    def condition(self, name: str, status: str, text: str = "") -> Manifest:
        """Waits for the Service's condition to have a status and a text. Returns the Service's status."""

        def holds(found: Manifest) -> bool:
            return found["conditions"][0]["status"] == status and text in found["conditions"][0]["message"]

        return until(lambda: self.get("m", "service", name)["status"], holds)

    def client_seen(self, machine: str, host: str, port: int, protocol: str = "TCP") -> str:
        """Returns the client's address as the server sees it, or "" if nothing answers."""
        kind = socket.SOCK_STREAM if protocol == "TCP" else socket.SOCK_DGRAM
        with (
            self.on(machine),
            socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind) as client,
        ):
            client.settimeout(0.5)
            try:
                client.connect((host, port))
                if protocol == "UDP":
                    client.send(b"?")
                return client.recv(100).decode()
            except OSError:
                return ""

    def answers(
        self, machine: str, host: str, port: int, protocols: tuple[str, ...] = ("TCP", "UDP")
    ) -> set[str]:
        """Waits until a port answers. Returns the client addresses that the server has seen."""
        return {
            until(lambda each=each: self.client_seen(machine, host, port, each), bool) for each in protocols
        }

    def pod_of(self, name: str) -> Manifest:
        """Waits until a Deployment's only pod runs."""
        found = until(
            lambda: self.get("m", "pods", "-l", f"{SERVICE_LABEL}={name}")["items"],
            lambda pods: len(pods) == 1 and pods[0]["status"]["phase"] == "Running",
        )
        return found[0]

    def python_in(self, name: str, *words: str) -> str:
        return self.orchestra("m", "exec", f"deployment/{name}", "--", "python3", "-ISc", *words).strip()

    def logs_of(self, name: str) -> list[str]:
        return until(lambda: self.orchestra("m", "logs", f"deployment/{name}"), bool).split()


@pytest.fixture(scope="module")
def shared(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("lan"), ("m", "a", "b", "c")) as found:
        found.start_master(PATIENT)
        found.start_agent("a")
        found.apply(headless("db", "My_DB,db.internal"), deployment("db", "db", "my_db", node="a"))
        found.pod_of("db")
        yield found
        found.cut_power("a")


def test_ports_answer_at_every_address_and_from_pods(shared: Cluster) -> None:
    node = shared.network.address("a")
    shared.apply(published("range", *range(7000, 7150)))
    status = shared.condition("range", "True")
    assert status["loadBalancer"]["ingress"] == [{"ip": node, "ipMode": "Proxy"}]
    assert shared.answers(CENTRE, node, 7149) == {"10.77.0.1"}
    for host in ("127.0.0.1", "::1", node):
        assert shared.answers("a", host, 7000)
    assert shared.python_in("db", _CONNECT, node, "7001")
    with shared.on("a"), pytest.raises(OSError, match="in use"):
        socket.create_server(("", 7002))

    shared.orchestra("m", "delete", "service", "range")
    for machine, host in ((CENTRE, node), ("a", "::1"), ("a", "127.0.0.1")):
        until(
            lambda machine=machine, host=host: shared.client_seen(machine, host, 7149), lambda seen: not seen
        )


def test_a_host_ip_limits_the_ports_even_after_a_restart(shared: Cluster) -> None:
    shared.apply(
        published("local", 7200, host_ip="127.0.0.1"), published("nowhere", 7201, host_ip="10.77.0.99")
    )
    assert shared.condition("local", "True")["loadBalancer"]["ingress"][0]["ip"] == "127.0.0.1"
    shared.condition("nowhere", "False", "No ready node has the address 10.77.0.99")
    with shared.on("a"), socket.create_server(("", 7203)):
        shared.apply(published("rival", 7203))
        shared.condition("rival", "False", "listens on it")
        until(
            lambda: [*shared.directory.glob("a/kept/taken-ports")],
            lambda files: any(b"7203" in each.read_bytes() for each in files),
        )
        shared.stop("a", signal.SIGKILL)
    # The kernel forwards while there is no agent.
    assert shared.answers("a", "127.0.0.1", 7200)
    shared.start_agent("a")
    shared.apply(published("later", 7202))
    shared.condition("later", "True")
    shared.condition("local", "True")
    shared.orchestra("m", "delete", "service", "rival")
    assert shared.answers("a", "127.0.0.1", 7200)
    assert not shared.client_seen(CENTRE, shared.network.address("a"), 7200)
    assert not shared.client_seen("a", "::1", 7200)
    assert shared.python_in("db", _ASK_DOCKER_DNS, "my_db") == shared.pod_of("db")["status"]["podIP"]


def test_a_taken_port_is_reported_and_served_once_it_is_free(shared: Cluster) -> None:
    node = shared.network.address("a")
    with shared.on("a"):
        program = socket.create_server(("", 7300))
    with program:
        shared.apply(published("first", 7300, 7301))
        shared.condition("first", "False", "Node a cannot serve port 7300/TCP: ")
        assert "listens on it" in shared.orchestra("m", "describe", "service", "first")
        assert shared.answers(CENTRE, node, 7301)
        with shared.on(CENTRE), socket.create_connection((node, 7300)):
            program.accept()[0].close()
        shared.apply(published("second", 7301))
        shared.condition("second", "False", "the Service default/first has it")
    shared.condition("first", "True")
    assert shared.answers(CENTRE, node, 7300)


def test_port_53_is_shared_with_a_stub_resolver_and_the_cluster_dns(shared: Cluster) -> None:
    with (
        shared.on("a"),
        socket.socket(type=socket.SOCK_DGRAM) as stub,
        socket.socket(type=socket.SOCK_DGRAM) as client,
    ):
        stub.bind(("127.0.0.53", 53))
        shared.apply(published("resolver", 53))
        shared.condition("resolver", "True")
        assert shared.answers(CENTRE, shared.network.address("a"), 53) == {"10.77.0.1"}
        assert shared.answers("a", "127.0.0.1", 53)
        client.sendto(b"query", ("127.0.0.53", 53))
        assert stub.recv(10) == b"query"
    resolve = "import socket; print(socket.gethostbyname('db.internal'))"
    assert shared.python_in("db", resolve) == shared.pod_of("db")["status"]["podIP"]


def test_a_dependent_waits_and_finds_all_names_at_its_start(shared: Cluster) -> None:
    shared.apply(
        headless("web"), headless("cache"), deployment("web", "web", "cache", node="a", after="cache")
    )
    reason = "aiting for Deployment cache to start: it does not exist"
    until(
        lambda: shared.orchestra("m", "describe", "pods", "-l", f"{SERVICE_LABEL}=web"),
        lambda text: reason in text,
    )
    with pytest.raises(subprocess.CalledProcessError) as why:
        shared.orchestra("m", "why", "deployment/web")
    assert reason in why.value.output
    shared.apply(deployment("cache", node="a"))
    pods = [shared.pod_of(name) for name in ("web", "cache")]
    assert shared.logs_of("web") == [each["status"]["podIP"] for each in pods]
    assert pods[0]["status"]["containerStatuses"][0]["restartCount"] == 0
    assert shared.python_in("web", _ASK_DOCKER_DNS, "cache") == pods[1]["status"]["podIP"]


@pytest.mark.exhaustive
def test_a_host_port_takes_the_port_over(shared: Cluster) -> None:
    shared.apply(published("yields", 7400))
    shared.condition("yields", "True")
    owner = deployment("owner", node="a")
    owner["spec"]["template"]["spec"]["containers"][0]["ports"][0]["hostPort"] = 7400
    shared.apply(owner)
    shared.condition("yields", "False", "has it as a hostPort")
    shared.orchestra("m", "delete", "deployment", "owner")
    shared.condition("yields", "True")


def test_other_nodes_forward_with_and_without_root(shared: Cluster) -> None:
    shared.directory.parent.chmod(0o755)
    shared.start_agent("b", "--stop-pods")
    shared.start_agent("c", "--stop-pods", root=False, equipped=True)
    try:
        shared.wait_for_nodes(3)
        shared.apply(published("everywhere", 7500), published("low", 80))
        until(
            lambda: shared.condition("everywhere", "True")["loadBalancer"]["ingress"],
            lambda found: len(found) == 3,
        )
        for node in "bc":
            assert shared.answers(CENTRE, shared.network.address(node), 7500)
            assert shared.answers(node, "127.0.0.1", 7500)
            assert shared.answers(node, "::1", 7500)
        # The sysctl gives the pod a network of its own, as an image would.
        hidden = deployment("hidden", "hidden", node="c")
        sysctls = [{"name": "net.ipv4.tcp_syncookies", "value": "1"}]
        hidden["spec"]["template"]["spec"]["securityContext"] = {"sysctls": sysctls}
        shared.apply(headless("hidden", "hidden_one"), hidden, published("hidden-ports", 7501, app="hidden"))
        assert shared.answers("c", "127.0.0.1", 7501)
        assert shared.answers(CENTRE, shared.network.address("c"), 7501)
        assert shared.python_in("hidden", _CONNECT, shared.network.address("c"), "7501")
        assert (
            shared.python_in("hidden", _ASK_DOCKER_DNS, "hidden_one")
            == shared.pod_of("hidden")["status"]["podIP"]
        )
        shared.condition("low", "False", "Node c cannot serve port 80/TCP: only root may listen on it")
        shared.run("c", "sh", "-c", "echo 53 >/proc/sys/net/ipv4/ip_unprivileged_port_start")
        shared.condition("low", "True")
    finally:
        shared.orchestra("m", "delete", "deployment", "hidden", "--ignore-not-found")
        for node in "bc":
            shared.stop(node)
            shared.orchestra("m", "delete", "node", node)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("nodes", "user"), [(1, "root"), (3, "root"), (2, "nobody"), (2, "nobody with subordinate ids")]
)
def test_under_up_the_ports_answer_on_the_machine(shared: Cluster, nodes: int, user: str) -> None:
    folder = shared.directory / f"up-{nodes}-{len(user)}"
    folder.mkdir()
    for each in (shared.directory.parent, shared.directory, folder):
        each.chmod(0o755)
    # Without a pod network, the pod `same` itself listens on the published port.
    manifests = [
        headless("db", "my_db"), published("master", 7070), published("mapped", 7600),
        published("unmapped", 7601, app="same", target=7601),
        deployment("db", "db"), deployment("same", "my_db", after="db", port=7601),
    ]  # fmt: skip
    (folder / "all.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests}))
    through = (
        []
        if user == "root"
        else [sys.executable, as_nobody.__file__, *([] if user == "nobody" else ["--equipped"])]
    )
    words = [
        *through,
        sys.executable,
        "-P",
        "-c",
        ORCHESTRA,
        "up",
        f"--agents={nodes}",
        PATIENT,
        "-f",
        "all.json",
    ]
    output = folder / "output"
    with (
        output.open("w") as file,
        subprocess.Popen(shared.within("b", *words), cwd=folder, stdout=file) as up,
    ):
        try:
            until(output.read_text, lambda text: "mapped answers at  localhost:7600" in text)
            for machine, host in (("b", "127.0.0.1"), (CENTRE, shared.network.address("b"))):
                assert shared.answers(machine, host, 7600, ("TCP",))
                assert shared.answers(machine, host, 7601, ("TCP",))
            assert shared.answers("b", "::1", 7600, ("TCP",))
            # The master of an ordinary user does not answer root.
            if user == "root":
                describe = ("--server=127.0.0.1:7070", "describe", "service", "master")
                until(
                    lambda: NetnsCluster.orchestra(shared, "b", *describe),
                    lambda text: "port 7070/TCP: a master of the cluster has it" in text,
                )
        finally:
            up.send_signal(signal.SIGINT)
