"""What a node on Arm has to do. Each step starts from what the one before has left, and returns what it saw."""

import hashlib
import json
import urllib.request
from pathlib import Path

from scripts.harness.tour import NODE_PORT, expect
from scripts.virtual.arm_node import ArmNode
from tests.images import Link, layer

MIB = 1 << 20
IMAGE = "box:1"
_PROGRAMS = ("cat", "echo", "head", "httpd", "mknod", "nslookup", "sh", "uname", "wget")
# Takes memory until it is killed, and prints the machine's available memory in KiB after each allocation.
_LEAK = """
taken = []
while True:
    taken.append(b"x" * (4 << 20))
    print(open("/proc/meminfo").read().partition("MemAvailable:")[2].split()[0], flush=True)
"""
# The agent reserves 75 MiB on this machine. The kernel's figure for the available memory is an estimate.
_AVAILABLE_MIB_MIN = 40


def _field(node: ArmNode, name: str, path: str) -> str:
    return node.orchestra("get", name, "-o", f"jsonpath={{{path}}}", check=False)


def _condition(node: ArmNode, name: str, field: str = "status") -> str:
    return _field(node, "node/pi", f'.status.conditions[?(@.type=="{name}")].{field}')


def _run(
    node: ArmNode, name: str, container: dict[str, object], namespace: str = "default", **spec_fields: str
) -> tuple[str, str]:
    """Runs a pod to its end. Returns the reason for that, and its output."""
    spec = {"restartPolicy": "Never", "containers": [{"name": "main", **container}], **spec_fields}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    node.orchestra("apply", "-n", namespace, "-f", "-", stdin=json.dumps(pod))
    path = "jsonpath={.status.containerStatuses[0].state.terminated.reason}"

    def reason() -> str:
        return node.orchestra("get", "pod", name, "-n", namespace, "-o", path, check=False)

    node.until(f"the pod {name} does not end", reason)
    return reason(), node.through_agent("logs", name, "-n", namespace)


def _exec(node: ArmNode, script: str) -> str:
    return node.through_agent("exec", "deployment/web", "--", "sh", "-c", script)


def _expect_memory_limit(node: ArmNode, name: str) -> None:
    limits = {"limits": {"memory": "64Mi"}}
    threads = (
        "import threading, time; [threading.Thread(target=time.sleep, args=[1]).start() for _ in range(40)]"
    )
    greedy = "import time; taken = b'x' * (200 << 20); time.sleep(600)"
    for kind, code, wanted in (("modest", threads, "Completed"), ("greedy", greedy, "OOMKilled")):
        ended = _run(node, f"{name}-{kind}", {"command": ["python3", "-c", code], "resources": limits})
        expect(ended[0] == wanted, f"a {kind} program has ended as {ended}")


def joins(node: ArmNode) -> str:
    """Join"""
    node.start_master()
    node.power_on()
    node.until("the node has no pod network", lambda: _condition(node, "PodNetwork") == "True")
    code = "import os; print(os.uname().machine, os.sysconf('SC_PAGE_SIZE'), os.uname().release)"
    said = _run(node, "facts", {"command": ["python3", "-c", code]})[1]
    expect(said.startswith("aarch64 16384 "), f"the machine, its pages and its kernel are: {said}")
    return f"a pod runs on {said}"


def pulls(node: ArmNode) -> str:
    """Pull"""
    links = {f"bin/{name}": Link("busybox") for name in _PROGRAMS}
    files = layer({"bin/busybox": node.image / "busybox", "www/index.html": "from Arm", **links})
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(files).hexdigest()}"]}
    config = {"architecture": "arm64", "os": "linux", "config": {"Env": ["PATH=/bin"]}, "rootfs": rootfs}
    listed = [{"Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"]}]
    (node.folder / "layer.tar").write_bytes(files)
    entries = {"manifest.json": json.dumps(listed), "config.json": json.dumps(config)}
    (node.folder / "image.tar").write_bytes(layer({**entries, "layer.tar": node.folder / "layer.tar"}))
    node.orchestra("push", str(node.folder / "image.tar"), IMAGE)
    node.orchestra("apply", "-f", str(Path(__file__).with_name("arm_web.yaml")))
    node.orchestra("rollout", "status", "deployment/web", "--timeout=15m")
    return "a server runs in an image from the master's registry, and passes its probe"


def executes(node: ArmNode) -> str:
    """exec"""
    said = node.through_agent(
        "exec", "-i", "deployment/web", "--", "sh", stdin="uname -m; cat /www/index.html"
    )
    expect(said.split("\n") == ["aarch64", "from Arm"], f"the shell says: {said}")
    return "a shell in the image reads its input and answers"


def serves(node: ArmNode) -> str:
    """Services and DNS"""
    address = _field(node, "service/web", ".spec.clusterIP")
    said = _exec(node, "nslookup -type=a web.default.svc.cluster.local")
    expect(address in said.split(), f"DNS does not give {address}: {said}")
    code = "import urllib.request; print(urllib.request.urlopen('http://web/').read().decode())"
    said = _run(node, "caller", {"command": ["python3", "-c", code]})[1]
    expect(said == "from Arm", f"another pod gets: {said}")
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with direct.open(f"http://127.0.0.1:{NODE_PORT}/", timeout=60) as answer:
            said = answer.read().decode()
    except OSError as error:
        said = str(error)
    expect(said == "from Arm", f"the node port gives: {said}")
    return "another pod reaches it by its name and cluster IP, and this machine by its node port"


def limits(node: ArmNode) -> str:
    """Limits"""
    expect(_condition(node, "LimitsEnforced") == "True", _condition(node, "LimitsEnforced", "message"))
    _expect_memory_limit(node, "limited")
    return "control groups of version 2 let 40 threads run in 64Mi, and end 200 MiB as OOMKilled"


def confines(node: ArmNode) -> str:
    """Pod Security"""
    node.orchestra("create", "namespace", "guests")
    node.orchestra("label", "namespace", "guests", "pod-security.kubernetes.io/enforce=baseline")
    # The guest's second disk.
    script = "mknod /disk b $(tr : ' ' </sys/block/vdb/dev) && head -c 1 /disk >/dev/null && echo opened"
    resources = {"limits": {"memory": "64Mi"}}
    container = {
        "command": ["sh", "-c", f"{script}; ls /opt/join; cat /sys/fs/cgroup/memory.max"],
        "resources": resources,
    }
    plain = {"securityContext": {"capabilities": {"add": ["MKNOD"]}}}
    said = _run(node, "guest", container | plain, "guests")[1]
    wanted = ("/disk: Operation not permitted", "/opt/join: No such file", str(64 * MIB))
    expect(all(each in said for each in wanted) and "mknod" not in said, f"a confined pod says: {said}")
    said = _run(node, "trusted", container | {"securityContext": {"privileged": True}})[1]
    expect("opened" in said, f"a privileged pod says: {said}")
    return "a baseline pod opens neither the node's disk nor its files, and a privileged pod opens the disk"


def keeps_memory_reserve(node: ArmNode) -> str:
    """A pod without a limit leaks memory"""
    container: dict[str, object] = {"command": ["python3", "-c", _LEAK]}
    # The agent does not evict a critical pod, so only the limit of all pods can keep the reserve.
    reason, output = _run(node, "leak", container, priorityClassName="system-cluster-critical")
    expect(reason == "OOMKilled", f"the pod has ended as {reason}, with the output: {output}")
    available = [int(line) // 1024 for line in output.splitlines() if line.isdigit()]
    expect(min(available) >= _AVAILABLE_MIB_MIN, f"the pod has left only {min(available)} MiB available")
    return f"the pod ends as {reason}, and at least {min(available)} MiB stay available"


def boots_as_a_pi(node: ArmNode) -> str:
    """A power cut, and a boot without the memory controller"""
    node.power_on("cgroup_disable=memory")
    node.until("the node does not miss its controller", lambda: _condition(node, "LimitsEnforced") == "False")
    _expect_memory_limit(node, "measured")
    node.orchestra("rollout", "status", "deployment/web", "--timeout=15m")
    return "the node says so, and holds the same limits"


STEPS = (joins, pulls, executes, serves, limits, confines, keeps_memory_reserve, boots_as_a_pi)
