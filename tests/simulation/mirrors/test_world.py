"""A mirrored volume under every fault has one writer, loses no acknowledged write, and recovers.

More seeds: ./scripts/simulate --world mirrors --seeds 1..1000
"""

from collections import Counter

from orchestra_agent.features.drbd.steps import Action
from tests.simulation.mirrors.world import World
from tests.simulation.worlds import MIRRORS, play

SEEDS = range(1, 61)
# A user asks for these two, by replacing the volume's data.
NOT_SIMULATED = (Action.SET_ASIDE, Action.PROMOTE_BY_FORCE)
# These take effect at once, and each write needs the first.
NOT_COUNTED = (Action.MOUNT, Action.UNMOUNT)
PATHS = (
    *(action.name for action in Action if action not in (*NOT_SIMULATED, *NOT_COUNTED)),
    "VolumeFailover",
    "VolumeHandover",
    "VolumePeerReplaced",
    "VolumeVerified",
    "action interrupted",
    "blocked write finished alone",
    "conflict in the store",
    "difference found",
    "disk error",
    "former peer chosen again",
    "full resynchronization",
    "partial resynchronization",
    "record adopted from a node",
    "restore confirmed",
    "thaw on reconnection",
    "write at risk",
)


def test_the_invariants_hold_on_all_notable_paths() -> None:
    counters: Counter[str] = Counter()
    for seed in SEEDS:
        world = World(seed)
        try:
            world.play()
        except AssertionError as violation:
            violation.add_note(f"again: ./scripts/simulate --world mirrors --seeds {seed}")
            raise
        counters += world.counters
    assert [path for path in PATHS if not counters[path]] == []
    assert counters["recovered"] >= 0.9 * len(SEEDS)
    # Rule 4 keeps DRBD from ever acknowledging writes in a handshake.
    assert not counters["cannot thaw"]


def test_a_seed_always_gives_the_same_history() -> None:
    assert play(1, MIRRORS).hash == play(1, MIRRORS).hash != play(2, MIRRORS).hash
