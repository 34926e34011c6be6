"""`orchestra up` of an ordinary user who has subordinate ids and slirp4netns."""

import json
import os
import re
import signal
import ssl
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from orchestra.hosts.local.addresses import free_port
from orchestra.objects.network.published_ports import HOST_PORTS_CLASS
from orchestra.pb.faults_v1_pb2 import ProbeTarget
from scripts.harness.network import run_ip
from tests import images, waiting
from tests.integration.clusters import PATIENT, patient_client
from tests.integration.examples import EXAMPLES
from tests.integration.netns_cluster import ORCHESTRA, run_in_process
from tests.integration.network import as_nobody
from tests.needs import needs, needs_root
from tests.waiting import until_blocking

pytestmark = [needs_root, needs("ip", "nft", "newuidmap", "slirp4netns", "haproxy")]
# An address of this file's own network namespace that stands for the internet.
OUTSIDE = "192.0.2.80"
OWN_URL = "http://own.localhost:8080"
WELCOME = "Welcome to nginx!"
_FETCH = "import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1], timeout=5).read().decode())"


def until(look: Any, holds: Any = bool) -> Any:
    return until_blocking(look, holds, retry_on=(subprocess.CalledProcessError, OSError, LookupError))


def urls_of_applications(said):
    return [url for url in re.findall(r"http://\S+", said) if "/dashboard/#" not in url]


def fetch(url: str) -> str:
    """Looks for a name under localhost on this machine, as browsers do."""
    request = urllib.request.Request(
        re.sub(r"//[\w.]+\.localhost", "//127.0.0.1", url), headers={"Host": url.split("/")[2]}
    )
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=5) as answer:
        return answer.read().decode()


def manifest(kind: str, name: str, **spec: Any) -> dict[str, Any]:
    metadata = {"name": name, "labels": {"app": name.partition("-")[0]}}
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec}


def pod(name: str, node: str, container: dict[str, Any], **spec: Any) -> dict[str, Any]:
    containers = [{"name": "main", **container}]
    return manifest(
        "Pod", name, nodeName=node, terminationGracePeriodSeconds=1, containers=containers, **spec
    )


def service(name: str, port: int, target: Any, **spec: Any) -> dict[str, Any]:
    ports = [{"port": port, "targetPort": target}]
    return manifest("Service", name, selector={"app": name}, ports=ports, **spec)


NGINX = {"image": "nginx:1.29", "readinessProbe": {"httpGet": {"port": 80}, "periodSeconds": 1}}
HTTP = [{"name": "http", "containerPort": 8080}]
CLAIM = manifest(
    "PersistentVolumeClaim", "data", accessModes=["ReadWriteOnce"], resources={"requests": {"storage": "1Mi"}}
)
# Keeps its files to itself, as PostgreSQL does.
DATABASE = pod(
    "db-0",
    "",
    {
        "image": "redis:7",
        "command": [
            "sh",
            "-c",
            "mkdir -p -m 700 /kept/a /data/b; touch /kept/a/f /data/b/f; exec redis-server",
        ],
        "readinessProbe": {"tcpSocket": {"port": 6379}, "periodSeconds": 1},
        "volumeMounts": [{"name": "kept", "mountPath": "/kept"}],
    },
    volumes=[{"name": "kept", "persistentVolumeClaim": {"claimName": "data"}}],
    securityContext={"fsGroup": 2000},
    hostname="db-0",
    subdomain="db",
)


@dataclass
class Laptop:
    """The user's folder, and a cluster that runs there."""

    folder: Path
    server: str = ""
    said: str = ""

    def as_user(self, *words: str, equipped: bool = True) -> "subprocess.Popen[str]":
        through = (sys.executable, as_nobody.__file__, *["--equipped"] * equipped)
        return subprocess.Popen(
            [*through, sys.executable, "-P", "-c", ORCHESTRA, *words],
            cwd=self.folder, env=os.environ | {"TMPDIR": str(self.folder)}, stdout=subprocess.PIPE, text=True,
        )  # fmt: skip

    @contextmanager
    def up(self, manifests: list[dict[str, Any]], *flags: str, equipped: bool = True) -> Iterator[None]:
        port = free_port()
        self.server, self.said = f"127.0.0.1:{port}", ""
        listed = {"apiVersion": "v1", "kind": "List", "items": manifests}
        (self.folder / "all.json").write_text(json.dumps(listed))
        words = ("up", f"--port={port}", PATIENT, "--registries=registries.yaml", "-f", "all.json", *flags)
        with self.as_user(*words, equipped=equipped) as process:
            assert process.stdout is not None
            try:
                while "until Ctrl-C" not in self.said and (line := process.stdout.readline()):
                    print(line, end="")
                    self.said += line
                yield
            finally:
                process.send_signal(signal.SIGINT)
                self.said += process.stdout.read()
        assert process.returncode == 0, self.said

    def orchestra(self, *words: str) -> str:
        return run_in_process(f"--server={self.server}", *words).strip()

    def sh(self, name: str, script: str) -> str:
        return self.orchestra("exec", name, "--", "sh", "-c", script)

    def pods(self) -> dict[str, Any]:
        found = json.loads(self.orchestra("get", "pods", "-o", "json"))["items"]
        return {each["metadata"]["name"]: each["status"] for each in found}


def processes(*words: str) -> list[int]:
    """The processes of this file's namespace whose command line has all the words."""
    found = subprocess.run(
        ["ps", "-eww", "-o", "pid,args"], capture_output=True, text=True, check=True
    ).stdout
    return [int(line.split()[0]) for line in found.splitlines() if all(word in line for word in words)]


@pytest.fixture(scope="module")
def hub(tmp_path_factory: pytest.TempPathFactory) -> Iterator[images.Registry]:
    with images.registry(tmp_path_factory.mktemp("hub")) as found:
        for name, image in images.usual_images().items():
            if "nginx" in name or "redis" in name:
                found.push(name, *image)
        yield found


def new_laptop(folder: Path, hub: images.Registry) -> Laptop:
    (folder / "registries.yaml").write_text(hub.mirrors.read_text())
    os.chown(folder, as_nobody.NOBODY, as_nobody.NOBODY)
    return Laptop(folder)


@pytest.fixture(scope="module")
def laptop(tmp_path_factory: pytest.TempPathFactory, hub: images.Registry) -> Iterator[Laptop]:
    found = new_laptop(tmp_path_factory.mktemp("home"), hub)
    own = {"command": ["sh", "-c", "echo own > index.html; exec python3 -m http.server -b $HOST $PORT"]}
    manifests = [
        service("web", 80, 80, type="NodePort"),
        service("own", 8000, "http"),
        service("db", 6379, 6379, clusterIP="None"),
        pod("web-1", "n1", NGINX),
        pod("web-2", "n2", NGINX | {"ports": [{"containerPort": 80, "hostPort": 8088}]}),
        pod("own", "n1", own | {"ports": HTTP, "readinessProbe": {"tcpSocket": {"port": "http"}, "periodSeconds": 1}}),
        pod("other", "", {"image": "redis:7", "command": ["sleep", "1000"]}, securityContext={"runAsUser": 4711}),
        CLAIM,
        DATABASE,
    ]  # fmt: skip
    with found.up(manifests, "--agents=2"):
        yield found
    (data,) = found.folder.glob("orchestra-up-*")
    assert f"{data} stays, because volumes have data: delete it with `unshare" in found.said
    helpers = ("slirp4netns", "rootless.namespace_holder", "haproxy.cfg")
    until(lambda: [pid for each in helpers for pid in processes(each)], lambda left: not left)


@pytest.fixture(scope="module")
def local_port() -> Iterator[int]:
    """The port of a web server at the laptop's 127.0.0.1 and at OUTSIDE."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\nlaptop")

    subprocess.run(["ip", "address", "add", f"{OUTSIDE}/32", "dev", "lo"], check=True)
    with ThreadingHTTPServer(("", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield server.server_port
        server.shutdown()
    subprocess.run(["ip", "address", "delete", f"{OUTSIDE}/32", "dev", "lo"], check=True)


_SCRAPE = """import http.client, ssl, sys
account = "/var/run/secrets/kubernetes.io/serviceaccount"
tls = ssl.create_default_context(cafile=f"{account}/ca.crt")
for address in sys.argv[1:]:
    node = http.client.HTTPSConnection(address, 10250, context=tls)
    node.request("GET", "/metrics", headers={"Authorization": "Bearer " + open(f"{account}/token").read()})
    print(node.getresponse().read().decode().split(",")[0])
"""


@pytest.mark.exhaustive
def test_a_pod_reaches_the_kubelets_port_of_each_node(laptop: Laptop) -> None:
    nodes = json.loads(laptop.orchestra("get", "nodes", "-o", "json"))["items"]
    role = "node-role.kubernetes.io/control-plane"
    assert [role in each["metadata"]["labels"] for each in nodes] == [True, False]
    addresses = [each["status"]["addresses"][0]["address"] for each in nodes]
    # The sysctl puts a pod without an image into the pod network.
    sysctls = [{"name": "net.ipv4.tcp_syncookies", "value": "1"}]
    made = pod("scraper", "n1", {"command": ["sleep", "1000"]}, securityContext={"sysctls": sysctls})
    (laptop.folder / "scraper.json").write_text(json.dumps(made))
    laptop.orchestra("apply", "-f", str(laptop.folder / "scraper.json"), "--wait")
    assert laptop.pods()["scraper"]["podIP"].startswith("10.")
    said = laptop.orchestra("exec", "scraper", "--", "python3", "-c", _SCRAPE, *addresses)
    assert said.splitlines() == ["Forbidden (user=system:serviceaccount:default:default"] * 2
    laptop.orchestra("delete", "pod", "scraper")


def test_docker_options_work_or_are_reported(laptop: Laptop) -> None:
    options = {
        "user": "redis:nginx",
        "groupAdd": ["staff"],
        "init": True,
        "populate": ["seed"],
        "domainname": "example.test",
        "sysctls": {"net.core.somaxconn": "77"},
        "ulimits": {"nofile": [100, -1]},
        "tmpfs": [{"target": "/t", "uid": 5}],
        "devices": [{"source": "/dev/zero", "target": "/dev/z"}],
        "files": [{"target": "/key", "uid": 999, "gid": 7, "writable": True}],
    }
    container = {
        "image": "redis:7",
        "command": ["sh", "-c", "echo -n x >> /tmp/runs; exec sleep 1000"],
        "volumeMounts": [
            {"name": "seed", "mountPath": "/data"},
            {"name": "key", "mountPath": "/key", "subPath": "key"},
        ],
    }
    laptop.orchestra("create", "secret", "generic", "key", "--from-literal=key=a")
    secret = {"name": "key", "secret": {"secretName": "key", "defaultMode": 0o600}}
    made = pod("docker", "n1", container, volumes=[{"name": "seed", "emptyDir": {}}, secret])
    made["metadata"]["annotations"] = {"orchestra.dev/docker-options": json.dumps({"main": options})}
    (laptop.folder / "docker.json").write_text(json.dumps(made))
    laptop.orchestra("apply", "-f", str(laptop.folder / "docker.json"), "--wait")
    script = (
        "id -u; id -g; hostname -f; cat /proc/sys/net/core/somaxconn; ulimit -n; stat -c '%u %t' /data /t"
    )
    assert laptop.sh("docker", f"{script}; head -c 1 /dev/z | wc -c").splitlines() == [
        "999", "101", "docker.example.test", "77", "100", "999 0", "5 0", "1",
    ]  # fmt: skip
    assert laptop.sh("docker", "echo -n b >> /key; stat -c '%a %u:%g' /key").split() == ["600", "999:7"]
    laptop.orchestra("annotate", "pod", "docker", "orchestra.dev/restart-requested=1")
    until(lambda: laptop.pods()["docker"]["containerStatuses"][0], lambda s: s["restartCount"] and s["ready"])
    until(lambda: laptop.sh("docker", "cat /tmp/runs"), "xx".__eq__)
    assert laptop.sh("docker", "cat /key") == "ab"
    copy = ("exec", "docker", "--", "orchestra.dev/copy", "get", "/tmp/runs", "links", "any")
    assert "\0xx\0" in laptop.orchestra(*copy)
    requests = ("state.orchestra.dev/main=no-restart", "signal.orchestra.dev/main=SIGUSR1")
    laptop.orchestra("annotate", "pod", "docker", *requests)
    status = until(lambda: laptop.pods()["docker"]["containerStatuses"][0], lambda s: "waiting" in s["state"])
    assert status["lastState"]["terminated"]["exitCode"] == 138
    assert "\0xx\0" in laptop.orchestra(*copy)
    described = laptop.orchestra("describe", "pod", "docker")
    assert "Docker option groupAdd: it is ignored" in described
    assert "Docker option ulimits: nofile is only" in described
    laptop.orchestra("delete", "pod", "docker")
    assert not list(laptop.folder.glob("*/n1/pods/default_docker_*"))


def test_nginx_answers_where_up_says_and_at_its_host_port(laptop: Laptop) -> None:
    assert "images" not in laptop.said
    urls = urls_of_applications(laptop.said)
    urls.remove(OWN_URL)
    assert fetch(OWN_URL) == "own\n"
    assert "http://web.localhost:8080" in urls
    urls.append(f"http://{laptop.pods()['web-2']['hostIP']}:8088")
    assert [fetch(url) for url in urls] == [WELCOME] * 4


def test_a_pod_reaches_the_endpoint_of_the_api_but_no_other_port_there(
    laptop: Laptop, local_port: int
) -> None:
    paths = "jsonpath={.subsets[0].addresses[0].ip} {.subsets[0].ports[0].port}"
    host, port = laptop.orchestra("get", "endpoints", "kubernetes", "-o", paths).split()
    script = f"for port in {port} {local_port}; do nc -w 1 {host} $port </dev/null && echo $port; done; true"
    assert laptop.sh("web-1", script) == port


def test_images_have_their_users_and_owners(laptop: Laptop) -> None:
    assert "nginx" in laptop.sh("web-1", "ps -o user").split()
    assert laptop.sh("other", "id -u") == "4711"
    found = laptop.sh("db-0", "id -u; id -G; stat -c %u:%g /data /kept/a /etc/passwd").splitlines()
    assert found == ["999", "998 50 2000", "999:999", "999:2000", "0:0"]
    (folder,) = laptop.folder.glob("orchestra-up-*/n?/volumes/*/data/a")
    assert folder.stat().st_uid == as_nobody.FIRST_ID + 998


def test_debugging_a_node_shows_its_files(laptop: Laptop) -> None:
    for image in ((), ("--image=redis:7",)):
        words = ("debug", "node/n1", "--attach", *image, "--", "sh", "-c", "echo /host/pro[c]")
        assert laptop.orchestra(*words) == "/host/proc"


def test_files_are_copied_into_a_container_that_has_one_id(tmp_path: Path, hub: images.Registry) -> None:
    laptop, source = new_laptop(tmp_path, hub), tmp_path / "source"
    source.write_text("copied")
    os.chown(source, as_nobody.NOBODY, as_nobody.NOBODY)
    with laptop.up([pod("own", "n1", {"command": ["sleep", "1000"]})], "--agents=1", equipped=False):
        until(laptop.pods, lambda pods: pods["own"]["phase"] == "Running")
        laptop.orchestra("cp", str(source), "own:/tmp/ours")
        assert laptop.sh("own", "cat /tmp/ours") == "copied"
        # This is what `kubectl cp` runs.
        archive = subprocess.run(["tar", "-cf-", "source"], cwd=tmp_path, capture_output=True, check=True)
        unpack = ("exec", "-i", "own", "--", "tar", "-xmf", "-", "-C", "/tmp")
        command = (sys.executable, as_nobody.__file__, sys.executable, "-P", "-c", ORCHESTRA)
        subprocess.run(
            [*command, f"--server={laptop.server}", *unpack], cwd=tmp_path, input=archive.stdout, check=True
        )
        assert laptop.sh("own", "cat /tmp/source") == "copied"


async def test_a_node_probes_services_in_both_networks(laptop: Laptop) -> None:
    targets = [
        ProbeTarget(namespace="default", service=name, port=port, path=path)
        for name, port, path in (("web", 80, "/"), ("own", 8000, "/"), ("db", 6379, ""))
    ]
    async with patient_client(laptop.server) as client:
        probe = await client.faults.start_probe("n2", targets, 3600)
        await waiting.until(
            lambda: client.faults.read_probe(probe), lambda now: all(it.requests > it.failed for it in now)
        )
        await client.faults.read_probe(probe, stop=True)


def test_a_pod_wakes_a_sleeping_workload(laptop: Laptop) -> None:
    template = {"metadata": {"labels": {"app": "lazy"}}, "spec": {"containers": [{"name": "main", **NGINX}]}}
    lazy = manifest("Deployment", "lazy", selector={"matchLabels": {"app": "lazy"}}, template=template)
    lazy["apiVersion"], lazy["metadata"]["annotations"] = "apps/v1", {"orchestra.dev/sleep-after": "200ms"}
    path = laptop.folder / "lazy.json"
    path.write_text(
        json.dumps({"apiVersion": "v1", "kind": "List", "items": [service("lazy", 80, 80), lazy]})
    )
    laptop.orchestra("apply", "-f", str(path))
    until(lambda: laptop.orchestra("get", "deploy", "lazy", "-o", "jsonpath={.spec.replicas}") == "0")
    assert laptop.sh("web-1", "wget -qO- lazy") == WELCOME
    laptop.orchestra("delete", "-f", str(path))
    until(laptop.pods, lambda pods: not any(name.startswith("lazy") for name in pods))


def test_a_pod_reaches_pods_services_the_masters_and_the_outside(laptop: Laptop, local_port: int) -> None:
    pods = laptop.pods()
    hosts = [pods["web-1"]["podIP"], pods["web-2"]["podIP"], "web", "$WEB_SERVICE_HOST", "own:8000"]
    script = f"for host in {' '.join(hosts)} {OUTSIDE}:{local_port}; do echo $(wget -qO- http://$host); done"
    assert laptop.sh("other", script).splitlines() == [WELCOME] * 4 + ["own", "laptop"]
    # It is the masters who answer, and they do not take the pod for their user.
    asked = laptop.sh("other", "wget -qO- http://kubernetes.default:443/api/v1/secrets 2>&1; true")
    assert "401" in asked


def test_a_pod_with_an_image_does_not_reach_the_laptops_localhost(laptop: Laptop, local_port: int) -> None:
    hosts = "127.0.0.1 169.254.79.2"
    script = f"for host in {hosts}; do timeout 1 wget -qO- http://$host:{local_port} 2>/dev/null; done; true"
    assert laptop.sh("other", script) == ""


def create(laptop: Laptop, *manifests: dict[str, Any], verb: str = "create") -> None:
    (laptop.folder / "more.json").write_text(
        json.dumps({"apiVersion": "v1", "kind": "List", "items": manifests})
    )
    laptop.orchestra(verb, "-f", str(laptop.folder / "more.json"))


def policy(name: str, **spec: Any) -> dict[str, Any]:
    made = manifest("NetworkPolicy", name, podSelector={"matchLabels": {"app": name}}, **spec)
    return made | {"apiVersion": "networking.k8s.io/v1"}


def test_a_policy_holds_for_other_machines_at_published_ports(laptop: Laptop) -> None:
    def answers(port: int) -> bool:
        command = ["ip", "netns", "exec", neighbour, sys.executable, "-c", _FETCH.replace("=5", "=1")]
        return not subprocess.run(
            [*command, f"http://192.168.77.1:{port}"], capture_output=True, check=False
        ).returncode

    def admit(cidr: str) -> dict[str, Any]:
        return policy("shop", ingress=[{"from": [{"ipBlock": {"cidr": cidr}}]}])

    neighbour = f"neighbour-{os.getpid()}"
    run_ip([f"netns add {neighbour}", f"link add lan type veth peer name eth0 netns {neighbour}"])
    run_ip(["address add 192.168.77.1/28 dev lan", "link set lan up"])
    run_ip(["address add 192.168.77.2/28 dev eth0", "link set eth0 up"], neighbour)
    # One node serves the laptop's address, so it reaches one of the pods as that of another node.
    objects = [
        pod(
            "shop-1",
            "n1",
            NGINX | {"ports": [{"containerPort": 80, "hostPort": 8091, "hostIP": "192.168.77.1"}]},
        ),
        pod("shop-2", "n2", NGINX),
        service("shop", 8090, 80, type="LoadBalancer", loadBalancerClass=HOST_PORTS_CLASS),
    ]
    try:
        create(laptop, *objects, admit("192.168.77.2/32"))
        laptop.orchestra("wait", "--for=condition=Ready", "--timeout=120s", "pod/shop-1", "pod/shop-2")
        until(lambda: answers(8090) and answers(8091))
        create(laptop, *objects, policy("shop", ingress=[]), verb="apply")
        until(lambda: not any(map(answers, (8091, 8090, 8090))))
        assert fetch("http://192.168.77.1:8091") == WELCOME
    finally:
        laptop.orchestra("delete", "-f", str(laptop.folder / "more.json"))
        run_ip(["link delete lan", f"netns delete {neighbour}"])


def test_a_policy_brings_an_own_program_into_the_pod_network_and_holds_there(laptop: Laptop) -> None:
    create(laptop, pod("early", "n1", {"command": ["sleep", "1000"]}))
    laptop.orchestra("wait", "--for=condition=Ready", "--timeout=120s", "pod/early")
    # On most machines, so many elements do not fit an ordinary user's socket at once.
    blocks = [{"ipBlock": {"cidr": f"fd77:{at:x}::/48"}} for at in range(9000)]
    rules = [{"from": [{"podSelector": {"matchLabels": {"app": "other"}}}, *blocks]}]
    server = {"command": ["sh", "-c", "echo closed > index.html; exec python3 -m http.server 8080"]}
    create(laptop, policy("closed", ingress=rules), pod("closed", "n1", server), policy("early"))
    try:
        ask = f"timeout 1 wget -qO- http://{until(lambda: laptop.pods()['closed']['podIP'])}:8080; true"
        until(lambda: laptop.sh("other", ask), lambda found: found == "closed")
        assert [laptop.sh(name, ask) for name in ("web-1", "web-2")] == ["", ""]
        until(
            lambda: laptop.orchestra("describe", "pod", "closed"),
            lambda found: "from pod default/web-2 (" in found,
        )
        until(
            lambda: laptop.pods()["early"],
            lambda it: it["phase"] == "Running" and it["podIP"] != it["hostIP"],
        )
    finally:
        laptop.orchestra("delete", "pod", "early")
        laptop.orchestra("delete", "-f", str(laptop.folder / "more.json"))


def test_own_programs_stay_in_the_laptops_network_and_reach_images(laptop: Laptop, local_port: int) -> None:
    laptop.orchestra("push", str(EXAMPLES / "app"), "app:1")
    laptop.orchestra("run", "pushed", "--image=app:1", f"--env=PORT={free_port()}")
    laptop.orchestra("wait", "--for=condition=Ready", "--timeout=120s", "pod/pushed")
    for name in ("own", "pushed"):
        urls = (f"127.0.0.1:{local_port}", "$WEB_SERVICE_HOST:$WEB_SERVICE_PORT")
        script = "; ".join(f"python3 -c '{_FETCH}' http://{url}" for url in urls)
        assert laptop.sh(name, script).splitlines() == ["laptop", WELCOME]
    ping = 'import socket; link = socket.create_connection(("db-0.db", 6379), 5); link.send(b"ping\\n"); print(link.recv(1))'
    # Redis refuses strangers with "-DENIED".
    until(lambda: laptop.sh("own", f"python3 -c '{ping}'"), lambda said: said in ("b'+'", "b'-'"))


def test_an_ingress_leads_from_localhost_to_both_networks(laptop: Laptop) -> None:
    def ingress(name: str, port: int) -> dict[str, Any]:
        backend = {"service": {"name": name, "port": {"number": port}}}
        http = {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}
        found = manifest("Ingress", name, rules=[{"host": f"{name}.localhost", "http": http}])
        return found | {"apiVersion": "networking.k8s.io/v1"}

    def ask(host: str, port: int = 8080) -> tuple[str, str | None]:
        secure = partial(HTTPSConnection, context=ssl._create_unverified_context())
        with closing((HTTPConnection if port == 8080 else secure)("127.0.0.1", port, timeout=5)) as link:
            link.request("GET", "/", headers={"Host": host})
            answer = link.getresponse()
            return answer.read().decode(), answer.getheader("location")

    web, own = ingress("web", 80), ingress("own", 8000)
    web["metadata"]["annotations"] = {"nginx.ingress.kubernetes.io/force-ssl-redirect": "true"}
    (file := laptop.folder / "ingresses.yaml").write_text(f"{json.dumps(web)}\n---\n{json.dumps(own)}")
    laptop.orchestra("apply", "-f", str(file))
    try:
        until(lambda: ask("web.localhost:8080")[1], lambda found: found == "https://web.localhost:8443/")
        assert ask("own.localhost:8080") == ("own\n", None)
        # So a client asks that a router has sent here from port 80.
        assert ask("web.localhost")[1] == "https://web.localhost/"
        assert ask("web.localhost:8443", 8443) == (WELCOME, None)
    finally:
        laptop.orchestra("delete", "-f", str(file))
    until(lambda: ask("web.localhost:8080"), lambda answer: answer == (WELCOME, None))


def test_port_forward(laptop: Laptop) -> None:
    port = free_port()
    words = [
        sys.executable,
        "-c",
        ORCHESTRA,
        f"--server={laptop.server}",
        "port-forward",
        "web-1",
        f"{port}:80",
    ]
    with subprocess.Popen(words, stdout=subprocess.DEVNULL) as forwarder:
        try:
            assert until(lambda: fetch(f"http://127.0.0.1:{port}")) == WELCOME
        finally:
            forwarder.terminate()


def test_pods_outlive_agents_and_the_processes_of_their_network(laptop: Laptop, local_port: int) -> None:
    before = {name: laptop.pods()[name]["containerStatuses"][0]["containerID"] for name in ("web-1", "web-2")}
    script = f"timeout 2 wget -qO- http://web && timeout 2 wget -qO- http://{OUTSIDE}:{local_port}"
    for words in (("agent --name", "--with-parent"), ("slirp4netns",), ("rootless.namespace_holder",)):
        victims = processes(*words)
        assert victims
        for pid in victims:
            os.kill(pid, signal.SIGKILL)
        until(lambda: laptop.sh("other", script), lambda said: said == f"{WELCOME}laptop")
    for url in urls_of_applications(laptop.said):
        assert until(lambda url=url: fetch(url)) == ("own\n" if url == OWN_URL else WELCOME)
    after = laptop.pods()
    assert before == {name: after[name]["containerStatuses"][0]["containerID"] for name in before}


@pytest.mark.exhaustive
def test_layers_of_one_id_get_their_owners_and_a_reset_removes_all(
    tmp_path: Path, hub: images.Registry
) -> None:
    laptop = new_laptop(tmp_path, hub)
    script = "mkdir -m 700 /data/own; touch /data/own/file; exec sleep 1000"
    flags = ("--agents=1", "--data-dir=cluster")
    marker = tmp_path / "cluster/n1/images/id-maps"
    for name, equipped, owner in (("old", False, "0"), ("kept", True, "0"), ("new", True, "999")):
        if name == "kept":
            # So 0.4.0 leaves its images, which stay as they are.
            marker.rename(tmp_path / "marker")
        elif name == "new":
            (tmp_path / "marker").rename(marker)
        manifests = [pod(name, "n1", {"image": "redis:7", "command": ["sh", "-c", script]})]
        with laptop.up(manifests, *flags, equipped=equipped):
            assert laptop.said.count("sudo usermod --add-subuids") == (not equipped)
            assert ("orchestra image prune" in laptop.said) == (name == "kept")
            assert laptop.sh(name, "stat -c %u /data") == owner
    with laptop.as_user("agent", "--reset", "--data-dir=cluster/n1") as reset:
        reset.communicate()
    assert not (tmp_path / "cluster/n1").exists()
