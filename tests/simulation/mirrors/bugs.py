"""Bugs in the protocol of mirrored volumes, which `test_bugs.py` plants and the simulation must find.

The rules' numbers are those of `orchestra/objects/volumes/drbd.py`.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace

from orchestra.features.drbd.control import arbiter
from orchestra.objects.volumes.drbd import IN_SYNC
from orchestra.pb.mirrors_v1_pb2 import MirrorReport
from orchestra_agent.features.drbd import steps
from orchestra_agent.features.drbd.status import STAND_ALONE
from orchestra_agent.features.drbd.steps import Action, NodeView
from tests.simulation.group.planting import Patches, Plant
from tests.simulation.mirrors.engine import Engine
from tests.simulation.mirrors.ledger import Violation
from tests.simulation.mirrors.world import World


@dataclass(frozen=True)
class Bug:
    """A bug, the faults that bring it out, and the words with which the violation may begin."""

    plant: Plant
    faults: tuple[str, ...]
    symptoms: tuple[str, ...]


BUGS: dict[str, Bug] = {}


def _bug(*faults: str, symptoms: tuple[str, ...] = ("lost write", "two writers")) -> Callable[[Plant], Plant]:
    def add(plant: Plant) -> Plant:
        BUGS[plant.__name__] = Bug(plant, faults, symptoms)
        return plant

    return add


def first_seed_that_finds(name: str, seeds: list[int]) -> int | None:
    """Plays seeds with a bug until one shows one of its symptoms."""
    bug = BUGS[name]
    patches = Patches()
    bug.plant(patches)
    try:
        for seed in seeds:
            try:
                World(seed, bug.faults).play()
            except Violation as violation:
                if str(violation).startswith(bug.symptoms):
                    return seed
    finally:
        patches.back()
    return None


def _override(patches: Patches, choose: Callable[[NodeView, Action | None], Action | None]) -> None:
    original = steps.next_action
    patches.attribute(steps, "next_action", lambda view: choose(view, original(view)))


@_bug("partition", "delay_messages")
def resumes_in_a_used_link(patches: Patches) -> None:
    """Rule 1: the primary continues alone whenever its own record is not in sync."""

    def choose(view: NodeView, action: Action | None) -> Action | None:
        device = view.device
        is_blocked = device is not None and device.is_suspended and view.node == view.primary
        return Action.RESUME if is_blocked and not view.mirror.is_in_sync else action

    _override(patches, choose)


@_bug("partition", "crash")
def records_sync_on_the_peers_word(patches: Patches) -> None:
    """Rule 2: the master records IN_SYNC once the peer reports a consistent copy in the link."""
    original = arbiter._record_sync

    def record_sync(situation: arbiter.Situation) -> arbiter.Change | None:
        mirror = situation.mirror
        peer = situation.report(mirror.peer)
        if peer.is_consistent and peer.used_link == mirror.link:
            invented = MirrorReport(serial=mirror.serial, condition=MirrorReport.SYNCED)
            situation = replace(situation, reports={situation.primary: invented})
        return original(situation)

    patches.attribute(arbiter, "_record_sync", record_sync)


@_bug("partition", "crash")
def fails_over_to_an_outdated_peer(patches: Patches) -> None:
    """Rule 3: a consistent copy is enough for a failover."""

    def why_not(situation: arbiter.Situation) -> str:
        return "" if situation.report(situation.mirror.peer).is_consistent else "unusable"

    patches.attribute(arbiter, "why_peer_cannot_take_over", why_not)


@_bug("crash")
def connects_again_after_a_reboot(patches: Patches) -> None:
    """Rule 4: a peer returns to the link that it has used."""

    def choose(view: NodeView, action: Action | None) -> Action | None:
        is_alone = view.device is not None and view.device.connection == STAND_ALONE
        is_peer = view.node == view.mirror.peer and view.mirror.state == IN_SYNC
        return Action.CONNECT if action is None and is_peer and is_alone else action

    _override(patches, choose)


@_bug("restore", "crash", "partition")
def trusts_a_restored_record(patches: Patches) -> None:
    """The master does not wait for both nodes after a restore from a backup."""
    patches.attribute(arbiter, "unconfirmed_nodes", lambda situation: [])


@_bug("disk_error")
def keeps_writing_after_a_disk_error(patches: Patches) -> None:
    """The agent leaves out SUSPEND."""
    _override(patches, lambda view, action: None if action is Action.SUSPEND else action)


@_bug("disk_error", "verify")
def marks_errors_during_a_comparison(patches: Patches) -> None:
    """The agent leaves out DETACH_ON_ERROR."""
    patches.attribute(steps, "_error_policy", lambda view, device: None)


@_bug("disk_error", "verify", "restart_agent", "partition")
def compares_without_the_peer(patches: Patches) -> None:
    """The master allows a comparison before the peer has prepared for it."""
    original = arbiter._verify

    def verify(situation: arbiter.Situation) -> arbiter.Change | None:
        change = original(replace(situation, lost_for_ns={}))
        if change is None or situation.mirror.wants_verification:
            return change
        return replace(change, mirror=replace(change.mirror, may_verify=True))

    patches.attribute(arbiter, "_verify", verify)


@_bug("disk_error")
def lets_an_inconsistent_primary_thaw(patches: Patches) -> None:
    """The resource lacks the option --on-no-data-accessible."""
    patches.attribute(Engine, "blocks_without_data", False)


@_bug("move", "crash", symptoms=("lost write",))
def keeps_the_state_for_a_new_peer(patches: Patches) -> None:
    """A new peer inherits the old one's state, and keeps whatever copy it has."""
    original = arbiter._choose_peer

    def choose_peer(situation: arbiter.Situation) -> arbiter.Change | None:
        change = original(situation)
        if change is None or not situation.mirror.is_in_sync:
            return change
        return replace(change, mirror=replace(change.mirror, state=IN_SYNC, peer_since_link=0))

    patches.attribute(arbiter, "_choose_peer", choose_peer)


@_bug("crash", symptoms=("stuck",))
def never_gives_up_a_link(patches: Patches) -> None:
    """The master ignores a broken link."""
    patches.attribute(arbiter, "_close_link", lambda situation: None)
