"""A cluster that is restored from a snapshot after all disks are lost."""

import asyncio
import json
import shutil
from pathlib import Path

from orchestra.testing import AsyncCluster, AsyncFault
from scripts.chaos_scenarios import history
from scripts.chaos_scenarios.dialling import ETCD_PORT, PEER_PORT, address_of
from scripts.chaos_scenarios.history import WatchedRecord
from scripts.chaos_scenarios.trial import Scenario, Trial


async def restore(trial: Trial) -> None:
    """Saves a snapshot under load, deletes every master's data, and starts three new masters from the file."""
    cluster = trial.cluster
    for number in trial.rounds():
        await trial.pause(0.5, 1.0)
        file = trial.folder / f"{number}.snapshot"
        saved = json.loads(await cluster.run(["snapshot", "save", file, "-o", "json"]))["revision"]
        await trial.pause(0.3, 1.0)
        before = trial.workload
        await before.quiesce()
        record = await history.read_history(address_of(cluster, await cluster.leader(), ETCD_PORT), saved)
        await before.stop()
        _check_saved(trial, record, saved)
        kills = [await cluster.kill(name) for name in cluster.masters]
        for name in cluster.masters:
            await asyncio.to_thread(shutil.rmtree, cluster.machine(name).data_dir)
        trial.fault(f"all masters and their disks are lost; revision {saved} was saved")
        await asyncio.gather(*(_restore(cluster, file, kill) for kill in kills))
        again = await history.read_history(address_of(cluster, await cluster.leader(), ETCD_PORT), saved)
        if again.events != record.events:
            trial.findings.violations.append("the restored history differs from the saved one")
        trial.renew_workload()
        await trial.wait_for_write()
        await trial.wait_for_pods()
        await trial.pause(1.0, 2.0)


async def _restore(cluster: AsyncCluster, file: Path, kill: AsyncFault) -> None:
    peers = ",".join(f"{name}={address_of(cluster, name, PEER_PORT)}" for name in cluster.masters)
    machine = cluster.machine(kill.machine)
    flags = [f"--data-dir={machine.data_dir}", f"--name={machine.name}", f"--initial-cluster={peers}"]
    await cluster.run(["snapshot", "restore", file, *flags])
    await kill.undo(wait=False)


def _check_saved(trial: Trial, record: WatchedRecord, revision: int) -> None:
    """Checks calls and watches up to the revision of the snapshot. Later ones are lost by design."""
    *older, call_log = trial.call_logs()
    history.check_calls([*older, history.up_to(call_log, revision)], record, trial.findings)
    watchers = trial.workload.watchers
    watched = [history.watched_up_to(watcher.watched, revision) for watcher in watchers]
    history.check_watches(watched, record, sum(watcher.resumed for watcher in watchers), trial.findings)


SCENARIOS = (Scenario("restored", "a snapshot is saved, all disks are lost, it is restored", restore),)
