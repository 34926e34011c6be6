"""Runs real Kubernetes: etcd, the three programs of the control plane, and a kubelet with containerd.

It has no kube-proxy, no DNS and no metrics-server. Its node needs root and cgroup v1, and its kubelet lets
everybody in, so the caller must be in a network namespace of its own.
"""

import asyncio
import contextlib
import json
import os
import secrets
import subprocess
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from orchestra.security.pki.keys import load_private, new_key
from tests.integration.etcd_server import EtcdServer
from tests.integration.kubernetes.kubectl import Kubectl
from tests.needs import require
from tests.waiting import until, until_blocking

NODE = "n1"
# The registry must have this image, whose program does nothing.
PAUSE = "library/pause:1"
_ADDRESS = "10.200.0.1"
_PODS = "10.201.0.0/24"
_CGROUPS = Path("/sys/fs/cgroup")
# GOGC. Four times Go's default saves processor time, and costs memory.
_GC_PERCENT = 400

# It runs as process 1 of the node, whose containers end with it. Its arguments are a further command to run.
_BOOT = f"""
hostname {NODE}
umount -l /sys; mount -t sysfs sysfs /sys; mount -t tmpfs tmpfs /sys/fs/cgroup
for each in $(cut -d: -f2 /proc/self/cgroup); do
  mount -m -t cgroup -o ${{each/name=/none,name=}} cgroup /sys/fs/cgroup/${{each#name=}}
done
for each in /run /var/log; do mount -t tmpfs tmpfs $each; done
# Its volumes are on the same file system as those of Orchestra's node.
mkdir lib; mount --bind lib /var/lib
# The kubelet sets these for the whole kernel, so it gets copies.
for each in vm/{{overcommit_memory,panic_on_oom}} kernel/{{panic,panic_on_oops,keys/root_max{{keys,bytes}}}};
do
  cat /proc/sys/$each >/run/${{each##*/}}; mount --bind /run/${{each##*/}} /proc/sys/$each
done
mount --make-rshared /
containerd --config containerd.toml &
until [ -S /run/containerd/containerd.sock ]; do sleep .1; done
kubelet --kubeconfig kubeconfig --config kubelet.json --node-ip {_ADDRESS} &
if (($#)); then "$@" & fi
wait -n
"""
_CONTAINERD = """
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/{pause}"
restrict_oom_score_adj = true
disable_apparmor = true
# These are the defaults of containerd 2.
enable_unprivileged_ports = true
enable_unprivileged_icmp = true
cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{folder}/networks"}}
registry = {{mirrors = {{"docker.io" = {{endpoint = ["http://{registry}"]}}}}}}
"""
# An agent in the same network namespace has the usual port, 10250.
KUBELET_PORT = 10240
_KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [_ADDRESS],
    "clusterDomain": "cluster.local",
    "resolvConf": "",
    "evictionHard": {"memory.available": "1Mi"},
    "failSwapOn": False,
    "imageGCHighThresholdPercent": 100,
    "kubeAPIQPS": 500,
    "kubeAPIBurst": 500,
    "makeIPTablesUtilChains": False,
    "port": KUBELET_PORT,
    "volumePluginDir": "/var/lib/flex",
}
_NETWORK = {
    "cniVersion": "1.0.0",
    "name": "pods",
    "plugins": [{"type": "ptp", "ipam": {"type": "host-local", "subnet": _PODS}}],
}


def has_cgroup_v1() -> bool:
    """Whether this machine has the control groups for which the node is set up."""
    return (_CGROUPS / "memory/tasks").exists()


def require_kubernetes() -> None:
    """Leaves out the running test unless this machine can run the cluster."""
    require("kubectl", "kube-apiserver", "etcd", "containerd", "/usr/lib/cni/ptp", "runc", "ip")
    if not has_cgroup_v1():
        pytest.skip("the node of real Kubernetes is set up for cgroup v1 only")


@contextlib.contextmanager
def _cgroups() -> Iterator[list[Path]]:
    """Makes a cgroup below this process's own in each hierarchy, and removes it with all that is in it."""
    name, made = f"kubelet-{secrets.token_hex(4)}", []

    def remove() -> bool:
        for top in made:
            for each in sorted(top.glob("**/"), reverse=True):
                each.rmdir()
        return True

    try:
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if controllers:
                own = _CGROUPS / controllers.removeprefix("name=") / path.lstrip("/")
                (own / name).mkdir()
                made.append(own / name)
                for setting in ("cpuset.cpus", "cpuset.mems") if controllers == "cpuset" else ():
                    (own / name / setting).write_text((own / setting).read_text())
        yield made
    finally:
        until_blocking(remove, what="the node's processes to end", retry_on=OSError)


class Programs(contextlib.ExitStack):
    """Programs of Kubernetes that run in one folder, with their logs there, until the block ends."""

    def __init__(self, folder: Path, gc_percent: int = _GC_PERCENT) -> None:
        super().__init__()
        self._gc_percent = gc_percent
        self.folder = folder
        self._running: dict[str, subprocess.Popen] = {}
        folder.mkdir(parents=True, exist_ok=True)

    def start(self, name: str, *command: str) -> None:
        environment = {"PATH": os.environ["PATH"], "GOGC": str(self._gc_percent)}
        with (self.folder / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(command, cwd=self.folder, env=environment, stdout=log, stderr=log)
        self._running[name] = process
        self.callback(process.wait)
        self.callback(process.kill)

    def all_run(self) -> bool:
        for name, process in self._running.items():
            log = self.folder / f"{name}.log"
            assert process.poll() is None, f"{name} has ended: {log.read_text()[-2000:]}"
        return True

    async def until_good(self, user: Kubectl, line: str) -> None:
        await until(lambda: user.run(line), lambda said: self.all_run() and said.code == 0, what=line)

    async def start_api(self, host: str, port: int, *flags: str) -> Kubectl:
        """Starts etcd and kube-apiserver, and returns the shell of the user `admin` once they are ready."""
        folder = self.folder
        etcd, token, key = EtcdServer(folder / "etcd"), secrets.token_hex(16), new_key()
        public = load_private(key).public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
        (folder / "tokens").write_text(f"{token},admin,,system:masters\n")
        (folder / "key").write_bytes(key)
        (folder / "public").write_bytes(public)
        etcd.launch()
        self.callback(etcd.kill)
        self.start(
            "apiserver",
            *("kube-apiserver", f"--etcd-servers=http://{etcd.address}"),
            *(
                f"--advertise-address={host}",
                f"--secure-port={port}",
                "--service-cluster-ip-range=10.96.0.0/16",
            ),
            *("--cert-dir=.", "--token-auth-file=tokens", "--authorization-mode=RBAC", "--allow-privileged"),
            *("--service-account-key-file=public", "--service-account-signing-key-file=key"),
            "--service-account-issuer=https://kubernetes.default.svc.cluster.local",
            *flags,
        )
        # It writes the key after the certificate.
        await until(lambda: self.all_run() and (folder / "apiserver.key").exists())
        admin = Kubectl(folder, f"{host}:{port}", (folder / "apiserver.crt").read_bytes(), token)
        await self.until_good(admin, "get --raw /readyz")
        return admin


@contextlib.asynccontextmanager
async def real_kubernetes(
    folder: Path,
    registry: str,
    kubelet_settings: Mapping[str, object] | None = None,
    node_program: Sequence[str] = (),
    gc_percent: int = _GC_PERCENT,
) -> AsyncIterator[Kubectl]:
    """Yields the shell of the user `admin` once the node is ready. `registry` stands in for docker.io.

    `kubelet_settings` replace fields of the kubelet's configuration. `node_program` is a command that runs
    beside the kubelet, in the node's namespaces. `gc_percent` is the programs' GOGC.
    """
    (folder / "networks").mkdir(parents=True)
    for name, text in {
        "containerd.toml": _CONTAINERD.format(pause=PAUSE, folder=folder, registry=registry),
        "kubelet.json": json.dumps({**_KUBELET, **(kubelet_settings or {})}),
        "networks/pods.conflist": json.dumps(_NETWORK),
    }.items():
        (folder / name).write_text(text)

    with _cgroups() as cgroups, Programs(folder, gc_percent) as programs:
        links = f"link add lan up type bridge\naddress add {_ADDRESS}/32 dev lan\n"
        await asyncio.to_thread(subprocess.run, ["ip", "-batch", "-"], input=links.encode(), check=True)
        admin = await programs.start_api(_ADDRESS, 6443, "--kubelet-preferred-address-types=InternalIP")
        start, until_good = programs.start, partial(programs.until_good, admin)
        common = (
            "--kubeconfig=kubeconfig",
            "--leader-elect=false",
            "--secure-port=0",
            "--kube-api-qps=500",
            "--kube-api-burst=500",
        )
        own = (
            "--root-ca-file=ca.crt",
            "--service-account-private-key-file=key",
            "--flex-volume-plugin-dir=flex",
        )
        ranges = ("--allocate-node-cidrs", f"--cluster-cidr={_PODS}")
        start("controllers", "kube-controller-manager", *common, *own, *ranges)
        start("scheduler", "kube-scheduler", *common)
        enter = "".join(f"echo $$ >{each}/cgroup.procs; " for each in cgroups)
        apart = ("--mount", "--uts", "--ipc", "--cgroup", "--pid", "--mount-proc", "--kill-child")
        boot = ("bash", "-euc", _BOOT, "boot", *node_program)
        start("node", "sh", "-ec", f'{enter} exec "$@"', "sh", "unshare", *apart, *boot)
        # It builds this document at the first request, which a busy machine does not answer in kubectl's
        # time.
        await until_good("explain configmap --output plaintext-openapiv2")
        await until_good(f"wait --for condition=Ready node/{NODE}")
        await until_good("get serviceaccount/default configmap/kube-root-ca.crt")
        await until(lambda: admin.good("get nodes -o jsonpath={..taints}"), lambda taints: not taints)
        yield admin
