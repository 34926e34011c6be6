"""Safety under any order of messages, losses, repetitions and crashes, and convergence afterwards."""

import hashlib
import random
from collections.abc import Sequence

import pytest

from orchestra.store.raft.errors import NotCaughtUp, RaftRefused
from orchestra.store.raft.model import Entry, EntryKind, Message, RaftRole, Ready
from tests.unit.store.raft.group import Group, Node

SEEDS = 100
STEPS = 5000


class Checker:
    """The five properties of the paper's figure 3, and that reads see what was committed before them."""

    def __init__(self, group: Group) -> None:
        self.group = group
        self.leaders: dict[int, int] = {}
        # By index and term: the data, and the term before it. Each pair means one entry everywhere.
        self.written: dict[tuple[int, int], tuple[bytes, int | None]] = {}
        self.committed: dict[int, tuple[int, bytes]] = {}
        # In which term, at the latest, it was committed.
        self.known_in: dict[int, int] = {}
        self.highest = 0
        self.reads: dict[tuple[int, int, int], int] = {}
        self.digest = hashlib.sha256()
        group.applied = self.applied

    def applied(self, node: Node, entry: Entry) -> None:
        seen = self.committed.setdefault(entry.index, (entry.term, entry.data))
        assert seen == (entry.term, entry.data), f"state machine safety: {entry} and {seen}"
        self.known_in[entry.index] = min(self.known_in.get(entry.index, node.core.term), node.core.term)
        self.highest = max(self.highest, entry.index)
        self.digest.update(repr((node.id, entry.index, entry.term, entry.data)).encode())

    def check(self, node: Node) -> None:
        core = node.core
        if not node.up:
            return
        if core.role is RaftRole.LEADER:
            seen = self.leaders.setdefault(core.term, node.id)
            assert seen == node.id, f"election safety: {seen} and {node.id} lead term {core.term}"
            for index in range(max(core.first_index, self.highest - 20), self.highest + 1):
                # A leader of an older term than the one it was committed in need not have it.
                if index in self.committed and core.term > self.known_in[index]:
                    assert core.term_at(index) == self.committed[index][0], "leader completeness"
        self.highest = max(self.highest, core.commit)

    def persisted(self, node: Node, entries: Sequence[Entry]) -> None:
        for entry in entries:
            before = node.core.term_at(entry.index - 1)
            data, prev = self.written.setdefault((entry.index, entry.term), (entry.data, before))
            assert data == entry.data, "log matching"
            assert node.core.term_at(entry.index) != entry.term or prev is None or before in (prev, None), (
                "log matching: the entries before differ"
            )

    def answered(self, node: Node, ready: Ready) -> None:
        for read in ready.reads:
            floor = self.reads.pop((node.id, node.starts, read.id))
            assert read.index is None or read.index >= floor, (
                "a read does not see what was committed before it"
            )


class Schedule:
    """A run with random events."""

    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.group = Group(seed)
        voters = self.rng.choice([[1], [1, 2], [1, 2, 3], [1, 2, 3], [1, 2, 3, 4, 5]])
        self.numbers = [1, 2, 3, 4, 5]
        self.group.add(
            self.numbers,
            voters,
            election_ticks=6,
            inflight_max=self.rng.choice([1, 4, 64]),
            append_bytes_max=self.rng.choice([60, 512 * 1024]),
            apply_bytes_max=self.rng.choice([60, 1024 * 1024]),
            snapshot_window=self.rng.choice([1, 3]),
            pre_vote=self.rng.random() < 0.8,
            check_quorum=self.rng.random() < 0.8,
        )
        self.is_calm = any(
            node.settings.pre_vote or node.settings.check_quorum for node in self.group.nodes.values()
        )
        self.checker = Checker(self.group)
        self.proposed = 0
        self.asked = self.abandoned = 0
        self.loss = self.rng.choice([0.0, 0.05, 0.3])
        self.repeats = self.rng.choice([0.0, 0.2])
        self.in_order = self.rng.random() < 0.5
        self.crashes = self.rng.choice([0.0, 0.01, 0.03])
        self.changes = self.rng.choice([0.0, 0.03])
        # How often elections start, and members are cut off.
        self.unrest = self.rng.choice([0.0, 0.0, 0.01, 0.04])

    def run(self, steps: int) -> None:
        for _ in range(steps):
            self.step()

    def step(self) -> None:
        rng, group = self.rng, self.group
        chance = rng.random()
        number = rng.choice(self.numbers)
        node = group.nodes[number]
        if rng.random() < self.unrest:
            self.upset(node)
        if chance < 0.35:
            self.deliver()
        elif chance < 0.65:
            self.work(node)
        elif not node.up:
            if rng.random() < 0.2:
                node.start()
        elif chance < 0.80:
            node.core.tick()
        elif chance < 0.88:
            self.propose(node)
        elif chance < 0.92:
            self.read(node)
        elif chance < 0.93:
            node.snapshot(rng.choice([0, 0, 5]))
        elif chance < 0.95:
            self.disturb(node)
        elif rng.random() < self.changes * 10:
            self.change(node)
        self.checker.check(node)

    def upset(self, node: Node) -> None:
        rng, group = self.rng, self.group
        if rng.random() < 0.5:
            group.heal()
            group.separate(*rng.sample(self.numbers, rng.choice([1, 2])))
        elif node.up:
            node.core.campaign()

    def deliver(self) -> None:
        rng, network = self.rng, self.group.network
        for _ in range(3):
            if not network:
                return
            place = 0 if self.in_order else rng.randrange(len(network))
            message: Message = network.pop(place)
            if rng.random() < self.repeats:
                network.insert(rng.randrange(len(network) + 1), message)
            if rng.random() >= self.loss:
                self.group.deliver(message)
                self.checker.check(self.group.nodes[message.to])

    def work(self, node: Node) -> None:
        rng, group = self.rng, self.group
        if not node.up or (ready := node.core.ready()) is None:
            return None
        crash_at = rng.randrange(5) if rng.random() < self.crashes * 3 else None
        if crash_at == 0:
            return node.crash()
        group.send(ready.send_now)
        if crash_at == 1:
            # Some of it reached the disk.
            written = ready.entries[: rng.randrange(len(ready.entries) + 1)]
            self.checker.persisted(node, written)
            node.disk.write(ready.hard_state, written)
            return node.crash()
        if ready.chunks and rng.random() < 0.2:
            ready = node.core.abandon_incoming_snapshot()
            self.abandoned += 1
        self.checker.persisted(node, ready.entries)
        node.persist(ready)
        if crash_at == 2:
            return node.crash()
        if rng.random() < 0.2:
            # Things happen while the disk is busy.
            self.deliver()
            node.core.tick()
            self.propose(node)
        group.send(ready.send_after_sync)
        if crash_at == 3:
            return node.crash()
        self.checker.answered(node, ready)
        group.finish(node, ready)
        return None

    def propose(self, node: Node) -> None:
        if node.core.role is RaftRole.LEADER:
            datas = [b"%d" % (self.proposed + i) for i in range(self.rng.choice([1, 1, 3]))]
            self.proposed += len(datas)
            try:
                node.core.propose(datas)
            except RaftRefused:
                return

    def read(self, node: Node) -> None:
        self.asked += 1
        self.checker.reads[node.id, node.starts, self.asked] = self.checker.highest
        node.core.read_index(self.asked)

    def disturb(self, node: Node) -> None:
        rng = self.rng
        other = rng.choice(self.numbers)
        match rng.randrange(5):
            case 0:
                node.core.report_disconnected(other)
            case 1:
                node.core.report_unreachable(other)
            case 2:
                node.core.campaign()
            case 3:
                self.group.offers_snapshots = not self.group.offers_snapshots
            case _:
                if node.core.role is RaftRole.LEADER:
                    try:
                        node.core.transfer_leadership(rng.choice([0, other]))
                    except NotCaughtUp:
                        return

    def change(self, node: Node) -> None:
        if node.core.role is not RaftRole.LEADER:
            return
        rng = self.rng
        voters = frozenset(rng.sample(self.numbers, rng.randrange(1, 5)))
        learners = frozenset(rng.sample(self.numbers, rng.randrange(3))) - voters
        try:
            node.core.change_membership(voters, learners, b"%d" % self.asked)
        except RaftRefused:
            return

    def heal(self) -> None:
        """With all members up and connected, logs become equal and writes succeed within a bounded time."""
        group, rng = self.group, self.rng
        group.offers_snapshots = True
        for node in group.nodes.values():
            if not node.up:
                node.start()
        group.heal()
        self.loss = self.repeats = self.crashes = 0.0
        proposed: int | None = None
        for _ in range(400):
            up = [number for number in self.numbers if group.nodes[number].up]
            for number in up:
                group[number].tick()
            for _ in range(4):
                for number in up:
                    while (ready := group[number].ready()) is not None:
                        node = group.nodes[number]
                        self.checker.persisted(node, ready.entries)
                        group.send(ready.send_now)
                        node.persist(ready)
                        group.send(ready.send_after_sync)
                        self.checker.answered(node, ready)
                        group.finish(node, ready)
                        self.checker.check(node)
                waiting, group.network = group.network, []
                for message in waiting:
                    group.deliver(message)
            leaders = group.leaders()
            if not leaders:
                continue
            core = group[max(leaders, key=lambda number: group[number].term)]
            if not (core.configuration.is_joint or core.configuration_at(core.commit).is_joint):
                # Removed members are stopped: without pre-vote they would start elections forever (thesis
                # §4.2.3).
                for number in set(self.numbers) - core.configuration.all_members:
                    group.nodes[number].crash()
            if proposed is None or core.term_at(proposed) is None:
                try:
                    proposed = core.propose([b"last %d" % rng.randrange(1000)])
                except RaftRefused:
                    continue
            if core.configuration.is_joint:
                continue
            if all(group[number].applied == core.last_index for number in core.configuration.all_members):
                states = {tuple(group.nodes[number].state) for number in core.configuration.all_members}
                assert len(states) == 1
                return
        if not (self.is_calm):
            # Then one that does not know of its removal may disturb forever (thesis §4.2.3).
            return
        raise AssertionError("healed, and yet the members do not come to have the same")


@pytest.mark.parametrize("seed", range(SEEDS))
def test_safety_holds_in_any_order_of_events_and_all_converge_once_healed(seed: int) -> None:
    schedule = Schedule(seed)
    schedule.run(STEPS)
    schedule.heal()


def test_the_schedules_reach_what_they_are_to_test() -> None:
    seen = {"leaders": 0, "configurations": 0, "snapshots": 0, "restarts": 0, "reads": 0, "abandoned": 0}
    for seed in range(15):
        schedule = Schedule(seed)
        schedule.run(STEPS)
        nodes = schedule.group.nodes.values()
        seen["leaders"] += len(schedule.checker.leaders)
        seen["configurations"] += sum(
            entry.kind is EntryKind.CONFIGURATION for node in nodes for entry in node.disk.entries
        )
        seen["restarts"] += sum(node.starts - 1 for node in nodes)
        seen["reads"] += sum(read.index is not None for node in nodes for read in node.reads)
        seen["snapshots"] += sum(bool(node.chunks) for node in nodes)
        seen["abandoned"] += schedule.abandoned
    assert min(seen.values()) >= 10, seen


def test_the_same_seed_gives_the_same_run() -> None:
    digests = []
    for _ in range(2):
        schedule = Schedule(11)
        schedule.run(STEPS)
        schedule.heal()
        digests.append(schedule.checker.digest.hexdigest())
    assert digests[0] == digests[1]
