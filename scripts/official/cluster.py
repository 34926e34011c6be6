"""The cluster under test: masters, a registry, and nodes that are each like a machine of their own.

It is made inside the caller's network and mount namespaces, which have no way out.
"""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path

from scripts.official import images

LAN = "192.168.77"
REGISTRY = f"{LAN}.1:5000"
# Addresses for load balancers. Only a suite that needs them gets them.
POOL = f"{LAN}.128/26"
NODES = 2
_ZONES = 3
_START_SECONDS = 120
_STOP_SECONDS = 60
_ORCHESTRA = str(Path(sys.executable).with_name("orchestra"))


class NotStarted(Exception):
    """The cluster has not come up. The message says what was missing."""


class Terminated(KeyboardInterrupt):
    """The process has received SIGTERM. Unlike with Ctrl-C, its child processes have received no signal."""


def raise_on_sigterm() -> None:
    """Makes SIGTERM raise Terminated, so that the caller stops its cluster before it exits."""

    def handle(*_: object) -> None:
        # A second signal must not interrupt the clean-up. Child processes would inherit SIG_IGN.
        signal.signal(signal.SIGTERM, lambda *_: None)
        raise Terminated

    signal.signal(signal.SIGTERM, handle)


def _ip(*lines: str, inside: str = "") -> None:
    place = ("-n", inside) if inside else ()
    subprocess.run(["ip", *place, "-batch", "-"], input="\n".join(lines), text=True, check=True)


def _said(*words: str) -> str:
    """Returns what a program prints, or "" if it fails."""
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    return "" if done.returncode else done.stdout.strip()


def _until(what: str, look: Callable[[], object]) -> object:
    deadline = time.monotonic() + _START_SECONDS
    while not (found := look()):
        if time.monotonic() > deadline:
            raise NotStarted(f"{what} after {_START_SECONDS} s")
        time.sleep(0.3)
    return found


@contextmanager
def running(log: Path, *words: object) -> Iterator[None]:
    """Runs a program during the `with` block."""
    with log.open("wb") as file:
        process = subprocess.Popen(
            list(map(str, words)), stdin=subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=True
        )
    try:
        yield
    finally:
        process.terminate()
        try:
            process.wait(_STOP_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


@contextmanager
def cluster(
    work: Path,
    logs: Path,
    masters: int,
    provide: Callable[[str], None] = images.provide,
    *flags: str,
    node_flags: Sequence[str] = (),
    nodes: int = NODES,
    storage: Path | None = None,
    run_program: Callable[..., AbstractContextManager[None]] = running,
) -> Iterator[Path]:
    """Runs the cluster, and yields an administrator's kubeconfig. Raises: NotStarted.

    `provide` pushes the suite's images to the registry at an address. `storage` is the registry's folder,
    if it is not the usual one. The masters get `flags`, and the agents `node_flags`. The nodes are spread
    over up to three zones. `run_program` replaces `running` for a caller that restarts the programs.
    """
    with ExitStack() as stack:

        def start(name: str, *words: object) -> None:
            stack.enter_context(run_program(logs / f"{name}.log", *words))

        _make_network(work, masters)
        start_registry(work, storage or images.STORAGE, start, REGISTRY)
        provide(REGISTRY)
        hosts = [f"{LAN}.{number}" for number in range(1, masters + 1)]
        join = start_masters(work, hosts, start, flags)
        for number in range(1, nodes + 1):
            start_agent(work, number, connect_node(number), join, start, node_flags)
        wait_for_nodes(nodes)
        yield write_kubeconfig(work, hosts[0])


def wait_for_nodes(count: int) -> None:
    """Waits until so many nodes are ready. Raises: NotStarted."""
    _until("the nodes are not ready", lambda: _said(_ORCHESTRA, "get", "nodes").count(" Ready ") == count)


def hide_machine_network(work: Path) -> None:
    """Covers this machine's named network namespaces and its DNS servers, in the caller's mount namespace."""
    subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "netns", "/run/netns"], check=True)
    (work / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    subprocess.run(["mount", "--bind", work / "resolv.conf", "/etc/resolv.conf"], check=True)


def _make_network(work: Path, masters: int) -> None:
    hide_machine_network(work)
    addresses = (f"address add {LAN}.{number}/24 dev lan" for number in range(1, masters + 1))
    _ip("link set lo up", "link add lan address 02:00:00:00:77:01 up type bridge", *addresses)


def start_registry(work: Path, folder: Path, start: Callable[..., None], address: str) -> None:
    """Starts a registry, at HOST:PORT, that the nodes ask in place of every other."""
    storage = {"filesystem": {"rootdirectory": str(folder)}}
    settings = {"version": "0.1", "log": {"level": "error"}, "http": {"addr": address}, "storage": storage}
    (work / "registry.yaml").write_text(json.dumps(settings))
    start("registry", "docker-registry", "serve", work / "registry.yaml")
    _until("the registry does not answer", lambda: _said("curl", "-sf", f"http://{address}/v2/"))
    mirrors = {
        "mirrors": {"*": {"endpoint": [f"http://{address}"]}},
        "disable-default-registry-endpoint": True,
    }
    (work / "registries.yaml").write_text(json.dumps(mirrors))


def start_masters(
    work: Path, addresses: Sequence[str], start: Callable[..., None], further: Sequence[str]
) -> str:
    """Starts a master on each address of this thread's network namespace, and returns a join string."""
    hosts = {f"m{number}": address for number, address in enumerate(addresses, 1)}
    peers = ",".join(f"{name}={host}:7071" for name, host in hosts.items())
    together = ("--initial-cluster", peers, "--token", os.urandom(16).hex()) if len(hosts) > 1 else ()
    for name, host in hosts.items():
        flags = ("--name", name, "--listen", f"{host}:7070", "--data-dir", work / name)
        start(name, _ORCHESTRA, "master", *flags, *together, *further)
    os.environ["ORCHESTRA_SERVER"] = ",".join(f"{host}:7070" for host in hosts.values())
    return str(_until("no master answers", lambda: _said(_ORCHESTRA, "token", "create")))


def connect_node(number: int) -> str:
    """Creates a node's network namespace with a link to the others, and returns the namespace's path."""
    name = f"n{number}"
    _ip(f"netns add {name}", f"link add {name} up master lan type veth peer eth0 netns {name}")
    cable = (
        f"link set eth0 address 02:00:00:00:77:{10 + number:02x} up",
        f"address add {LAN}.{10 + number}/24 dev eth0",
        f"route add default via {LAN}.1",
    )
    _ip("link set lo up", *cable, inside=name)
    return f"/run/netns/{name}"


def start_agent(
    work: Path, number: int, namespace: str, join: str, start: Callable[..., None], further: Sequence[str]
) -> None:
    """Starts the agent of the node with this number, in the network namespace with this path."""
    name = f"n{number}"
    network = ("nsenter", f"--net={namespace}")
    machine = (sys.executable, "-m", "scripts.official.machine", name, work / f"{name}-disk")
    flags = (
        "--join",
        join,
        "--data-dir",
        work / name,
        "--registries",
        work / "registries.yaml",
        "--stop-pods",
        # Specs that run commands on a node look for pods' volumes there. Each node has its own /var/lib.
        "--kubelet-dir=/var/lib/kubelet",
        # Specs of the scheduler and of traffic distribution skip themselves without several zones.
        f"--labels=topology.kubernetes.io/zone=zone-{(number - 1) % _ZONES + 1}",
    )
    start(name, *network, *machine, _ORCHESTRA, "agent", *flags, *further)


def write_kubeconfig(work: Path, master: str) -> Path:
    """Creates an administrator, and returns a kubeconfig for the master with this IP address."""
    keys = work / "admin"
    path = work / "kubeconfig"
    _said(_ORCHESTRA, "user", "create", "admin", "--groups", "system:masters", "--certificate-dir", str(keys))
    server = {"server": f"https://{master}:7070", "certificate-authority": str(keys / "ca.crt")}
    user = {"client-certificate": str(keys / "client.crt"), "client-key": str(keys / "client.key")}
    settings = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "suite",
        "contexts": [{"name": "suite", "context": {"cluster": "suite", "user": "admin"}}],
        "clusters": [{"name": "suite", "cluster": server}],
        "users": [{"name": "admin", "user": user}],
    }
    path.write_text(json.dumps(settings))
    return path
