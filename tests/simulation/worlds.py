"""Which worlds there are, which one a seed is, and what came of one."""

import gc
import traceback
from dataclasses import dataclass
from importlib import import_module

from tests.simulation import trace

GROUP = "group"
CLUSTER = "cluster"
# A whole cluster whose pods use CSI volumes.
ATTACHMENTS = "attachments"
# A whole cluster whose nodes and masters are away for minutes.
OUTAGES = "outages"
# One mirrored volume, with a model of DRBD.
MIRRORS = "mirrors"
# The seed chooses among the first three worlds.
ALL = "all"
# With ALL, one seed in so many is a whole cluster, and another one is a cluster with CSI volumes.
CLUSTER_EVERY = 10


@dataclass(frozen=True, slots=True)
class Outcome:
    """What came of one world. failure: "" if it held, else its trace and why, for a person to read."""

    seed: int
    kind: str
    hash: str
    seconds: float
    failure: str = ""


def kind_of(seed: int, wanted: str = ALL) -> str:
    """The sort of world that a seed is."""
    if wanted != ALL:
        return wanted
    return {0: CLUSTER, 5: ATTACHMENTS}.get(seed % CLUSTER_EVERY, GROUP)


def play(seed: int, kind: str, turbulent_seconds: float | None = None) -> Outcome:
    """Plays one world to its end. turbulent_seconds: how long its faults go on, if not as usual."""
    # A world frees itself in a time of its own, not in the middle of another.
    gc.collect()
    gc.disable()
    try:
        if kind == MIRRORS:
            return _mirrors(seed, turbulent_seconds)
        return _group(seed, turbulent_seconds) if kind == GROUP else _cluster(seed, kind, turbulent_seconds)
    finally:
        gc.enable()


def _group(seed: int, turbulent_seconds: float | None) -> Outcome:
    from tests.simulation.group import scenes
    from tests.simulation.group.world import World

    world = World(seed)
    length = scenes.TURBULENT_SECONDS if turbulent_seconds is None else turbulent_seconds
    try:
        digest, seconds = world.play(lambda played: scenes.turbulence(played, length))
    except Exception as error:  # noqa: BLE001 - whatever it is, the world has not held
        return Outcome(seed, GROUP, world.trace.hash(), world.timeline.now, _said(world.trace, error))
    return Outcome(seed, GROUP, digest, seconds)


def _cluster(seed: int, kind: str, turbulent_seconds: float | None) -> Outcome:
    stories = import_module(f"tests.simulation.cluster.{'stories' if kind == CLUSTER else kind}")
    world = stories.made(seed)
    length = stories.TURBULENT_SECONDS if turbulent_seconds is None else turbulent_seconds
    try:
        digest, seconds = world.play(lambda played: stories.turbulence(played, length))
    except Exception as error:  # noqa: BLE001 - whatever it is, the world has not held
        return Outcome(seed, kind, world.trace.hash(), world.timeline.now, _said(world.trace, error))
    return Outcome(seed, kind, digest, seconds)


def _mirrors(seed: int, turbulent_seconds: float | None) -> Outcome:
    from tests.simulation.mirrors.world import TURBULENT_SECONDS, World

    world = World(seed)
    failure = ""
    try:
        world.play(TURBULENT_SECONDS if turbulent_seconds is None else turbulent_seconds)
    except Exception as error:  # noqa: BLE001 - whatever it is, the world has not held
        failure = _said(world.trace, error)
    return Outcome(seed, MIRRORS, world.trace.hash(), world.now_ns / 1e9, failure)


def _said(told: trace.Trace, error: BaseException) -> str:
    what = "".join(traceback.format_exception(error))
    return f"{told.tail()}\n\n{what}"
