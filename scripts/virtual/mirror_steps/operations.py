"""The steps of `./scripts/vm mirror-operations`: each operation on a mirrored volume, once, with real DRBD.

The volume of `writer.py` begins as a local one, on node a. Node c is switched on only for the last step. The
docstring of a step is its line in the report.
"""

import json
import subprocess
from collections.abc import Callable, Sequence

from orchestra.objects import volumes
from orchestra.objects.volumes import drbd
from orchestra.objects.volumes.copies import COPIES
from scripts.harness.tour import Failed, expect
from scripts.virtual.mirror_cluster import MirrorCluster, until
from scripts.virtual.mirror_steps.writer import (
    CLAIM,
    claim_manifest,
    on_primary,
    pod_spec,
    read_peer,
    read_volume,
    start_writer,
    volume_command,
    wait_for_rows,
    wait_until_redundant,
)


def _refusal(cluster: MirrorCluster, verb: str, *words: str) -> str:
    """Runs `orchestra volume` for a task that must fail, and returns the task's message."""
    try:
        output = volume_command(cluster, verb, *words)
    except subprocess.CalledProcessError:
        return str(json.loads(read_volume(cluster)[2][COPIES])["ended"]["message"])
    raise Failed(f"the command has succeeded: {output}")


def start(cluster: MirrorCluster) -> str:
    """A pod writes to a local volume"""
    cluster.control.cli("cordon", "b")
    start_writer(cluster, volumes.LOCAL_CLASS)
    cluster.control.cli("uncordon", "b")
    return f"{wait_for_rows(cluster)} rows"


def refuse_conversion(cluster: MirrorCluster) -> str:
    """Data that exceeds the claim is not converted"""
    on_primary(cluster, "fallocate -l 70M data/large")
    message = _refusal(cluster, "convert")
    expect("Raise spec.resources.requests.storage" in message, message)
    on_primary(cluster, "rm data/large")
    return message


def cancel_conversion(cluster: MirrorCluster) -> str:
    """A cancelled conversion deletes its images"""
    _, home, _ = read_volume(cluster)
    cluster.partition(["a"], ["b"])
    volume_command(cluster, "convert", "--wait=false")
    until("the nodes do not connect", lambda: drbd.LINKING in read_volume(cluster)[2][volumes.MIRROR])
    message = volume_command(cluster, "cancel")
    cluster.heal()
    until("the clean-up does not end", lambda: volumes.COPY_NODES not in read_volume(cluster)[2])
    for node in "ab":
        cluster.machines[node].run(f"test ! -e {home}/mirror && ! grep cs: /proc/drbd")
    wait_for_rows(cluster)
    return message


def convert(cluster: MirrorCluster) -> str:
    """The volume is converted"""
    on_primary(cluster, "head -c 1M /dev/urandom >data/random && md5sum data/random >data/random.md5")
    message = volume_command(cluster, "convert")
    wait_for_rows(cluster)
    on_primary(cluster, "test -L data && md5sum -c data/random.md5")
    on_primary(cluster, "cmp -n $(cat snapshots/*/rows | wc -c) snapshots/*/rows data/rows")
    wait_until_redundant(cluster)
    return message


def snapshot_and_restore(cluster: MirrorCluster) -> str:
    """A snapshot is restored"""
    volume_command(cluster, "snapshot", "one")
    on_primary(cluster, "echo >data/later && rm data/random")
    message = volume_command(cluster, "restore", "one")
    wait_for_rows(cluster)
    on_primary(
        cluster, "md5sum -c data/random.md5 && test ! -e data/later -a -e snapshots/before-restore-*/later"
    )
    return message


def move(cluster: MirrorCluster) -> str:
    """The volume moves to its peer"""
    message = volume_command(cluster, "move", "--to", read_peer(cluster))
    wait_for_rows(cluster)
    on_primary(cluster, "md5sum -c data/random.md5")
    return message


def clone(cluster: MirrorCluster) -> str:
    """A clone is mirrored too"""
    source = {"kind": "PersistentVolumeClaim", "name": CLAIM}
    spec = pod_spec("clone", "cd /; md5sum -c data/random.md5") | {"restartPolicy": "Never"}
    cluster.control.apply(
        claim_manifest("clone", volumes.MIRRORED_CLASS, dataSource=source),
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "reader"}, "spec": spec},
    )
    phase = until(
        "the clone's pod does not end",
        lambda: {cluster.control.read("pod", "reader")["status"]["phase"]} & {"Succeeded", "Failed"},
    )
    expect(phase == {"Succeeded"}, "the clone lacks a file")
    on_primary(cluster, "test -L data", "clone")
    cluster.control.cli("delete", "pod/reader", "pvc/clone")
    return "it has the files of its source"


def expand(cluster: MirrorCluster) -> str:
    """The volume grows while its pod runs"""
    pod = cluster.control.read("pod", "writer-0")["metadata"]["uid"]
    cluster.control.cli(
        "patch", "pvc", CLAIM, "-p", '{"spec": {"resources": {"requests": {"storage": "96Mi"}}}}'
    )
    until(
        "the claim does not grow",
        lambda: cluster.control.read("pvc", CLAIM)["status"]["capacity"] == {"storage": "96Mi"},
    )
    mebibytes = int(on_primary(cluster, "df -m --output=size data/ | tail -1"))
    expect(mebibytes > 80, f"the file system has {mebibytes} MiB")
    expect(cluster.control.read("pod", "writer-0")["metadata"]["uid"] == pod, "the pod was replaced")
    return f"the file system has {mebibytes} MiB"


def drain(cluster: MirrorCluster) -> str:
    """The primary is drained"""
    wait_until_redundant(cluster)
    node = read_volume(cluster)[0]
    cluster.control.cli("drain", node, "--ignore-daemonsets")
    until("the volume stays on the drained node", lambda: read_volume(cluster)[0] != node)
    rows = wait_for_rows(cluster)
    cluster.control.cli("uncordon", node)
    return f"the pod continues on node {read_volume(cluster)[0]} with {rows} rows"


def restore_backup(cluster: MirrorCluster) -> str:
    """A backup is restored onto the other node"""
    file = str(cluster.control.directory / "backup.snapshot")
    peer = read_peer(cluster)
    cluster.control.cli("snapshot", "save", file, "--volumes", "--no-images")
    on_primary(cluster, "echo >data/later")
    message = cluster.control.cli("snapshot", "restore-volumes", file, CLAIM, "--to", peer).strip()
    wait_for_rows(cluster, may_have_lost=True)
    expect(read_volume(cluster)[0] == peer, "the volume is on the wrong node")
    on_primary(cluster, "md5sum -c data/random.md5 && test ! -e data/later && ls mirror-before-*/image")
    wait_until_redundant(cluster)
    return message


def promote_outdated_copy(cluster: MirrorCluster) -> str:
    """An outdated copy is used only on request"""
    node, home, _ = read_volume(cluster)
    peer = read_peer(cluster)
    cluster.partition([node], [peer])
    until("the link stays up", lambda: drbd.IN_SYNC not in read_volume(cluster)[2][volumes.MIRROR])
    on_primary(cluster, "echo >data/lost && sync data/lost data/")
    cluster.partition([node], cluster.masters)
    until(
        "the volume does not name the command",
        lambda: f"replica --to {peer}" in read_volume(cluster)[2][drbd.DEGRADED],
    )
    message = volume_command(cluster, "restore", "replica", "--to", peer)
    images = cluster.machines[node].run(f"echo {home}/mirror-before-*")
    cluster.heal()
    wait_until_redundant(cluster)
    wait_for_rows(cluster, may_have_lost=True)
    on_primary(cluster, "md5sum -c data/random.md5 && test ! -e data/lost")
    expect(cluster.machines[node].run(f"echo {home}/mirror-before-*") != images, "the newer copy is not kept")
    return message


def move_to_third_node(cluster: MirrorCluster) -> str:
    """The volume moves to a node without a copy"""
    peer = read_peer(cluster)
    cluster.add_nodes("c")
    message = volume_command(cluster, "move", "--to", "c")
    wait_for_rows(cluster)
    on_primary(cluster, "md5sum -c data/random.md5")
    script = f"test -e {read_volume(cluster)[1]}/mirror/image || echo gone"
    until("the former peer keeps its copy", lambda: cluster.machines[peer].run(script))
    return message


STEPS: Sequence[Callable[[MirrorCluster], str]] = (
    start,
    refuse_conversion,
    cancel_conversion,
    convert,
    snapshot_and_restore,
    move,
    clone,
    expand,
    drain,
    restore_backup,
    promote_outdated_copy,
    move_to_third_node,
)
