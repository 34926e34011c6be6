"""Mirrored volumes: synced writes beside DRBD configured by hand and a local volume, and the agent's memory.

DRBD needs a kernel of its own for each copy, so the two nodes are always virtual machines.
"""

import asyncio
import json
import os
import shlex
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median

from scripts.benchmarks import tools
from scripts.benchmarks.figures import Figure
from scripts.harness.own_network import machine_network
from scripts.harness.tour import expect
from scripts.virtual import node_image
from scripts.virtual.mirror_cluster import MirrorCluster, mirror_cluster, until
from scripts.virtual.mirror_faults.observations import read_volumes
from scripts.virtual.node_machine import DATA_DIR

# The node of all pods, and the node with the second copies.
_PRIMARY = "a"
_PEER = "b"
_VOLUME_MIB = 128
# Single rounds differ by a third, so the median needs many.
_ROUNDS = int(os.environ.get("MIRROR_ROUNDS", "9"))
_FIO = (
    "fio --name=synced --size=32M --overwrite=1 --rw=randwrite --fdatasync=1 --time_based --runtime=3 "
    "--thread --output-format=json"
)
_BLOCK_SIZES = ("4k", "1M")
# As in DRBD's user guide. Each node's disk is a file beside the agent's, on a loop device with direct I/O.
_RESOURCE_BY_HAND = """resource {name} {{
    net {{ protocol C; }}
    device /dev/drbd{number}; disk /dev/loop10{number}; meta-disk internal;
    on a {{ address {a}:778{number}; }}
    on b {{ address {b}:778{number}; }}
}}
"""
# The baselines. The first has DRBD's defaults. The second has the settings with which a mirrored volume loses
# no acknowledged write when its peer loses power: a synchronous file, and then no further flushes.
_DURABLE = "by_hand_durable"
_BY_HAND = ("by_hand", _DURABLE)
_VOLUMES = 10
_SETTLE_SECONDS = 20
# Prints the PSS in KiB of the agent's main process.
_AGENT_MEMORY = "awk '/^Pss:/ {print $2}' /proc/$(systemctl show -P MainPID orchestra-agent)/smaps_rollup"


async def mirror_write_ratio() -> list[Figure]:
    """Synced writes of a pod to a mirrored volume, relative to DRBD configured by hand and to a local volume."""
    return await asyncio.to_thread(_in_cluster, _measure_writes)


async def mirror_agent_growth_mb() -> list[Figure]:
    """How much more memory an agent has when its ten pods each have a mirrored volume than without volumes."""
    return await asyncio.to_thread(_in_cluster, _measure_memory)


def _in_cluster(measure: Callable[[MirrorCluster], list[Figure]]) -> list[Figure]:
    tools.install("vm")
    tools.install("kernel")
    with machine_network():
        node_image.system_image()
    with (
        tempfile.TemporaryDirectory(prefix="orchestra-vm-") as folder,
        mirror_cluster(Path(folder), (_PRIMARY, _PEER), volatile_disks=True) as cluster,
    ):
        return measure(cluster)


def _run_pods(cluster: MirrorCluster, names: list[str], storage_class: str) -> None:
    """Runs idle pods on _PRIMARY. Unless the class is "", each has a claim of its own name at /data."""
    # With a required affinity, the other node could not run the pods, and so would get no copies.
    on_primary = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [_PRIMARY]}]}
    preference = {
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": on_primary}]
    }
    claim = {
        "storageClassName": storage_class,
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": f"{_VOLUME_MIB}Mi"}},
    }
    manifests = []
    for name in names:
        container: dict[str, object] = {"name": "main", "command": ["sleep", "infinity"]}
        spec = {
            "affinity": {"nodeAffinity": preference},
            "terminationGracePeriodSeconds": 1,
            "containers": [container],
        }
        named = {"apiVersion": "v1", "metadata": {"name": name}}
        if storage_class:
            container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
            spec["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
            manifests.append({**named, "kind": "PersistentVolumeClaim", "spec": claim})
        manifests.append({**named, "kind": "Pod", "spec": spec})
    cluster.control.apply(*manifests)
    cluster.control.cli("wait", "pods", "--all", "--for=condition=Ready", "--timeout=10m")
    nodes = {pod["spec"]["nodeName"] for pod in cluster.control.read("pods")["items"]}
    expect(nodes == {_PRIMARY}, f"the pods run on the nodes {nodes}")
    until(
        "a volume is not redundant", lambda: not any(each.problem for each in read_volumes(cluster).values())
    )


def _configure_by_hand(cluster: MirrorCluster, name: str, number: int) -> None:
    """Mounts a baseline's DRBD device at /mnt/NAME of _PRIMARY."""
    addresses = {"a": cluster.address(_PRIMARY), "b": cluster.address(_PEER)}
    resource = _RESOURCE_BY_HAND.format(name=name, number=number, **addresses)
    drbdadm = f"drbdadm --config-file=/root/{name}.conf"
    file = f"{DATA_DIR}/{name}"
    for machine in cluster.machines.values():
        machine.run(
            f"cat >/root/{name}.conf && fallocate -l {_VOLUME_MIB}M {file} && "
            f"losetup --direct-io=on /dev/loop10{number} {file} && "
            f"{drbdadm} create-md --force {name} && {drbdadm} up {name}",
            f"global {{ usage-count no; }}\n{resource}",
        )
        if name == _DURABLE:
            machine.run(f"chattr +S {file} && drbdsetup disk-options {number} --disk-flushes=no")
    mount_options = "nobarrier" if name == _DURABLE else "defaults"
    device = f"/dev/drbd{number}"
    cluster.machines[_PRIMARY].run(
        f"{drbdadm} wait-connect {name} && {drbdadm} new-current-uuid --clear-bitmap {name}/0 && "
        f"{drbdadm} primary {name} && mkfs.ext4 -q -b 4096 -E nodiscard,lazy_itable_init=0 {device} && "
        f"mkdir /mnt/{name} && mount -o {mount_options} {device} /mnt/{name}"
    )


def _measure_writes(cluster: MirrorCluster) -> list[Figure]:
    _run_pods(cluster, ["mirrored"], "mirrored")
    _run_pods(cluster, ["local"], "local")
    for number, name in enumerate(_BY_HAND):
        _configure_by_hand(cluster, name, number)
    machine = cluster.machines[_PRIMARY]
    link = read_volumes(cluster)["mirrored"].mirror.link

    def writes_per_second(block_size: str, target: str) -> float:
        command = [*_FIO.split(), f"--bs={block_size}"]
        if target in _BY_HAND:
            report = machine.run(shlex.join([*command, f"--directory=/mnt/{target}"]))
        else:
            report = cluster.control.exec(target, *command, "--directory=/data")
        return float(json.loads(report[report.index("{") :])["jobs"][0]["write"]["iops"])

    figures = []
    for block_size in _BLOCK_SIZES:
        rates = _alternate(partial(writes_per_second, block_size), ["mirrored", *_BY_HAND, "local"])
        for baseline in (*_BY_HAND, "local"):
            ratios = [ours / theirs for ours, theirs in zip(rates["mirrored"], rates[baseline], strict=True)]
            figure = Figure(
                "mirror_write_ratio",
                median(ratios),
                "ratio",
                anchor=f"{baseline}_writes_per_s",
                anchor_value=median(rates[baseline]),
                notes={
                    "block": block_size,
                    "writes_per_s": round(median(rates["mirrored"]), 1),
                    "rounds": f"{min(ratios):.2f}..{max(ratios):.2f}",
                },
            )
            figures.append(figure)
    # A device without its peer would have been faster.
    expect(read_volumes(cluster)["mirrored"].mirror.link == link, "the mirrored volume has lost its peer")
    expect(machine.run("grep -c 'cs:Connected.*UpToDate/UpToDate' /proc/drbd") == "3", "DRBD is disconnected")
    return figures


def _alternate(measure: Callable[[str], float], targets: list[str]) -> dict[str, list[float]]:
    """Measures each target once in each round. The order rotates, and a first round only warms up."""
    results: dict[str, list[float]] = {target: [] for target in targets}
    for number in range(_ROUNDS + 1):
        first = number % len(targets)
        for target in targets[first:] + targets[:first]:
            results[target].append(measure(target))
    return {target: values[1:] for target, values in results.items()}


def _measure_memory(cluster: MirrorCluster) -> list[Figure]:
    """The same agents run all three sets of pods in turn, so the growth includes what local volumes load."""
    megabytes = {}
    for storage_class in ("", "local", "mirrored"):
        cluster.control.cli("delete", "pods,persistentvolumeclaims", "--all")
        _run_pods(
            cluster, [f"{storage_class or 'plain'}-{number}" for number in range(_VOLUMES)], storage_class
        )
        time.sleep(_SETTLE_SECONDS)
        for node, machine in cluster.machines.items():
            megabytes[storage_class, node] = int(machine.run(_AGENT_MEMORY)) / 1024
    return [
        Figure(
            "mirror_agent_growth_mb",
            megabytes["mirrored", node] - megabytes["", node],
            "MB",
            anchor="without_volumes_mb",
            anchor_value=megabytes["", node],
            notes={
                "node": role,
                "over_local_volumes_mb": round(megabytes["mirrored", node] - megabytes["local", node], 1),
            },
        )
        for node, role in ((_PRIMARY, "primary"), (_PEER, "secondary"))
    ]
