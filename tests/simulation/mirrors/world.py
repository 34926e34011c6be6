"""Simulates one mirrored volume on three or four nodes under faults. The seed decides everything.

It runs the product's `arbiter.py` and `steps.py` against the model of DRBD in `engine.py`. Time passes in
ticks. In each one the masters, agents, kernels and pods take a few small steps in a random order, and
`ledger.py` checks the invariants. After the faults have stopped, the volume must become writable and
redundant again, with equal copies.

It has no forced promotions, conversions, resizing or deleted Nodes. A seed has either restores of the store
or wiped disks, because a restored record can only be checked against what the nodes have saved.

More seeds: ./scripts/simulate --world mirrors --seeds 1..1000
"""

import random
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import partial

from orchestra.base.units import NS_PER_SECOND
from orchestra.objects.volumes.drbd import IN_SYNC
from orchestra.pb import core
from orchestra_agent.features.drbd.status import DISKLESS
from tests.simulation.mirrors import wire
from tests.simulation.mirrors.engine import CONNECTING, VERIFY_SOURCE, Environment
from tests.simulation.mirrors.faults import FAULTS, MASTERS
from tests.simulation.mirrors.ledger import Ledger, Violation
from tests.simulation.mirrors.masters import Leader, Store
from tests.simulation.mirrors.node import Agent, Node
from tests.simulation.trace import Trace

TURBULENT_SECONDS = 200.0
_RECOVERY_SECONDS_MAX = 400
_TICK_NS = NS_PER_SECOND // 4
_FAULT_SECONDS = (0.3, 1, 2, 5, 10, 30)


class World:
    """One run. `faults` names the faults to use, instead of a subset that the seed chooses."""

    def __init__(self, seed: int, faults: Sequence[str] = ()) -> None:
        self.rng = random.Random(seed)
        self.now_ns = NS_PER_SECOND
        self.trace = Trace(lambda: self.now_ns / NS_PER_SECOND)
        self.environment = Environment(self._can_reach)
        self.counters = self.environment.counters
        self._faults = list(faults) or self._choose_faults()
        # Probabilities for each tick: of a fault, of noticing a dead connection, and of a pod's write.
        self._fault_rate = self.rng.choice((0.01, 0.02, 0.05))
        self.detection_rate = self.rng.choice((0.05, 0.15, 0.4))
        self._write_rate = self.rng.choice((0.1, 0.5, 0.9))
        self._has_progressed = False
        # When each fault ends, by the node's name or by the two ends of a path.
        self.cut_until_ns: dict[tuple[str, str], int] = defaultdict(int)
        self.starts_at_ns: dict[str, int] = defaultdict(int)
        self.frozen_until_ns: dict[str, int] = defaultdict(int)
        self.agent_paused_until_ns: dict[str, int] = defaultdict(int)
        self.slow_until_ns: dict[str, int] = defaultdict(int)
        self.disk_fails_until_ns: dict[str, int] = defaultdict(int)
        self.disk_hangs_until_ns: dict[str, int] = defaultdict(int)
        # By the node's name: the reason of its condition DiskFailure, and the times during which it is true.
        self.disk_conditions: dict[str, tuple[str, range]] = {}
        self.deposed_until_ns = 0
        self.moves_until_ns = 0
        # The nodes whose disks have been wiped or have failed since the volume was last redundant.
        self.damaged: set[str] = set()
        # The user's wishes: the node for the volume or "", and a comparison that ends after this time.
        self.move_target = ""
        self.verify_since_seconds = 0
        self.node_names = list("abcd"[: self.rng.choice((3, 4))])
        self.addresses = {name: name for name in self.node_names}
        self.ledger = Ledger(self)
        self.store = Store(self, "a")
        self.nodes = {name: Node(self, name) for name in self.node_names}
        # The last one is the real leader.
        self.leaders = [Leader(self)]

    def _choose_faults(self) -> list[str]:
        faults = [name for name in FAULTS if self.happens(0.6)] or ["crash"]
        if "restore" in faults and "wipe" in faults:
            # A restored record is checked against the nodes' disks, so it cannot be trusted if one is new.
            faults.remove(self.rng.choice(("restore", "wipe")))
        return faults

    def happens(self, probability: float) -> bool:
        """Returns True with this probability."""
        return self.rng.random() < probability

    def some_time_later(self) -> int:
        """Returns the time at which a new fault ends."""
        return self.now_ns + int(self.rng.choice(_FAULT_SECONDS) * self.rng.uniform(0.5, 1.5) * NS_PER_SECOND)

    def say(self, text: str) -> None:
        """Adds a line to the trace."""
        self.trace.say(text)

    def count(self, path: str) -> None:
        """Counts that a notable path was taken."""
        self.counters[path] += 1

    def note_progress(self) -> None:
        """Makes a fault more likely in the next tick, because the protocol is between two stable states."""
        self._has_progressed = True

    def _can_reach(self, one: str, other: str) -> bool:
        frozen = self.frozen_until_ns
        return max(self.cut_until_ns[one, other], frozen[one], frozen[other]) <= self.now_ns

    def reaches_masters(self, node: str) -> bool:
        """Whether an agent's messages get through."""
        return self._can_reach(node, MASTERS) and self.agent_paused_until_ns[node] <= self.now_ns

    def delivery_rate(self, node: str) -> float:
        """Returns the probability that the next message from or to a node arrives now."""
        return 0.05 if self.now_ns < self.slow_until_ns[node] else 0.8

    def disk_failures(self) -> dict[str, core.NodeCondition]:
        """Returns the conditions DiskFailure that the masters see now."""
        return {
            name: core.NodeCondition(reason=reason)
            for name, (reason, times_ns) in self.disk_conditions.items()
            if self.now_ns in times_ns
        }

    def depose_leaders(self, keep: int) -> None:
        """Stops all leaders but the newest `keep`."""
        while len(self.leaders) > keep:
            self.leaders.pop(0).stop()

    def is_redundant(self) -> bool:
        """Whether the record is in sync, and the two devices really are."""
        record = self.store.record
        if record.mirror.state != IN_SYNC or not self.store.is_confirmed:
            return False
        nodes = self.nodes[record.primary], self.nodes[record.mirror.peer]
        return all(
            node.engine
            and node.engine.live_partner()
            and node.engine.status().is_synced
            and not node.copy.fault
            and not node.copy.is_hung
            for node in nodes
        )

    def has_lost_data(self) -> bool:
        """Whether faults of disks have destroyed all copies that the record regards as up to date."""
        record = self.store.record
        names = [record.primary, record.mirror.peer] if record.mirror.is_in_sync else [record.primary]
        nodes = [self.nodes[name] for name in names]
        return all(
            node.name in self.damaged and not (node.label and node.copy.is_consistent) for node in nodes
        )

    def play(self, turbulent_seconds: float = TURBULENT_SECONDS) -> None:
        """Runs the faults, and then the recovery. Raises: Violation."""
        self.say(f"faults: {' '.join(self._faults)}")
        while self.now_ns < turbulent_seconds * NS_PER_SECOND:
            if self.happens(self._fault_rate * (4 if self._has_progressed else 1)):
                name = self.rng.choice(self._faults)
                self.say(f"FAULT {name} {FAULTS[name](self)}")
            self._tick()
        self.say("no more faults")
        self._recover()

    def run_for(self, seconds: float) -> None:
        """Lets time pass without new faults. Raises: Violation."""
        for _ in range(int(seconds * NS_PER_SECOND) // _TICK_NS):
            self._tick()

    def _recover(self) -> None:
        deadline_ns = self.now_ns + _RECOVERY_SECONDS_MAX * NS_PER_SECOND
        self._run_until(lambda: self.is_redundant() and not self.move_target, deadline_ns, "redundant")
        self.verify_since_seconds = self.now_ns // NS_PER_SECOND + 1
        self._run_until(self._is_verified, deadline_ns, "compared")
        before = self.ledger.acknowledged
        self._run_until(lambda: self.ledger.acknowledged > before, deadline_ns, "writable")
        self.count("all copies destroyed" if self.has_lost_data() else "recovered")

    def _is_verified(self) -> bool:
        record = self.store.record
        if not self.is_redundant() or record.mirror.verified_at < self.verify_since_seconds:
            return False
        if self.nodes[record.primary].copy.blocks == self.nodes[record.mirror.peer].copy.blocks:
            return True
        # Either a write is unfinished, or the comparison has begun before the last block has rotted.
        self.verify_since_seconds = record.mirror.verified_at + 1
        return False

    def _run_until(self, holds: Callable[[], bool], deadline_ns: int, state: str) -> None:
        while not holds() and not (self.has_lost_data() and self.store.is_confirmed):
            if self.now_ns > deadline_ns:
                devices = {name: node.engine and node.engine.status() for name, node in self.nodes.items()}
                raise Violation(f"stuck: the volume is not {state} under {self.store.record}: {devices}")
            self._tick()

    def _tick(self) -> None:
        self.now_ns += _TICK_NS
        self._has_progressed = False
        if self.now_ns >= self.deposed_until_ns:
            self.depose_leaders(keep=1)
        if self.now_ns >= self.moves_until_ns:
            self.move_target = ""
        actors: list[Callable[[], None]] = [leader.step for leader in self.leaders]
        for node in self.nodes.values():
            if self.now_ns >= self.frozen_until_ns[node.name]:
                self._repair(node)
                actors += (partial(self._run_agent, node), partial(self._run_kernel, node))
        self.rng.shuffle(actors)
        for actor in actors:
            actor()
        self.ledger.check()
        if self.damaged and self.is_redundant():
            self.damaged = {name for name in self.damaged if self.nodes[name].copy.fault}

    def _repair(self, node: Node) -> None:
        node.copy.is_hung = self.now_ns < self.disk_hangs_until_ns[node.name]
        if self.now_ns >= self.disk_fails_until_ns[node.name]:
            node.copy.fault = None
        if node.agent is None and self.now_ns >= self.starts_at_ns[node.name]:
            self.say(f"{node.name}: the agent starts")
            node.agent = Agent(node)
        record = self.store.record
        has_no_disk = node.engine is not None and node.engine.disk == DISKLESS and node.name == record.primary
        if has_no_disk and node.name in self.damaged and self.happens(0.01):
            self.say(f"{node.name}: an administrator reboots the primary, whose disk has failed")
            node.crash()

    def _run_agent(self, node: Node) -> None:
        if node.agent is not None and self.now_ns >= self.agent_paused_until_ns[node.name]:
            node.agent.talk()
            node.agent.work()
            while node.agent.is_in_action and self.happens(0.6):
                node.agent.work()

    def _run_kernel(self, node: Node) -> None:
        engine = node.engine
        if engine is None:
            return
        if self.happens(self._write_rate):
            node.run_pod()
        while self.happens(0.75) and wire.replicate(engine):
            pass
        while self.happens(0.1 if engine.connection == VERIFY_SOURCE else 0.6) and wire.synchronize(engine):
            pass
        if self.happens(self.detection_rate) and wire.notice_dead_link(engine):
            self.say(f"{node.name}: DRBD has lost the connection")
        if engine.connection != CONNECTING or not self.happens(0.4):
            return
        for other in self.nodes.values():
            if other.engine is not None and wire.can_meet(engine, other.engine):
                if not wire.shake_hands(engine, other.engine) and self.happens(0.7):
                    other.engine.disconnect()
                self.say(f"{node.name}: handshake with {other.name}, {engine.connection}")
