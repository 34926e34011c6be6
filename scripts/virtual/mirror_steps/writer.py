"""The workload of the scenarios in this package: one pod that appends numbered rows to a file on a claim.

After each step the rows must have no gap, and a volume that has changed its node must have each row that was
acknowledged. The functions raise Failed and SubprocessError.
"""

import json

from orchestra.objects import volumes
from orchestra.objects.volumes import drbd
from scripts.harness.tour import expect
from scripts.virtual.mirror_cluster import MirrorCluster, until
from scripts.virtual.node_machine import DATA_DIR

CLAIM = "rows"
# The pod has no image, and runs the guest's programs. It notes each row in a file of the node too, after the
# volume has acknowledged the row. Outside a system path, the pod would wait for that file on its next node.
_WRITER = """trap exit TERM
n=0; [ ! -f /data/rows ] || n=$(wc -l </data/rows)
while :; do n=$((n + 1)); echo $n >>/data/rows; sync /data/rows; echo $n >/acknowledged/row; sleep 2 & wait; done"""


def claim_manifest(name: str, storage_class: str, **spec: object) -> dict[str, object]:
    """Returns a claim of 64Mi, with further fields of its spec."""
    spec |= {
        "storageClassName": storage_class,
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "64Mi"}},
    }
    return {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}


def pod_spec(claim: str, script: str) -> dict[str, object]:
    """Returns the spec of a pod that runs a shell script, with the claim at /data."""
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in ("data", "acknowledged")]
    return {
        "hostNetwork": True,
        "automountServiceAccountToken": False,
        "containers": [{"name": "main", "command": ["sh", "-ec", script], "volumeMounts": mounts}],
        "volumes": [
            {"name": "data", "persistentVolumeClaim": {"claimName": claim}},
            {
                "name": "acknowledged",
                "hostPath": {"path": "/var/log/acknowledged", "type": "DirectoryOrCreate"},
            },
        ],
    }


def read_volume(cluster: MirrorCluster, claim: str = CLAIM) -> tuple[str, str, dict[str, str]]:
    """Returns the node, the home folder and the annotations of a claim's volume."""
    items = cluster.control.read("persistentvolumes")["items"]
    volume = {each["spec"]["claimRef"]["name"]: each for each in items}[claim]
    node = volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchFields"][0]["values"][0]
    return node, f"{DATA_DIR}/volumes/{volume['metadata']['name']}", volume["metadata"]["annotations"]


def read_peer(cluster: MirrorCluster) -> str:
    """Returns the node with the second copy."""
    return str(json.loads(read_volume(cluster)[2][volumes.MIRROR])["peer"])


def on_primary(cluster: MirrorCluster, script: str, claim: str = CLAIM) -> str:
    """Runs a script in the home folder of a claim's volume."""
    node, home, _ = read_volume(cluster, claim)
    return cluster.machines[node].run(f"cd {home} && {script}")


def volume_command(cluster: MirrorCluster, verb: str, *words: str) -> str:
    """Runs `orchestra volume` for the claim, and returns the last line of its output."""
    return cluster.control.cli("volume", verb, CLAIM, *words).splitlines()[-1]


def wait_until_redundant(cluster: MirrorCluster) -> None:
    """Waits until the master shows the volume as redundant."""

    def is_redundant() -> bool:
        annotations = read_volume(cluster)[2]
        is_in_sync = json.loads(annotations[volumes.MIRROR])["state"] == drbd.IN_SYNC
        return is_in_sync and drbd.DEGRADED not in annotations

    until("the volume is not redundant", is_redundant)


def wait_for_rows(cluster: MirrorCluster, *, may_have_lost: bool = False) -> int:
    """Waits until the pod writes, checks the rows, and returns their number."""
    node, home, _ = read_volume(cluster)
    machine = cluster.machines[node]
    names = [each["metadata"]["name"] for each in cluster.control.read("nodes")["items"]]
    # The new pod may have overwritten the note on the volume's own node, so only a move is checked for losses.
    take_note = "cat /var/log/acknowledged/row && rm /var/log/acknowledged/row"
    notes = {name: cluster.machines[name].run(take_note, check=False) for name in names}
    acknowledged = [] if may_have_lost else [note for name, note in notes.items() if name != node]
    until("the pod does not write", lambda: machine.run("cat /var/log/acknowledged/row", check=False))
    rows = list(map(int, machine.run(f"cat {home}/data/rows").split()))
    expect(rows == list(range(1, len(rows) + 1)), f"the rows are damaged: {rows}")
    expect(all(int(each or 0) < len(rows) for each in acknowledged), f"{acknowledged} rows were acknowledged")
    return len(rows)


def start_writer(cluster: MirrorCluster, storage_class: str) -> None:
    """Creates the claim and its StatefulSet, and waits until the claim has a volume."""
    labels = {"app": "writer"}
    cluster.control.apply(
        claim_manifest(CLAIM, storage_class),
        {
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": {"name": "writer"},
            "spec": {
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": pod_spec(CLAIM, _WRITER)},
            },
        },
    )
    until("the claim has no volume", lambda: read_volume(cluster))
