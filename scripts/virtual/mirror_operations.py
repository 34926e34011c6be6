"""The steps of `./scripts/vm mirror-operations`: each operation on a mirrored volume, once, with real DRBD.

One pod appends numbered rows to a file. Its volume begins as a local one, on node a. After each step the rows
must have no gap, and a move must keep each row that was acknowledged. Node c is switched on only for the
last step. The docstring of a step is its line in the report.
"""

import json
import subprocess
from collections.abc import Callable, Sequence

from orchestra.objects import volumes
from orchestra.objects.volumes import mirrors
from orchestra.objects.volumes.copies import COPIES
from scripts.tour import Failed, expect
from scripts.virtual.mirror_cluster import MirrorCluster, until

_CLAIM = "rows"
_AGENT_FOLDER = "/var/lib/orchestra-agent"
# The pod has no image, and runs the guest's programs. It notes each row in a file of the node too, after the
# volume has acknowledged the row.
_WRITER = """trap exit TERM
n=0; [ ! -f /data/rows ] || n=$(wc -l </data/rows)
while :; do n=$((n + 1)); echo $n >>/data/rows; sync /data/rows; echo $n >/acknowledged/row; sleep 10 & wait; done"""


def _claim(name: str, storage_class: str, **spec: object) -> dict[str, object]:
    spec |= {
        "storageClassName": storage_class,
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "64Mi"}},
    }
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}


def _pod_spec(claim: str, script: str) -> dict[str, object]:
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in ("data", "acknowledged")]
    return {
        "hostNetwork": True,
        "automountServiceAccountToken": False,
        "containers": [{"name": "main", "command": ["sh", "-ec", script], "volumeMounts": mounts}],
        "volumes": [
            {"name": "data", "persistentVolumeClaim": {"claimName": claim}},
            {"name": "acknowledged", "hostPath": {"path": "/run/acknowledged", "type": "DirectoryOrCreate"}},
        ],
    }


def _volume(cluster: MirrorCluster, claim: str = _CLAIM) -> tuple[str, str, dict[str, str]]:
    """Returns the node, the home folder and the annotations of a claim's volume."""
    items = cluster.control.read("persistentvolumes")["items"]
    volume = {each["spec"]["claimRef"]["name"]: each for each in items}[claim]
    node = volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchFields"][0]["values"][0]
    return node, f"{_AGENT_FOLDER}/volumes/{volume['metadata']['name']}", volume["metadata"]["annotations"]


def _peer(cluster: MirrorCluster) -> str:
    return str(json.loads(_volume(cluster)[2][volumes.MIRROR])["peer"])


def _on_primary(cluster: MirrorCluster, script: str, claim: str = _CLAIM) -> str:
    """Runs a script in the home folder of a claim's volume."""
    node, home, _ = _volume(cluster, claim)
    return cluster.machines[node].run(f"cd {home} && {script}")


def _volume_command(cluster: MirrorCluster, verb: str, *words: str) -> str:
    """Runs `orchestra volume` for the claim, and returns the last line of its output."""
    return cluster.control.cli("volume", verb, _CLAIM, *words).splitlines()[-1]


def _refusal(cluster: MirrorCluster, verb: str, *words: str) -> str:
    """Runs `orchestra volume` for a task that must fail, and returns the task's message."""
    try:
        output = _volume_command(cluster, verb, *words)
    except subprocess.CalledProcessError:
        return str(json.loads(_volume(cluster)[2][COPIES])["ended"]["message"])
    raise Failed(f"the command has succeeded: {output}")


def _wait_until_redundant(cluster: MirrorCluster) -> None:
    def is_redundant() -> bool:
        annotations = _volume(cluster)[2]
        is_in_sync = json.loads(annotations[volumes.MIRROR])["state"] == mirrors.IN_SYNC
        return is_in_sync and mirrors.DEGRADED not in annotations

    until("the volume is not redundant", is_redundant)


def _wait_for_rows(cluster: MirrorCluster, *, may_have_lost: bool = False) -> int:
    """Waits until the pod writes, checks the rows, and returns their number."""
    node, home, _ = _volume(cluster)
    machine = cluster.machines[node]
    names = [each["metadata"]["name"] for each in cluster.control.read("nodes")["items"]]
    # The new pod may have overwritten the note on the volume's own node, so only a move is checked for losses.
    take_note = "cat /run/acknowledged/row && rm /run/acknowledged/row"
    notes = {name: cluster.machines[name].run(take_note, check=False) for name in names}
    acknowledged = [] if may_have_lost else [note for name, note in notes.items() if name != node]
    until("the pod does not write", lambda: machine.run("cat /run/acknowledged/row", check=False))
    rows = list(map(int, machine.run(f"cat {home}/data/rows").split()))
    expect(rows == list(range(1, len(rows) + 1)), f"the rows are damaged: {rows}")
    expect(all(int(each or 0) < len(rows) for each in acknowledged), f"{acknowledged} rows were acknowledged")
    return len(rows)


def start(cluster: MirrorCluster) -> str:
    """A pod writes to a local volume"""
    labels = {"app": "writer"}
    cluster.control.cli("cordon", "b")
    cluster.control.apply(
        _claim(_CLAIM, volumes.LOCAL_CLASS),
        {
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": {"name": "writer"},
            "spec": {
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": _pod_spec(_CLAIM, _WRITER)},
            },
        },
    )
    until("the claim has no volume", lambda: _volume(cluster))
    cluster.control.cli("uncordon", "b")
    return f"{_wait_for_rows(cluster)} rows"


def refuse_conversion(cluster: MirrorCluster) -> str:
    """Data that exceeds the claim is not converted"""
    _on_primary(cluster, "fallocate -l 70M data/large")
    message = _refusal(cluster, "convert")
    expect("Raise spec.resources.requests.storage" in message, message)
    _on_primary(cluster, "rm data/large")
    return message


def cancel_conversion(cluster: MirrorCluster) -> str:
    """A cancelled conversion deletes its images"""
    _, home, _ = _volume(cluster)
    cluster.partition(["a"], ["b"])
    _volume_command(cluster, "convert", "--wait=false")
    until("the nodes do not connect", lambda: mirrors.LINKING in _volume(cluster)[2][volumes.MIRROR])
    message = _volume_command(cluster, "cancel")
    cluster.heal()
    until("the clean-up does not end", lambda: volumes.COPY_NODES not in _volume(cluster)[2])
    for node in "ab":
        cluster.machines[node].run(f"test ! -e {home}/mirror && ! grep cs: /proc/drbd")
    _wait_for_rows(cluster)
    return message


def convert(cluster: MirrorCluster) -> str:
    """The volume is converted"""
    _on_primary(cluster, "head -c 1M /dev/urandom >data/random && md5sum data/random >data/random.md5")
    message = _volume_command(cluster, "convert")
    _wait_for_rows(cluster)
    _on_primary(cluster, "test -L data && md5sum -c data/random.md5")
    _on_primary(cluster, "cmp -n $(cat snapshots/*/rows | wc -c) snapshots/*/rows data/rows")
    _wait_until_redundant(cluster)
    return message


def snapshot_and_restore(cluster: MirrorCluster) -> str:
    """A snapshot is restored"""
    _volume_command(cluster, "snapshot", "one")
    _on_primary(cluster, "echo >data/later && rm data/random")
    message = _volume_command(cluster, "restore", "one")
    _wait_for_rows(cluster)
    _on_primary(
        cluster, "md5sum -c data/random.md5 && test ! -e data/later -a -e snapshots/before-restore-*/later"
    )
    return message


def move(cluster: MirrorCluster) -> str:
    """The volume moves to its peer"""
    message = _volume_command(cluster, "move", "--to", _peer(cluster))
    _wait_for_rows(cluster)
    _on_primary(cluster, "md5sum -c data/random.md5")
    return message


def clone(cluster: MirrorCluster) -> str:
    """A clone is mirrored too"""
    source = {"kind": "PersistentVolumeClaim", "name": _CLAIM}
    spec = _pod_spec("clone", "cd /; md5sum -c data/random.md5") | {"restartPolicy": "Never"}
    cluster.control.apply(
        _claim("clone", volumes.MIRRORED_CLASS, dataSource=source),
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "reader"}, "spec": spec},
    )
    phase = until(
        "the clone's pod does not end",
        lambda: {cluster.control.read("pod", "reader")["status"]["phase"]} & {"Succeeded", "Failed"},
    )
    expect(phase == {"Succeeded"}, "the clone lacks a file")
    _on_primary(cluster, "test -L data", "clone")
    cluster.control.cli("delete", "pod/reader", "pvc/clone")
    return "it has the files of its source"


def expand(cluster: MirrorCluster) -> str:
    """The volume grows while its pod runs"""
    pod = cluster.control.read("pod", "writer-0")["metadata"]["uid"]
    cluster.control.cli(
        "patch", "pvc", _CLAIM, "-p", '{"spec": {"resources": {"requests": {"storage": "96Mi"}}}}'
    )
    until(
        "the claim does not grow",
        lambda: cluster.control.read("pvc", _CLAIM)["status"]["capacity"] == {"storage": "96Mi"},
    )
    mebibytes = int(_on_primary(cluster, "df -m --output=size data/ | tail -1"))
    expect(mebibytes > 80, f"the file system has {mebibytes} MiB")
    expect(cluster.control.read("pod", "writer-0")["metadata"]["uid"] == pod, "the pod was replaced")
    return f"the file system has {mebibytes} MiB"


def drain(cluster: MirrorCluster) -> str:
    """The primary is drained"""
    _wait_until_redundant(cluster)
    node = _volume(cluster)[0]
    cluster.control.cli("drain", node, "--ignore-daemonsets")
    until("the volume stays on the drained node", lambda: _volume(cluster)[0] != node)
    rows = _wait_for_rows(cluster)
    cluster.control.cli("uncordon", node)
    return f"the pod continues on node {_volume(cluster)[0]} with {rows} rows"


def restore_backup(cluster: MirrorCluster) -> str:
    """A backup is restored onto the other node"""
    file = str(cluster.control.directory / "backup.snapshot")
    peer = _peer(cluster)
    cluster.control.cli("snapshot", "save", file, "--volumes", "--no-images")
    _on_primary(cluster, "echo >data/later")
    message = cluster.control.cli("snapshot", "restore-volumes", file, _CLAIM, "--to", peer).strip()
    _wait_for_rows(cluster, may_have_lost=True)
    expect(_volume(cluster)[0] == peer, "the volume is on the wrong node")
    _on_primary(cluster, "md5sum -c data/random.md5 && test ! -e data/later && ls mirror-before-*/image")
    _wait_until_redundant(cluster)
    return message


def promote_outdated_copy(cluster: MirrorCluster) -> str:
    """An outdated copy is used only on request"""
    node, home, _ = _volume(cluster)
    peer = _peer(cluster)
    cluster.partition([node], [peer])
    until("the link stays up", lambda: mirrors.IN_SYNC not in _volume(cluster)[2][volumes.MIRROR])
    _on_primary(cluster, "echo >data/lost && sync data/lost data/")
    cluster.partition([node], cluster.masters)
    until(
        "the volume does not name the command",
        lambda: f"replica --to {peer}" in _volume(cluster)[2][mirrors.DEGRADED],
    )
    message = _volume_command(cluster, "restore", "replica", "--to", peer)
    images = cluster.machines[node].run(f"echo {home}/mirror-before-*")
    cluster.heal()
    _wait_until_redundant(cluster)
    _wait_for_rows(cluster, may_have_lost=True)
    _on_primary(cluster, "md5sum -c data/random.md5 && test ! -e data/lost")
    expect(cluster.machines[node].run(f"echo {home}/mirror-before-*") != images, "the newer copy is not kept")
    return message


def move_to_third_node(cluster: MirrorCluster) -> str:
    """The volume moves to a node without a copy"""
    peer = _peer(cluster)
    cluster.add_nodes("c")
    message = _volume_command(cluster, "move", "--to", "c")
    _wait_for_rows(cluster)
    _on_primary(cluster, "md5sum -c data/random.md5")
    script = f"test -e {_volume(cluster)[1]}/mirror/image || echo gone"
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
