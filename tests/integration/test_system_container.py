"""A master and an agent that run as root of an unprivileged system container."""

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from orchestra.features.drbd.hosts import mirror_problems
from orchestra.hosts.doctor.between_hosts import ExaminedHost
from orchestra.hosts.doctor.facts import parse_facts
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.doctor.script import FACTS_SCRIPT
from orchestra.hosts.fleet.preflight import installation_problems
from tests.images import registry, usual_images
from tests.integration.clusters import PATIENT, PATIENT_COMMAND
from tests.integration.netns_cluster import ORCHESTRA
from tests.integration.system_container import ADDRESS, HOST_ADDRESS, system_container
from tests.needs import needs, needs_pod_network, needs_root
from tests.waiting import until_blocking

pytestmark = [needs_root, needs_pod_network]

COMMAND = (sys.executable, "-P", "-c", ORCHESTRA)
SITE = """
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  containers: [{name: web, image: "nginx:1.29"}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, nodePort: 30080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, annotations: {orchestra.dev/certificate: cluster}}
spec:
  tls: [{hosts: [web.internal], secretName: web-tls}]
  rules:
  - host: web.internal
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: redis}
spec:
  securityContext: {fsGroup: 50, sysctls: [{name: kernel.shm_rmid_forced, value: "1"}]}
  containers:
  - name: redis
    image: redis:7
    resources: {limits: {memory: 64Mi}}
    volumeMounts: [{name: data, mountPath: /kept}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: v1
kind: Pod
metadata: {name: high-id}
spec:
  securityContext: {runAsUser: 100000, fsGroup: 100000}
  containers: [{name: main, image: "redis:7"}]
---
apiVersion: v1
kind: Pod
metadata: {name: own-users}
spec:
  hostUsers: false
  nodeName: box
  containers: [{name: main, image: "redis:7"}]
"""


@pytest.fixture
def inside(tmp_path: Path) -> Iterator[list[str]]:
    with system_container(tmp_path) as words:
        yield words


def run(*words: str, stdin: str = "") -> str:
    return subprocess.run(words, input=stdin, stdout=subprocess.PIPE, text=True, check=True).stdout


def many_services(count: int) -> str:
    """Their rules do not fit into the netlink buffer that nft gets in a user namespace."""
    spec = {"ports": [{"name": f"p{port}", "port": port} for port in range(1, 101)]}
    services = [
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": f"s{number}"}, "spec": spec}
        for number in range(count)
    ]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": services})


@needs("haproxy", "curl")
def test_a_node_runs_ordinary_images_and_cleans_up(inside: list[str], tmp_path: Path) -> None:
    def orchestra(*words: str, stdin: str = "") -> str:
        return run(*inside, *COMMAND, PATIENT_COMMAND, *words, stdin=stdin)

    def in_redis(script: str) -> str:
        return orchestra("exec", "redis", "--", "sh", "-ec", script)

    def eventually(look, text: str) -> None:
        until_blocking(look, lambda seen: text in seen, retry_on=subprocess.CalledProcessError)

    def check_served() -> None:
        eventually(lambda: in_redis("timeout 5 wget -qO- http://web"), "Welcome")
        https = ["-k", "--resolve", f"web.internal:443:{ADDRESS}", "https://web.internal"]
        for words in ([f"http://{ADDRESS}:30080"], https):
            eventually(lambda words=words: run("curl", "-sm5", "--noproxy", "*", *words), "Welcome")

    def start(role: str, *flags: str) -> subprocess.Popen[bytes]:
        return subprocess.Popen([*inside, *COMMAND, role, f"--data-dir={role}", *flags])

    def kill(role: str) -> None:
        """Kills the child of nsenter."""
        pid = daemons[role].pid
        os.kill(int(Path(f"/proc/{pid}/task/{pid}/children").read_text()), 9)
        daemons[role].wait()

    with registry(tmp_path, host=HOST_ADDRESS) as images:
        for name, (layers, config) in usual_images().items():
            if name in ("library/nginx:1.29", "library/redis:7"):
                images.push(name, layers, config)
        agent_flags = ("--name=box", f"--address={ADDRESS}", f"--registries={images.mirrors}")
        daemons = {"master": start("master", PATIENT), "agent": start("agent", *agent_flags)}
        eventually(lambda: orchestra("get", "nodes"), " Ready")
        orchestra("apply", "-f", "-", stdin=SITE)
        check_served()
        assert in_redis("touch /kept/file; stat -c %u:%g /data /kept/file").split() == ["999:999", "999:50"]
        assert in_redis("cat /proc/sys/kernel/shm_rmid_forced") == "1\n"
        limit = "cat /sys/fs/cgroup/memory.max 2>/dev/null || cat /sys/fs/cgroup/memory/memory.limit_in_bytes"
        assert int(in_redis(limit)) == 64 << 20
        assert "GET / " in orchestra("logs", "web")
        eventually(lambda: orchestra("describe", "pod", "high-id"), "the id 100000 does not exist")
        eventually(lambda: orchestra("describe", "pod", "own-users"), "unprivileged container")

        kill("agent")
        orchestra("apply", "-f", "-", stdin=many_services(24))
        daemons["agent"] = start("agent", *agent_flags)
        last_ip = orchestra("get", "service", "s9", "-o", "jsonpath={.spec.clusterIP}")
        eventually(lambda: run(*inside, "nft", "list", "ruleset"), f"{last_ip} ")
        check_served()
        assert orchestra("get", "pod", "redis", "-o", "jsonpath={..restartCount}") == "0"

    kill("agent")
    run(*inside, *COMMAND, "agent", "--data-dir=agent", "--name=box", "--reset")
    kill("master")
    assert run(*inside, "nft", "list", "tables") == ""
    assert "orch" not in run(*inside, "ip", "link")
    assert "nginx\n" not in run(*inside, "sh", "-c", "cat /proc/[0-9]*/comm || true")


def test_the_checks_know_a_container_and_whether_it_may_nest(inside: list[str]) -> None:
    def problems(*through: str) -> str:
        facts = parse_facts(run(*inside, *through, "sh", "-c", FACTS_SCRIPT, "sh", ""), 0, 0)
        host = ExaminedHost("box", ADDRESS, facts, MachinePurpose())
        return "\n".join(map(str, (*installation_problems(host), *mirror_problems(facts, host.purpose))))

    assert "a container cannot use DRBD" in problems()
    assert "nesting" not in problems()
    # Like AppArmor in a container without nesting, this makes mounting fail.
    assert "security.nesting=true" in problems("setpriv", "--bounding-set=-sys_admin")


@pytest.mark.parametrize(
    ("unshare", "owned"),
    [
        ("", "True True"),
        ("unshare -r", "False False"),
        ("unshare -rn", "True False"),
        ("unshare -rm", "False False"),
        ("setpriv --bounding-set=-net_admin", "False True"),
    ],
)
def test_root_owns_only_the_namespaces_of_its_user_namespace(inside: list[str], unshare: str, owned: str):
    program = "from orchestra_agent.node.user_ids import *; print(owns_network(), syscalls.owns_mounts())"
    assert run(*inside, *unshare.split(), sys.executable, "-P", "-c", program).strip() == owned
    if unshare.startswith("unshare"):
        assert run(*unshare.split(), sys.executable, "-P", "-c", program).strip() == owned
