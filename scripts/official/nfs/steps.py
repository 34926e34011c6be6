"""The steps of `./scripts/conformance --nfs`. `__main__.py` calls `check`.

Each step starts from what the one before has left, and returns what it saw. A *writer* is a pod that appends the
next number to a file of the volume every second, and fails at its first error.
"""

import re
import time
from pathlib import Path

from scripts.harness.tour import expect
from scripts.harness.walking import walk
from scripts.official.nfs.driver import manifests
from scripts.official.nfs.site import CLAIM, EXPORT, NODES, SERVER_ADDRESS, SERVER_NODE, Site, until
from scripts.virtual.image import run

_DATA = {"mountPath": "/data"}
_WRITE = 'n=0; while :; do n=$((n + 1)); echo $n >>"/data/$(hostname)"; sleep 1; done'
_WRITERS = tuple(f"writer-{node}" for node in NODES)
_DRIVER_PODS = ("--namespace=kube-system", "--selector=app=csi-nfs-node")
# An NFS client answers from its cache of attributes for up to this long.
_CACHE_SECONDS = 60


def check(driver: Path) -> int:
    """Runs all steps on the cluster of KUBECONFIG, and returns the exit status."""
    return int(not walk(Site(driver), STEPS, "csi-driver-nfs"))


def _lines_seen(site: Site, reader: str, writer: str) -> int:
    numbers = site.in_pod(reader, f"if test -e /data/{writer}; then cat /data/{writer}; fi").split()
    expect(numbers == [str(n + 1) for n in range(len(numbers))], f"the file of {writer} has gaps: {numbers}")
    return len(numbers)


def _expect_new_lines(site: Site, reader: str, writer: str) -> str:
    before = _lines_seen(site, reader, writer)
    until(f"{writer} has not written", lambda: _lines_seen(site, reader, writer) > before)
    return f"{reader} reads line {before + 1} of {writer}"


def _expect_writing(site: Site) -> str:
    """Waits until each writer reads new lines of the other one."""
    first, second = _WRITERS
    return f"{_expect_new_lines(site, first, second)}, {_expect_new_lines(site, second, first)}"


def _mount_ids(site: Site, node: str) -> list[str]:
    return site.on(node, "awk '/ - nfs4 / {print $1}' /proc/1/mountinfo").split()


def installs(site: Site) -> str:
    """an NFS server, and the driver's own manifests"""
    exports = f"{EXPORT} {SERVER_ADDRESS}/24(rw,no_subtree_check,no_root_squash)"
    site.apply(manifests(site.driver))
    site.on(SERVER_NODE, f"mkdir {EXPORT} && echo '{exports}' >/etc/exports && systemctl start nfs-server")
    for node in NODES:
        site.wait("create", f"csinode/{node}")
        site.wait("jsonpath={.spec.drivers[0].name}=nfs.csi.k8s.io", f"csinode/{node}")
    return "the driver has registered on both nodes"


def shares(site: Site) -> str:
    """one ReadWriteMany claim, and a writer on each node"""
    storage_class = {
        "provisioner": "nfs.csi.k8s.io",
        "parameters": {"server": SERVER_ADDRESS, "share": EXPORT},
        "mountOptions": ["nfsvers=4.1"],
    }
    claim = {
        "storageClassName": "nfs",
        "accessModes": ["ReadWriteMany"],
        "resources": {"requests": {"storage": "1Gi"}},
    }
    site.create(
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "nfs"},
            **storage_class,
        }
    )
    site.create(
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": CLAIM}, "spec": claim}
    )
    for writer, node in zip(_WRITERS, NODES, strict=True):
        site.start_pod(writer, node, _WRITE, mount=_DATA)
        expect(" /data nfs4 " in site.in_pod(writer, "cat /proc/mounts"), f"{writer} has no NFS mount")
    return _expect_writing(site)


def restarts(site: Site) -> str:
    """the agent and the driver's pods restart"""
    mounts = _mount_ids(site, "n2")
    site.on("n2", "systemctl restart orchestra-agent")
    run("kubectl", "delete", "pods", *_DRIVER_PODS)
    # This pod needs the new agent and the new driver.
    site.start_pod("late", "n2", mount=_DATA)
    run("kubectl", "delete", "pod", "late")
    expect(mounts and _mount_ids(site, "n2") == mounts, f"the mounts of n2 are not {mounts} any more")
    return _expect_writing(site)


def owns(site: Site) -> str:
    """fsGroup and subPath"""
    user = {"runAsUser": 1000, "runAsGroup": 1000, "fsGroup": 2000}
    site.start_pod("user", "n2", mount={**_DATA, "subPath": "users/ada"}, securityContext=user)
    site.in_pod("user", "echo kept >/data/note")
    owner = site.on_server("stat -c %u:%g users/ada/note")
    expect(owner == "1000:2000", f"the pod's file belongs to {owner}")
    return f"on the server, users/ada/note belongs to {owner}"


def measures(site: Site) -> str:
    """the claim's statistics at port 10250"""
    address = site.get("node/n2", '.status.addresses[?(@.type=="InternalIP")].address')
    series = re.compile(rf'kubelet_volume_stats_capacity_bytes{{.*"{CLAIM}".*}} (\S+)')

    def capacities() -> list[float]:
        page = run("kubectl", f"--server=https://{address}:10250", "get", "--raw=/metrics")
        return [float(number) for number in series.findall(page)]

    until("the claim has no statistics", capacities)
    size = int(site.on_server("df --block-size=1 --output=size . | tail -1"))
    (capacity,) = capacities()
    # An NFS client counts in larger blocks.
    expect(abs(capacity - size) <= 1 << 20, f"the capacity is {capacity}, and the server has {size} bytes")
    return f"a capacity of {capacity:.0f} bytes"


def outlasts_server(site: Site) -> str:
    """the NFS server stops and returns"""
    ready_since = '.status.conditions[?(@.type=="Ready")].lastTransitionTime'
    before = site.get("node/n2", ready_since)
    site.on(SERVER_NODE, "systemctl stop nfs-server")
    time.sleep(_CACHE_SECONDS)
    run("kubectl", "delete", "pod", "user", "--wait=false")
    site.start_pod("other", "n2")
    run("kubectl", "get", "--raw=/api/v1/nodes/n2/proxy/stats/summary")
    expect(site.get("node/n2", ready_since) == before, "n2 has not stayed Ready")
    # A new agent has to adopt the hanging mounts, and to go on with the unmount.
    site.on("n2", "systemctl restart orchestra-agent")
    run("kubectl", "delete", "pod", "other")
    events = ("events", ".items[*].reason", "--field-selector=involvedObject.name=user")
    until("no Event explains the deleted pod", lambda: "FailedUnMount" in site.get(*events))
    expect(site.get("pod/user", ".metadata.deletionTimestamp"), "a pod is gone although its volume hangs")
    site.on(SERVER_NODE, "systemctl start nfs-server")
    site.wait("delete", "pod/user")
    expect(site.on_server("cat users/ada/note") == "kept", "the deleted pod's file has changed")
    return f"n2 ran another pod, a deleted pod waited for the server, and {_expect_writing(site)}"


def resets(site: Site) -> str:
    """orchestra agent --reset, with the volume mounted"""
    listing = "find . | sort"
    files = site.on_server(listing)
    site.on("n2", "systemctl stop orchestra-agent")
    expect(_mount_ids(site, "n2"), "n2 has no NFS mount before the reset")
    site.on("n2", "orchestra agent --reset --data-dir=/var/lib/orchestra-agent")
    expect(site.on_server(listing) == files, f"the volume does not have these files any more: {files}")
    expect(not _mount_ids(site, "n2"), "n2 still has an NFS mount")
    return "the volume is unmounted, and has all its files"


def deletes(site: Site) -> str:
    """the claim is deleted"""
    volume = site.get(f"pvc/{CLAIM}", ".spec.volumeName")
    run("kubectl", "delete", "node", "n2", "--ignore-not-found")
    run("kubectl", "delete", "pods", "--all")
    run("kubectl", "delete", "pvc", CLAIM)
    site.wait("delete", f"pv/{volume}")
    left = site.on(SERVER_NODE, f"ls -A {EXPORT}")
    expect(not left and not _mount_ids(site, SERVER_NODE), f"a mount or a folder is left: {left}")
    return "the driver has removed the volume's folder"


STEPS = (installs, shares, restarts, owns, measures, outlasts_server, resets, deletes)
