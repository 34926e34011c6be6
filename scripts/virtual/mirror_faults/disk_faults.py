"""The faults of `./scripts/vm mirror-faults` in which a node's data disk fails while its machine runs."""

import time
from contextlib import AbstractContextManager

from scripts.harness.tour import expect
from scripts.virtual.mirror_cluster import until
from scripts.virtual.mirror_faults.observations import read_volumes
from scripts.virtual.mirror_faults.trial import Trial
from scripts.virtual.node_machine import DATA_DIR
from scripts.virtual.volatile_disk import DEVICE, VolatileDiskNode

_PAUSE_SECONDS_MAX = 60
# By this time, an agent has reported a hung disk.
_DETECTION_SECONDS = 40
# A slow disk stalls, and then works for a moment, for three times as long as it takes to detect a hang.
_STALL_SECONDS = 3
_STALLS = 30


def _hung_disk(trial: Trial, node: str) -> AbstractContextManager[None]:
    machine = trial.cluster.machines[node]
    assert isinstance(machine, VolatileDiskNode)
    return machine.hung_disk()


def _pauses(trial: Trial, since: float) -> str:
    pauses = (f"{each.database.name} {each.longest_pause_since(since):.0f} s" for each in trial.clients)
    return f"the longest pauses between commits: {', '.join(pauses)}"


def _expect_named(trial: Trial, node: str) -> None:
    def is_named() -> bool:
        outputs = trial.cluster.status(), trial.cluster.control.cli("volume", "ls")
        text = f"not redundant: the disk of node {node} has failed"
        return all(output.count(text) == len(trial.volumes) for output in outputs)

    until(f"`status` or `volume ls` does not name the disk of node {node}", is_named, 20)


def _outlast_hang(trial: Trial, node: str) -> str:
    roles = [
        f"{name}'s {'primary' if each.primary == node else 'secondary'}"
        for name, each in trial.volumes.items()
    ]
    with _hung_disk(trial, node):
        began = time.monotonic()
        time.sleep(_DETECTION_SECONDS)
        trial.wait_for_commits(time.monotonic())
        _expect_named(trial, node)
    trial.settle()
    pause = max(client.longest_pause_since(began) for client in trial.clients)
    expect(pause <= _PAUSE_SECONDS_MAX, _pauses(trial, began))
    return f"{' and '.join(roles)}; {_pauses(trial, began)}"


def hang_primary_disk(trial: Trial) -> str:
    """Primary's disk hangs"""
    return _outlast_hang(trial, trial.roles()[0])


def hang_peer_disk(trial: Trial) -> str:
    """Secondary's disk hangs"""
    return _outlast_hang(trial, trial.roles()[1])


def hang_both_disks(trial: Trial) -> str:
    """Both disks hang"""
    primary, peer = trial.roles()
    began = time.monotonic()
    with _hung_disk(trial, primary), _hung_disk(trial, peer):
        time.sleep(2 * _DETECTION_SECONDS)
        for name, volume in read_volumes(trial.cluster).items():
            expect(volume.primary == trial.volumes[name].primary, f"{name} has failed over to a hung disk")
            expect(volume.problem, f"{name} is shown as redundant")
    trial.settle()
    return _pauses(trial, began)


def slow_down_disk(trial: Trial) -> str:
    """Primary's disk is slow"""
    primary, _ = trial.roles()
    before = trial.volumes
    began = time.monotonic()
    for _ in range(_STALLS):
        with _hung_disk(trial, primary):
            time.sleep(_STALL_SECONDS)
        time.sleep(0.02)
    trial.settle()
    expect(trial.volumes == before, f"{before} has become {trial.volumes}")
    return f"no failover; {_pauses(trial, began)}"


def _wait_for_departure(trial: Trial, primary: str, peer: str) -> None:
    until(
        "the databases stay on the node",
        lambda: all(each.commits[-1].node == peer for each in trial.clients),
        120,
    )
    _expect_named(trial, primary)


def report_file_system_error(trial: Trial) -> str:
    """File system error on the primary's disk"""
    primary, peer = trial.roles()
    began = time.monotonic()
    trial.cluster.machines[primary].run(f"echo test >/sys/fs/ext4/{DEVICE}/trigger_fs_error")
    _wait_for_departure(trial, primary, peer)
    trial.settle()
    return _pauses(trial, began)


def make_disk_read_only(trial: Trial) -> str:
    """Primary's disk turns read-only until a reboot"""
    primary, peer = trial.roles()
    began = time.monotonic()
    trial.cluster.machines[primary].run(
        f"mount -o remount,errors=remount-ro {DATA_DIR} && echo test >/sys/fs/ext4/{DEVICE}/trigger_fs_error"
    )
    _wait_for_departure(trial, primary, peer)
    trial.kill(primary)
    trial.cluster.power_on(primary)
    trial.settle()
    return _pauses(trial, began)
