"""Machines in network namespaces: joining, refusals, and a cluster's life under load."""

import contextlib
import signal
import subprocess
import sys

import pytest

from orchestra.security.auth.tokens import parse_join_string
from scripts.harness.network import CENTRE
from tests.integration.access import load
from tests.integration.access.fake_clock import FakeClock
from tests.integration.access.secure_master import files_with
from tests.integration.clusters import PATIENT
from tests.integration.netns_cluster import ORCHESTRA, NetnsCluster, until
from tests.needs import needs_pod_network

pytestmark = needs_pod_network

POD = """
apiVersion: v1
kind: Pod
metadata: {name: NODE, labels: {app: web}}
spec:
  nodeName: NODE
  terminationGracePeriodSeconds: 1
  volumes: [{name: s, secret: {secretName: load, optional: true}}]
  containers:
  - name: web
    command: [sh, -c, 'echo visible-text > index.html; exec python3 -m http.server --bind 0.0.0.0 $PORT']
    ports: [{name: http, containerPort: 80}]
    readinessProbe: {tcpSocket: {port: http}, periodSeconds: 1, timeoutSeconds: 60}
    volumeMounts: [{name: s, mountPath: /secret}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: http, nodePort: 30080}]}
---
"""
# Writes every frame on every link of its namespace to a file.
CAPTURE = """
import socket, sys
link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
with open(sys.argv[1], "wb", buffering=0) as file:
    print("begun", flush=True)
    while True: file.write(link.recv(1 << 17))
"""


@pytest.fixture
def hosts(tmp_path, monkeypatch):
    monkeypatch.setenv("ORCHESTRA_CONFIG", str(tmp_path / "config.yaml"))
    with NetnsCluster(tmp_path, ("m1", "m2", "m3", "n1", "n2")) as found:
        yield found


def first_master(hosts, name, *flags):
    at = hosts.network.address(name)
    hosts.start(
        name,
        "master",
        "--data-dir",
        name,
        "--listen=0.0.0.0:7070",
        f"--advertise={at}:7070",
        "--peer-listen=0.0.0.0:7071",
        PATIENT,
        *flags,
    )
    logged(hosts, name, "serving")
    return f"{at}:7070"


def logged(hosts, machine, text, times=1):
    until(lambda: hosts.log_of(machine), lambda found: found.count(text) >= times)


def agent(name, *flags):
    return "agent", "--name", name, "--data-dir", name, *flags


def token(hosts, *flags, at="m1"):
    return hosts.orchestra(at, "token", "create", *flags).strip()


def failure(hosts, machine, *words):
    done = subprocess.run(
        hosts.within(machine, sys.executable, "-c", ORCHESTRA, *words),
        cwd=hosts.directory,
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    assert done.returncode in (1, 2), done.stderr
    assert "Traceback" not in done.stderr
    return done.stderr.splitlines()[-1]


@contextlib.contextmanager
def running(hosts, *words):
    with subprocess.Popen(
        hosts.within(CENTRE, sys.executable, *words), stdin=-1, stdout=-1, text=True
    ) as process:
        try:
            assert process.stdout.readline() == "begun\n"
            yield process
        finally:
            process.kill()


def test_each_refusal_has_its_sentence_on_both_sides(hosts):
    server = first_master(hosts, "m1")
    expired, once = token(hosts, "--ttl=1s"), token(hosts, "--uses=1")
    first_master(hosts, "m2")
    hosts.start("n1", *agent("n1", "--join", once, "--stop-pods"))
    logged(hosts, "n1", "registered")
    foreign = token(hosts, at="m2")
    until(lambda: hosts.orchestra("m1", "token", "list"), lambda found: "expired" in found)
    for words, sentence in (
        (
            agent("n2", "--token", foreign, "--master", server),
            "the pin of the join string, or the credentials, are another cluster's",
        ),
        (agent("n2", "--join", once), "is used up: get a new join string with `orchestra token create`"),
        (agent("n2", "--join", expired), "UTC: get a new join string with `orchestra token create`"),
        (
            ("get", "pods", "-s", server),
            "only over TLS and with credentials: on a master, run `orchestra token create`",
        ),
    ):
        assert sentence in failure(hosts, "n2", *words)
        logged(hosts, "m1", sentence)
    assert "--role master" in failure(hosts, "m3", "master", "--name=m3", "--join", token(hosts))
    assert "incomplete or damaged" in failure(hosts, "n2", *agent("n2", "--join", once[:60]))
    hosts.stop("n1")
    hosts.stop("m1")
    hosts.start("n1", *agent("n1", "--master", *parse_join_string(foreign).masters, "--stop-pods"))
    for machine in ("n1", "m2"):
        logged(hosts, machine, "are another cluster's: check the address")
    # A new join string moves the node there.
    hosts.stop("n1")
    hosts.start("n1", *agent("n1", "--join", foreign, "--stop-pods"))
    logged(hosts, "m2", "agent connected")
    hosts.orchestra("m2", "revoke", "node/n1")
    for machine in ("n1", "m2"):
        logged(hosts, machine, 'the certificate of node "n1" was revoked')


def test_nothing_fails_while_the_authority_a_masters_address_and_a_nodes_clock_change(hosts, tmp_path):
    server = first_master(hosts, "m1")
    hosts.start("n1", *agent("n1", "--join", token(hosts), "--stop-pods"))
    logged(hosts, "n1", "registered")
    for_masters = token(hosts, "--role=master")
    for name in ("m2", "m3"):
        hosts.start(name, "master", "--name", name, "--data-dir", name, "--join", for_masters, PATIENT)
    for name in ("m2", "m3"):
        logged(hosts, name, "promoted")
    for_agents = token(hosts)
    clock = FakeClock(tmp_path / "clock")

    def start_n2(*flags):
        hosts.start("n2", *agent("n2", *flags), through=clock.prefix)

    start_n2("--join", for_agents)
    (tmp_path / "ada.yaml").write_text(
        hosts.orchestra("m1", "user", "create", "ada", "--groups=system:masters")
    )
    (tmp_path / "web.yaml").write_text(
        POD.replace("NODE", "n1") + POD.replace("NODE", "n2").partition("---")[0]
    )

    def laptop(line):
        return hosts.orchestra(CENTRE, *line.split())

    def containers():
        return [
            pod["status"]["containerStatuses"][0]["containerID"] for pod in hosts.get(CENTRE, "pods")["items"]
        ]

    laptop(f"config import {tmp_path}/ada.yaml")
    for name in ("n1", "n2"):
        logged(hosts, name, "registered")
    laptop(f"apply -f {tmp_path}/web.yaml")
    laptop("wait pods --all --for=condition=Ready --timeout=120s")
    before, url = containers(), f"http://{hosts.network.address('n1')}:30080/"
    with (
        running(hosts, "-c", CAPTURE, str(tmp_path / "packets")),
        running(hosts, load.__file__, server, url) as using,
    ):
        # One node is away while the authority is replaced, and comes back in 1970 without any flag.
        hosts.stop("n2", signal.SIGKILL)
        hosts.stop("m3")
        laptop("cluster rotate-authority")
        laptop("cluster rotate-authority --finish --force")
        clock.advance(60 - clock.now())
        start_n2("--stop-pods")
        # So is one master, which comes back at another address.
        old = hosts.network.address("m3")
        hosts.run("m3", "ip", "address", "del", f"{old}/24", "dev", "eth0")
        hosts.run("m3", "ip", "address", "add", f"{old}1/24", "dev", "eth0")
        hosts.start("m3", "master", "--name=m3", "--data-dir=m3", "--join", for_masters, PATIENT)
        until(
            lambda: laptop("cluster status").count("<none>") == 2 and f"{old}1:7070" in laptop("member list")
        )
        until((tmp_path / "n1/identity/state.json").read_text, lambda found: f"{old}1:7070" in found)
        laptop("member move-leader m3")
        logged(hosts, "m3", "agent connected", 2)
        laptop("cluster rotate-authority")
        laptop("cluster rotate-authority --finish")
        laptop("config refresh")
        assert laptop("exec n2 -- cat /secret/k").startswith("correct-horse")
        rounds, *failures = using.communicate("")[0].splitlines()
    assert (int(rounds) > 10, failures) == (True, [])
    assert containers() == before
    assert any(
        line.startswith("1970-01-01") and "renewed" in line for line in hosts.log_of("n2").splitlines()
    )
    assert "reason=AgentRestarting" in hosts.log_of("m1")
    assert "packets" in files_with(tmp_path, b"visible-text")
    assert not files_with(tmp_path, b"correct-horse", b"Y29ycmVjdC1ob3Jz")
    laptop("revoke master/m2")
    assert "m2" not in laptop("member list")
    until(lambda: laptop("cluster status"), lambda found: found.count("<none>") == 2)


@pytest.mark.exhaustive
def test_masters_that_begin_together_share_a_token_and_one_may_come_late(hosts):
    listed = ",".join(f"{name}={hosts.network.address(name)}:7071" for name in ("m1", "m2", "m3"))

    def master(name, *flags):
        return "master", "--name", name, "--data-dir", name, "--initial-cluster", listed, *flags

    assert "the same --token" in failure(hosts, "m1", *master("m1"))
    for name in ("m1", "m2", "m3"):
        hosts.start(name, *master(name, "--token", ("wrong" if name == "m1" else "right") * 4))
    logged(hosts, "m1", "another secret")
    until(lambda: hosts.orchestra("m2", "create", "secret", "generic", "s", "--from-literal=k=v"))
    hosts.stop("m1")
    hosts.start("m1", *master("m1", "--token", "right" * 4))
    until(lambda: hosts.orchestra("m1", "cluster", "status"), lambda found: found.count("<none>") == 2)
    assert hosts.get("m1", "secret", "s")["data"] == {"k": "dg=="}
    # From then on the token opens nothing.
    hosts.stop("m1")
    assert "does not let m1 in" in failure(
        hosts, "m1", *master("m1", "--token", "right" * 4, "--data-dir=empty")
    )


def test_closing_a_cluster_from_a_laptop_does_not_shut_the_laptop_out(hosts, monkeypatch):
    monkeypatch.delenv("ORCHESTRA_RPC_ENGINE", raising=False)
    server = first_master(hosts, "m1", "--insecure")
    monkeypatch.setenv("ORCHESTRA_SERVER", server)
    assert "this cluster is open" in hosts.log_of("m1")
    for name in ("n1", "n2"):
        hosts.start(name, *agent(name, "--master", server, "--stop-pods"))
    logged(hosts, "m1", "agent connected", 2)
    hosts.stop("n2")
    hosts.orchestra(CENTRE, "cluster", "secure", "--prepare")
    until(lambda: hosts.orchestra(CENTRE, "cluster", "status").endswith("  n2\n"))
    assert "waiting for nodes n2" in failure(hosts, CENTRE, "cluster", "secure", "--timeout=0")
    assert "Nodes: n1\n" in hosts.orchestra(CENTRE, "cluster", "secure", "--force")
    assert "admin-" in hosts.orchestra(CENTRE, "auth", "whoami")
    hosts.start("n2", *agent("n2", "--master", server, "--stop-pods"))
    logged(hosts, "n2", "only over TLS and with credentials")
