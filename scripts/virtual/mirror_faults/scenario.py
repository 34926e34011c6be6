"""Plans and runs the faults of `./scripts/vm mirror-faults`, and reports the failover times."""

import random
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from scripts.harness.tour import expect
from scripts.virtual import node_image
from scripts.virtual.mirror_cluster import mirror_cluster, until
from scripts.virtual.mirror_faults import databases, disk_faults, faults
from scripts.virtual.mirror_faults.client import Client
from scripts.virtual.mirror_faults.trial import Failover, Trial

Fault = Callable[[Trial], str]

# One round of kills, with the number of machines that each fault kills.
_KILLS: Sequence[tuple[Fault, int]] = (
    (faults.kill_primary, 1),
    (faults.kill_primary, 1),
    (faults.kill_primary, 1),
    (faults.kill_peer, 1),
    (faults.kill_both_at_once, 2),
    (faults.kill_both_in_turn, 2),
    (faults.kill_during_resynchronization, 2),
)
# These happen once, at random places between the kills.
_ONCE: Sequence[tuple[Fault, int]] = (
    (faults.kill_leader_and_primary, 1),
    (faults.cut_between_nodes, 0),
    (faults.cut_primary_from_masters, 0),
    (faults.cut_peer_from_masters, 0),
    (faults.isolate_primary, 0),
    (faults.isolate_peer, 0),
    (faults.cut_off_masters, 0),
    (faults.fill_volumes, 0),
    (disk_faults.hang_primary_disk, 0),
    (disk_faults.hang_peer_disk, 0),
    (disk_faults.hang_both_disks, 0),
    (disk_faults.slow_down_disk, 0),
    (disk_faults.report_file_system_error, 0),
    (disk_faults.make_disk_read_only, 1),
)
# These come last. A third node would replace each killed one, and a node keeps its taint for disk pressure for
# some minutes.
_LAST: Sequence[tuple[Fault, int]] = ((faults.replace_peer, 2), (faults.fill_node_disk, 0))
FAULTS = {fault.__name__: fault for fault, _ in (*_KILLS, *_ONCE, *_LAST)}
_FAULTS_PER_INTEGRITY_CHECK = 3


def plan(kills: int, seed: int) -> list[Fault]:
    """Returns faults in random order that kill at least so many machines."""
    chance = random.Random(seed)
    chosen = list(_ONCE)
    rest: list[tuple[Fault, int]] = []
    while sum(count for _, count in (*chosen, *_LAST)) < kills:
        rest = rest or chance.sample(_KILLS, len(_KILLS))
        chosen.append(rest.pop())
    chance.shuffle(chosen)
    return [fault for fault, _ in (*chosen, *_LAST)]


def run(folder: Path, planned: Sequence[Fault], seed: int) -> None:
    """Runs the faults, and prints a line after each. Raises: Failed, SubprocessError."""
    print(f"Seed {seed}, {len(planned)} faults.")
    print(
        f"The only setting that is not the default: {databases.REPLACE_SECONDS} s until a peer is replaced."
    )
    print("Failover times are: master's decision/volume mounted/pod running/first commit.", flush=True)
    began = time.monotonic()
    system = node_image.system_image()
    archive = databases.make_postgres_archive(system, folder / "initdb")
    with ExitStack() as stack:
        cluster = stack.enter_context(
            mirror_cluster(
                folder,
                spare_nodes=[faults.SPARE_NODE],
                masters=("m1", "m2", "m3"),
                volatile_disks=True,
            )
        )
        for node in ("a", "b"):
            cluster.machines[node].copy_in(archive, databases.ARCHIVE_FOLDER)
        cluster.control.apply(*databases.manifests(system))
        addresses = {node: cluster.address(node) for node in cluster.machines}
        trial = Trial(cluster, [Client(database, addresses) for database in databases.DATABASES], seed)
        for client in trial.clients:
            stack.callback(client.stop)
        stack.callback(lambda: print(_failover_table(trial.failovers), flush=True))
        trial.settle()
        _print_result(began, "Both databases commit on redundant volumes")
        for number, fault in enumerate(planned, 1):
            started = time.monotonic()
            trial.wait_for_random_moment()
            try:
                outcome = fault(trial)
                if number % _FAULTS_PER_INTEGRITY_CHECK == 0:
                    trial.check_integrity()
                    outcome += "; integrity checked"
            except Exception:
                _print_result(started, f"{fault.__doc__}", mark="FAILED")
                raise
            _print_result(
                started, f"[{number}/{len(planned)}, {trial.kills} kills] {fault.__doc__}: {outcome}"
            )
        started = time.monotonic()
        _print_result(started, _check_at_end(trial))
        if faults.kill_during_resynchronization in planned:
            expect(trial.interrupted_resynchronizations, "no kill has interrupted a resynchronization")
    rows = " and ".join(f"{len(client.commits)} in {client.database.name}" for client in trial.clients)
    print(
        f"{time.monotonic() - began:5.0f}s  {trial.kills} kills, and no acknowledged row is missing: {rows}"
    )


def _print_result(started: float, text: str, mark: str = "ok") -> None:
    print(f"{time.monotonic() - started:5.0f}s  {mark}  {text}", flush=True)


def _check_at_end(trial: Trial) -> str:
    """Checks the databases once more, stops them, and compares the copies."""
    cluster = trial.cluster
    for client in trial.clients:
        client.stop()
        client.check_rows()
        client.check_integrity()
    # Stopping the pods leaves the volumes mounted.
    for database in databases.DATABASES:
        cluster.control.cli("scale", f"{database.kind.lower()}/{database.name}", "--replicas=0")
    until("the pods have not stopped", lambda: not cluster.control.read("pods")["items"])
    volume = trial.volumes[databases.POSTGRES.name]
    data = f"{volume.home}/data/postgres"
    cluster.machines[volume.primary].run(f"{databases.POSTGRES_PROGRAMS}/pg_checksums --check {data}")
    for name, volume in trial.volumes.items():
        cluster.machines[volume.primary].run(f"fsfreeze --freeze {volume.mount_point}")
        script = f"e2fsck -fn {volume.image} >&2 && md5sum <{volume.image}"
        with ThreadPoolExecutor() as threads:
            digests = [threads.submit(cluster.machines[node].run, script) for node in volume.mirror.endpoints]
        expect(digests[0].result() == digests[1].result(), f"the two images of {name} DIFFER")
    return "The integrity checks, pg_checksums and e2fsck pass, and both images of each volume are identical"


def _failover_table(failovers: Sequence[Failover]) -> str:
    """Returns the median and the maximum of the seconds from a power cut until each stage."""
    titles = ("decision", "mounted", "pod running", "first commit")
    lines = [f"{'Seconds after a power cut (median/max)':40}" + "".join(f"{title:>14}" for title in titles)]
    for database in databases.DATABASES:
        rows = [each[1:] for each in failovers if each.database == database.name]
        cells = [f"{median(times):.1f}/{max(times):.1f}" for times in zip(*rows, strict=True)]
        lines.append(
            f"{f'{database.name}, {len(rows)} failovers':40}" + "".join(f"{cell:>14}" for cell in cells)
        )
    return "\n".join(lines)
