"""The faults of `./scripts/vm mirror-faults`.

Each begins and ends with redundant volumes, checks that no acknowledged row is missing, and returns what it
saw. Its docstring is its title in the output.
"""

import re
import time

from scripts.harness.tour import expect
from scripts.virtual.mirror_cluster import until
from scripts.virtual.mirror_faults.client import PAYLOAD_BYTES
from scripts.virtual.mirror_faults.observations import Console, read_volumes
from scripts.virtual.mirror_faults.trial import STALL_SECONDS_MAX, Trial
from scripts.virtual.node_machine import DATA_DIR

SPARE_NODE = "c"
# A partition outlasts all timeouts of a failover, and the lease of a pod.
_PARTITION_SECONDS = 30
# So much data makes a resynchronization last for several seconds.
_BALLAST_MIB = 24


def kill_primary(trial: Trial) -> str:
    """Primary killed"""
    primary, peer = trial.roles()
    times = trial.fail_over(primary, peer)
    trial.cluster.heal()
    return f"{times}; {trial.settle_after_return(primary, peer)}"


def kill_peer(trial: Trial) -> str:
    """Secondary killed"""
    primary, peer = trial.roles()
    began = trial.kill(peer)
    trial.cluster.power_on(peer)
    delay = trial.wait_for_commits(began)
    return f"commits after {delay:.0f} s; {trial.settle_after_return(peer, primary)}"


def kill_both_at_once(trial: Trial) -> str:
    """Both killed at once"""
    nodes = trial.roles()
    began = trial.kill(*nodes)
    trial.cluster.power_on(*nodes)
    delay = trial.wait_for_commits(began)
    trial.settle()
    return f"commits after {delay:.0f} s"


def kill_both_in_turn(trial: Trial) -> str:
    """Both killed in turn"""
    first, second = trial.roles()
    if trial.random.random() < 0.5:
        first, second = second, first
    boot_id = trial.boot_id(first)
    began = trial.kill(first)
    trial.isolate(first)
    trial.cluster.power_on(first)
    trial.wait_for_commits(began)
    trial.wait_for_random_moment()
    began = trial.kill(second)
    trial.cluster.heal()
    trial.isolate(second)
    trial.cluster.power_on(second)
    # The masters now reach only the node with the stale copies.
    until(f"node {first} has not returned", lambda: trial.boot_id(first) != boot_id)
    time.sleep(10)
    for name, volume in read_volumes(trial.cluster).items():
        expect(volume.primary == second, f"the STALE copy of {name} on node {first} was promoted")
    trial.cluster.heal()
    trial.wait_for_commits(began)
    trial.settle()
    return f"{first} and then {second}; the stale copies on {first} were not promoted"


def kill_during_resynchronization(trial: Trial) -> str:
    """Kill during a resynchronization"""
    name = trial.random.choice(sorted(trial.volumes))
    volume = trial.volumes[name]
    source = volume.primary
    target = volume.mirror.peer
    victim = trial.random.choice((source, target))
    began = trial.kill(target)
    trial.isolate(target)
    trial.cluster.power_on(target)
    trial.wait_for_commits(began)
    ballast = f"{volume.mount_point}/ballast"
    trial.cluster.machines[source].run(
        f"yes {began} | head -c {_BALLAST_MIB}M >{ballast} && sync {ballast} && rm {ballast}"
    )
    console = Console(trial.cluster.machines[source])
    trial.cluster.heal()
    device = f"drbd{volume.minor(source)}:"
    until("no resynchronization begins", lambda: f"{device} Began resync" in console.text())
    time.sleep(trial.random.uniform(0, 0.5))
    began = trial.kill(victim)
    is_interrupted = f"{device} Resync done" not in console.text()
    trial.cluster.power_on(victim)
    trial.wait_for_commits(began)
    trial.settle()
    role = "source" if victim == source else "target"
    if not is_interrupted:
        return f"the {role} for {name}, but the resynchronization had just ended"
    trial.interrupted_resynchronizations += 1
    return f"the {role} for {name}"


def kill_leader_and_primary(trial: Trial) -> str:
    """Leading master and primary killed at once"""
    primary, peer = trial.roles()
    members = trial.cluster.control.cli("member", "list", "--no-headers").splitlines()
    (line,) = (line for line in members if "leader" in line.split())
    (leader,) = set(line.split()) & set(trial.cluster.masters)
    began = trial.kill(leader, primary)
    trial.isolate(primary)
    trial.cluster.power_on(primary)
    delay = trial.wait_for_commits(began)
    trial.cluster.heal()
    trial.cluster.power_on(leader)
    return f"commits after {delay:.0f} s; {trial.settle_after_return(primary, peer)}"


def _outlast_partition(trial: Trial) -> str:
    """Checks that the databases commit while the partition lasts, and then heals it."""
    began = time.monotonic()
    time.sleep(_PARTITION_SECONDS)
    trial.wait_for_commits(time.monotonic())
    pause = max(client.longest_pause_since(began) for client in trial.clients)
    trial.cluster.heal()
    trial.settle()
    return f"the longest pause between commits was {pause:.0f} s"


def cut_between_nodes(trial: Trial) -> str:
    """Partition between the nodes"""
    primary, peer = trial.roles()
    trial.cluster.partition([primary], [peer])
    return _outlast_partition(trial)


def cut_primary_from_masters(trial: Trial) -> str:
    """Primary cut off from the masters"""
    trial.cluster.partition([trial.roles()[0]], trial.cluster.masters)
    return _outlast_partition(trial)


def cut_peer_from_masters(trial: Trial) -> str:
    """Secondary cut off from the masters"""
    trial.cluster.partition([trial.roles()[1]], trial.cluster.masters)
    return _outlast_partition(trial)


def isolate_primary(trial: Trial) -> str:
    """Primary cut off from everything"""
    trial.isolate(trial.roles()[0])
    return _outlast_partition(trial)


def isolate_peer(trial: Trial) -> str:
    """Secondary cut off from everything"""
    trial.isolate(trial.roles()[1])
    return _outlast_partition(trial)


def cut_off_masters(trial: Trial) -> str:
    """Both nodes cut off from the masters"""
    began = time.monotonic()
    links = {name: volume.mirror.link for name, volume in trial.volumes.items()}
    trial.cluster.partition(trial.roles(), trial.cluster.masters)
    time.sleep(_PARTITION_SECONDS)
    for client in trial.clients:
        pause = client.longest_pause_since(began)
        expect(pause < STALL_SECONDS_MAX, f"{client.database.name} has not committed for {pause:.0f} s")
    trial.cluster.heal()
    trial.cluster.wait_until_ready(*trial.roles())
    trial.settle()
    for name, volume in trial.volumes.items():
        expect(volume.mirror.link == links[name], f"the return of the masters has interrupted {name}")
    return "the pair kept committing, and did not fail over"


def _fill_command(folder: str) -> str:
    """Returns a script that fills a file system with the file `filler`, and prints the free KiB."""
    # fallocate keeps what it has allocated when it fails, and dd takes the last blocks.
    return (
        f"cd {folder}; fallocate -l 1T filler; dd if=/dev/zero of=filler bs=4k oflag=append conv=notrunc,fsync; "
        "df --output=avail . | tail -1"
    )


def fill_volumes(trial: Trial) -> str:
    """Full volumes"""
    failures = {client: client.failures for client in trial.clients}
    for client in trial.clients:
        volume = trial.volumes[client.database.name]
        trial.cluster.machines[volume.primary].run(_fill_command(volume.mount_point))
        client.payload_bytes = 30_000
    for client, count in failures.items():
        until(f"{client.database.name} refuses no row", lambda: client.failures > count + 1, 180)  # noqa: B023
        client.payload_bytes = PAYLOAD_BYTES
    for volume in read_volumes(trial.cluster).values():
        trial.cluster.machines[volume.primary].run(f"rm {volume.mount_point}/filler")
    trial.settle()
    return "both databases refused rows, and recovered when there was space again"


def fill_node_disk(trial: Trial) -> str:
    """Full disk on the primary's node"""
    node, _ = trial.roles()
    free_kib = trial.cluster.machines[node].run(_fill_command(DATA_DIR))
    expect(re.fullmatch(r"\d{1,3}", free_kib), f"the disk still has {free_kib} KiB")
    began = time.monotonic()
    time.sleep(_PARTITION_SECONDS)
    trial.wait_for_commits(time.monotonic())
    pause = max(client.longest_pause_since(began) for client in trial.clients)
    trial.cluster.machines[node].run(f"rm {DATA_DIR}/filler")
    trial.settle()
    return f"the longest pause between commits was {pause:.0f} s"


def replace_peer(trial: Trial) -> str:
    """Secondary stays away"""
    primary, peer = trial.roles()
    trial.wait_for_commits(trial.kill(peer))
    trial.cluster.add_nodes(SPARE_NODE)
    until(
        f"node {SPARE_NODE} does not replace node {peer}",
        lambda: all(volume.mirror.peer == SPARE_NODE for volume in read_volumes(trial.cluster).values()),
    )
    trial.settle()
    # Only a failover shows that the new copies have all rows.
    times = trial.fail_over(primary, SPARE_NODE)
    trial.cluster.heal()
    trial.settle()
    return f"{SPARE_NODE} has replaced {peer}, and then taken over: {times}"
