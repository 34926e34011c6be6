"""The steps of `./scripts/vm mirror-recovery`: a mirrored volume outlasts restarts, damage and restores.

The machines boot and shut down through systemd, unlike those of `mirror-faults`. The workload is that of
`writer.py`. The docstring of a step is its line in the report.
"""

import json
import shutil
from collections.abc import Callable, Sequence
from pathlib import Path

from orchestra.features.backups.restic.locating import require_restic
from orchestra.objects import volumes
from orchestra.objects.volumes import drbd
from scripts.harness.tour import expect
from scripts.virtual.mirror_cluster import MirrorCluster, until
from scripts.virtual.mirror_faults.observations import Console
from scripts.virtual.mirror_steps.writer import (
    CLAIM,
    on_primary,
    read_peer,
    read_volume,
    start_writer,
    volume_command,
    wait_for_rows,
    wait_until_redundant,
)
from tests.integration.sites_cluster import master_on

_MASTER = "m1"
# The class equals the built-in one, except that one step shortens its interval between comparisons.
_CLASS = "mirrored-own"
_DEFAULT_VERIFY_SECONDS = drbd.DEFAULT_SECONDS[drbd.VERIFY_SECONDS]
_CHECK_FILE = "md5sum -c data/random.md5"
# The commands of "When the copies differ" in docs/how-to/mirrored-volumes.md.
_RESCUE = """cp mirror/image /var/tmp/rescue
cd overwritten/*
for block in *; do dd if=$block of=/var/tmp/rescue bs=4k seek=$block conv=notrunc; done
mount -o loop /var/tmp/rescue /mnt
base64 /mnt/data/random
umount /mnt"""


def _identity(cluster: MirrorCluster) -> tuple[int, str, int]:
    """Returns what changes if the volume or its pod is interrupted: the link, and the pod's uid and restarts."""
    pod = cluster.control.read("pod", "writer-0")
    link = json.loads(read_volume(cluster)[2][volumes.MIRROR])["link"]
    return link, pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]


def _wait_for_event(cluster: MirrorCluster, reason_prefix: str, text: str = "") -> str:
    """Returns the message of an event that contains `text`."""

    def messages() -> list[str]:
        events = cluster.control.read("events")["items"]
        found = [each["message"] for each in events if each["reason"].startswith(reason_prefix)]
        return [message for message in found if text in message]

    return until(f"there is no event {reason_prefix} {text}", messages)[0]


def _backups(cluster: MirrorCluster) -> tuple[str, str]:
    """Returns the backups' folder, and the flag that opens it."""
    folder = cluster.control.directory
    return str(folder / "backups"), f"--password-file={folder / 'password'}"


def _restore_master(cluster: MirrorCluster) -> None:
    """Replaces the master with one that is restored from the scheduled backup."""
    data_dir = cluster.control.directory / master_on(_MASTER)
    members = f"--initial-cluster={_MASTER}={cluster.control.network.address(_MASTER)}:7071"
    cluster.cut_power(_MASTER)
    shutil.rmtree(data_dir)
    cluster.control.cli(
        "snapshot", "restore", *_backups(cluster), f"--data-dir={data_dir}", f"--name={_MASTER}", members
    )
    cluster.power_on(_MASTER)


def _install_restic(cluster: MirrorCluster, *nodes: str) -> None:
    for node in nodes:
        cluster.machines[node].copy_in(Path(require_restic("this computer")), "/usr/local/bin")


def _replace_class(cluster: MirrorCluster, verify_seconds: int = _DEFAULT_VERIFY_SECONDS) -> None:
    """Creates the volume's class again, since its parameters are immutable."""
    cluster.control.cli("delete", "storageclass", _CLASS, "--ignore-not-found")
    cluster.control.apply(
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": _CLASS},
            "provisioner": volumes.PROVISIONER,
            "volumeBindingMode": "WaitForFirstConsumer",
            "parameters": {
                volumes.REPLICATION_PARAMETER: volumes.SYNCHRONOUS,
                drbd.VERIFY_SECONDS: str(verify_seconds),
            },
        }
    )


def start(cluster: MirrorCluster) -> str:
    """A pod writes to a mirrored volume"""
    _replace_class(cluster)
    start_writer(cluster, _CLASS)
    rows = wait_for_rows(cluster)
    on_primary(cluster, "head -c 1M /dev/urandom >data/random && md5sum data/random >data/random.md5 && sync")
    return f"{rows} rows"


def restart_agents(cluster: MirrorCluster) -> str:
    """Both agents restart, as in an upgrade"""
    before = _identity(cluster)
    for node in "ab":
        cluster.machines[node].run("systemctl restart orchestra-agent")
        wait_until_redundant(cluster)
    wait_for_rows(cluster)
    expect(_identity(cluster) == before, f"{before} has become {_identity(cluster)}")
    return "neither the link nor the pod was interrupted"


def _compare(cluster: MirrorCluster) -> None:
    """Runs a comparison that finds a difference, and waits until the copies are equal again."""
    link = _identity(cluster)[0]
    _replace_class(cluster, verify_seconds=10)
    until("no difference is found", lambda: _identity(cluster)[0] > link)
    _replace_class(cluster)
    wait_until_redundant(cluster)
    finding = f"node {read_peer(cluster)} keeps its overwritten data"
    expect(finding in cluster.status(), f"`status` does not say that {finding}")


def _on_peer(cluster: MirrorCluster, script: str) -> str:
    return cluster.machines[read_peer(cluster)].run(f"set -e; cd {read_volume(cluster)[1]}; {script}")


def _delete_overwritten(cluster: MirrorCluster) -> None:
    _on_peer(cluster, "rm -r overwritten")
    until("the deleted data is still named", lambda: drbd.OVERWRITTEN_ON not in read_volume(cluster)[2])


def keep_damaged_copy(cluster: MirrorCluster) -> str:
    """A copy that differs widely is kept as a whole, and replaced"""
    _on_peer(
        cluster, "yes | dd of=mirror/image iflag=fullblock oflag=direct conv=notrunc bs=1M seek=44 count=20"
    )
    _compare(cluster)
    expect(_on_peer(cluster, "tail -c2 overwritten/*/image") == "y", "the kept copy was overwritten")
    expect(_on_peer(cluster, "tail -c2 mirror/image") != "y", "the new copy is damaged")
    _delete_overwritten(cluster)
    return _wait_for_event(cluster, "VolumeDegraded", "bytes differ")


def repair_damage(cluster: MirrorCluster) -> str:
    """A block of the primary is damaged, and the file is rescued from what the comparison has overwritten"""
    block = on_primary(cluster, "debugfs -c -R 'bmap data/random 0' mirror/image")
    on_primary(
        cluster, f"dd if=/dev/zero of=mirror/image oflag=direct conv=notrunc bs=4k seek={block} count=1"
    )
    _compare(cluster)
    digest = f"dd if=mirror/image iflag=direct bs=4k skip={block} count=1 | md5sum"
    expect(_on_peer(cluster, digest) == on_primary(cluster, digest), "the copies still differ")
    expect(_on_peer(cluster, "ls overwritten/*") == block, "other blocks were kept")
    rescued = _on_peer(cluster, _RESCUE)
    node, home, _ = read_volume(cluster)
    cluster.machines[node].run(f"cd {home} && base64 -d >data/random && sync && {_CHECK_FILE}", rescued)
    _delete_overwritten(cluster)
    return f"block {block}"


def back_up(cluster: MirrorCluster) -> str:
    """A scheduled backup saves the volume with restic"""
    _install_restic(cluster, "a", "b")
    password = cluster.control.directory / "password"
    password.write_text("swordfish\n")
    before = _identity(cluster)
    usual_flags = cluster.master_flags
    # A master takes its first backup as soon as it starts.
    cluster.master_flags = [
        *usual_flags,
        f"--backup-to={_backups(cluster)[0]}",
        "--backup-schedule=@every 480000h",
        "--backup-volumes",
        f"--backup-password-file={password}",
    ]
    cluster.control.stop(master_on(_MASTER))
    cluster.power_on(_MASTER)
    cluster.master_flags = usual_flags
    message = _wait_for_event(cluster, "Backup")
    expect("it has 1 volume" in message, message)
    expect(_identity(cluster) == before, "the master's restart or the backup has interrupted the volume")
    on_primary(cluster, "echo >data/after-backup && sync")
    return message


def reboot_by_command(cluster: MirrorCluster) -> str:
    """`orchestra node reboot` reboots the primary"""
    node = read_volume(cluster)[0]
    cluster.control.cli("node", "reboot", node)
    expect(read_volume(cluster)[0] != node, "the volume has not left the node")
    wait_until_redundant(cluster)
    return f"the pod continues on node {read_volume(cluster)[0]} with {wait_for_rows(cluster)} rows"


def reboot_by_hand(cluster: MirrorCluster) -> str:
    """The primary is rebooted without a drain"""
    node = read_volume(cluster)[0]
    machine = cluster.machines[node]
    boot_id = machine.boot_id()
    console = Console(machine)
    # The connection may end before the answer.
    machine.run("systemctl reboot", check=False)
    until("the volume stays on the node", lambda: read_volume(cluster)[0] != node)
    until("the machine does not return", lambda: machine.boot_id() not in ("", boot_id))
    expect("I/O error" not in console.text(), "the volume was not unmounted cleanly")
    wait_until_redundant(cluster)
    return f"the pod continues on node {read_volume(cluster)[0]} with {wait_for_rows(cluster)} rows"


def restore_older_store(cluster: MirrorCluster) -> str:
    """A restored store trusts the disks"""
    # After two reboots and this move, the backup names the wrong node as the primary.
    node = read_peer(cluster)
    volume_command(cluster, "move", "--to", node)
    rows = wait_for_rows(cluster)
    _restore_master(cluster)
    until("the store keeps its outdated record", lambda: read_volume(cluster)[0] == node)
    wait_until_redundant(cluster)
    until(
        "the pod is not replaced", lambda: cluster.control.read("pod", "writer-0")["spec"]["nodeName"] == node
    )
    expect(wait_for_rows(cluster) > rows, "rows are missing")
    on_primary(cluster, f"{_CHECK_FILE} && test -e data/after-backup")
    return cluster.control.cli("snapshot", "restore-volumes", *_backups(cluster)).strip()


def keep_second_copy(cluster: MirrorCluster) -> str:
    """The master and the primary are lost, and the second copy is preferred to the backup"""
    node = read_volume(cluster)[0]
    peer = read_peer(cluster)
    rows = wait_for_rows(cluster)
    cluster.cut_power(_MASTER, node)
    _restore_master(cluster)
    until("the store keeps its outdated record", lambda: read_volume(cluster)[0] == node)
    cluster.control.cli("delete", "node", node)
    message = cluster.control.cli("snapshot", "restore-volumes", *_backups(cluster)).strip()
    until("the volume does not fail over", lambda: read_volume(cluster)[0] == peer)
    expect(wait_for_rows(cluster) > rows, "rows are missing")
    on_primary(cluster, f"{_CHECK_FILE} && test -e data/after-backup")
    return message


def restore_lost_cluster(cluster: MirrorCluster) -> str:
    """All machines are lost, and the backup alone restores the volume"""
    # The last machine returns with an empty disk, and node c takes the place of the other one.
    node = read_volume(cluster)[0]
    (other,) = {"a", "b"} - {node}
    cluster.cut_power(_MASTER, node)
    cluster.machines[node].reinstall()
    _restore_master(cluster)
    cluster.control.cli("delete", "node", other)
    cluster.control.cli("revoke", f"node/{node}")
    cluster.add_nodes(node, "c")
    _install_restic(cluster, node, "c")
    message = cluster.control.cli("snapshot", "restore-volumes", *_backups(cluster)).strip()
    wait_for_rows(cluster)
    wait_until_redundant(cluster)
    on_primary(cluster, f"{_CHECK_FILE} && test ! -e data/after-backup")
    return message


def restore_deleted_claim(cluster: MirrorCluster) -> str:
    """A deleted claim and its workload return with their namespace"""
    cluster.control.cli("delete", "statefulset/writer", f"pvc/{CLAIM}")
    until("the volume is not erased", lambda: not cluster.control.read("persistentvolumes")["items"])
    folder, password = _backups(cluster)
    cluster.control.cli("snapshot", "restore-namespace", folder, "default", password)
    rows = wait_for_rows(cluster, may_have_lost=True)
    wait_until_redundant(cluster)
    on_primary(cluster, _CHECK_FILE)
    return f"{rows} rows"


STEPS: Sequence[Callable[[MirrorCluster], str]] = (
    start,
    restart_agents,
    keep_damaged_copy,
    repair_damage,
    back_up,
    reboot_by_command,
    reboot_by_hand,
    restore_older_store,
    keep_second_copy,
    restore_lost_cluster,
    restore_deleted_claim,
)
