"""Sequences of commands and faults for two DRBD devices, and what the model does in them.

`./scripts/vm mirror-model` runs the same sequences on the real driver, with `scripts/virtual/drbd_check.py`.
`test_engine.py` compares the model with the observations that were recorded there.

The devices are "a" and "b". A step is a verb, usually followed by a device:

- the methods of `drbd.Resource`: attach, disconnect, initialize, promote, promote_alone, demote, suspend,
  resume, detach and verify;
- `on_error DEVICE detach` and `on_error DEVICE mark`, for `set_error_policy`;
- `connect DEVICE SECRET`, and `follow DEVICE SECRET`, which connects as the record's peer;
- `down` takes the copy from DRBD as the worker does, `crash` keeps only what is on disk, `wipe` makes a new
  copy, and `rot DEVICE BLOCK` changes a block behind DRBD's back;
- `write DEVICE BLOCK`, whose value is the number of the step;
- `settle`, which lets the model run in the middle of a step;
- `cut` and `heal` for the network, and `fail DEVICE data` or `fail DEVICE disk`, which lasts for this step.

Parts of a step that are joined by "+" follow each other without a pause. After each step, the devices run
until nothing changes any more. The observation is then one line of text: see `describe`.
"""

import random
from collections.abc import Mapping, Sequence

from orchestra_agent.features.drbd.status import CONNECTED, DISKLESS, STAND_ALONE, Device
from tests.simulation.mirrors import wire
from tests.simulation.mirrors.disk import Copy, Fault
from tests.simulation.mirrors.engine import SYNC_SOURCE, Engine, Environment, Network, Refused, Write

SIDES = "ab"
# The sequences use only the first blocks.
USED_BLOCKS = 3
ROTTEN = 255

_START = "attach a, attach b, connect a 1+follow b 1, initialize a, promote a, write a 0"
_RELINK = "connect a 1+follow b 1"
_BACK_TO_A = "connect b 1+follow a 1, demote b+promote a"
# Each episode begins and ends with two equal copies, and "a" as the primary. They share their devices,
# because creating those takes most of the time in a virtual machine.
_SCRIPTS = {
    "disk errors": (
        # With the policy `mark`, a comparison hides the error, and the write is lost in the end.
        f"verify a+fail a data+write a 1, disconnect a, resume a, disconnect b, {_RELINK}",
        "on_error a detach, verify a+fail a data+write a 1, write a 2, suspend a, disconnect b, "
        f"promote_alone b, down a, attach a, {_BACK_TO_A}",
        # An inconsistent primary loses its peer.
        "fail a data+write a 1, write a 2, cut+write a 0, disconnect b, promote_alone b, down a, "
        f"heal+attach a, {_BACK_TO_A}",
        "on_error b detach, on_error b mark, fail b data+write a 1, write a 2, suspend a, write a 0, "
        f"disconnect a, resume a, disconnect b, promote_alone b, {_RELINK}",
        f"fail b disk+write a 1, write a 2, crash b, attach b, disconnect a, resume a, {_RELINK}",
        # The known risk: the primary comes back with a consistent copy that lacks an acknowledged write.
        f"fail a disk+write a 1, crash a, attach a, promote_alone a, disconnect b, {_RELINK}",
    ),
    "partitions and crashes": (
        "cut+write a 1, write a 2, heal",
        f"cut+write a 1, disconnect a, resume a, disconnect b, heal+{_RELINK}",
        # A rebooted peer connects again, against rule 4.
        "cut+write a 1, crash b, heal+attach b, follow b 1",
        "cut+write a 1, crash a, disconnect b, promote b, promote_alone b, write b 2, heal+attach a, "
        f"{_BACK_TO_A}",
        # A failover blocks the old primary.
        f"promote b, disconnect b, write a 1, promote_alone b, write b 2, down a, attach a, {_BACK_TO_A}",
        f"disconnect b, follow b 2, resume a, write a 1, {_RELINK}",
        f"rot b 1, verify a, suspend a, disconnect a, resume a, disconnect b, {_RELINK}",
        # Split brain.
        "disconnect b, disconnect a, resume a, write a 1, promote_alone b, write b 2, demote b, "
        f"connect a 1+connect b 1, {_RELINK}",
        f"wipe b, attach b, promote_alone b, disconnect a, resume a, {_RELINK}",
    ),
}


def scripted() -> dict[str, list[str]]:
    """Returns the sequences that were written for particular paths, by their names."""
    return {name: ", ".join((_START, *episodes)).split(", ") for name, episodes in _SCRIPTS.items()}


def describe(
    results: Sequence[str],
    devices: Mapping[str, Device | None],
    blocks: Mapping[str, Sequence[int]],
    writes: Mapping[int, str],
) -> str:
    """Returns an observation, with what has happened in the step and the state after it.

    `writes` has "blocked", "ok" or "failed" for each write that was unfinished before or during the step.
    """
    parts = [" ".join(results) or "-"]
    for side, device in devices.items():
        words = ["down"]
        if device is not None:
            role = "Primary" if device.is_primary else "Secondary"
            words = [device.connection, role, f"{device.disk}/{device.peer_disk}"]
            if device.is_suspended:
                words.append("suspended")
            if device.is_synced:
                words.append("synced")
        parts.append(f"{side}: {' '.join(words)} {list(blocks[side])}")
    return " | ".join([*parts, *(f"write {value} {state}" for value, state in sorted(writes.items()))])


class ModelPair:
    """Runs steps on the model."""

    def __init__(self) -> None:
        self.is_cut = False
        self.environment = Environment(lambda one, other: not self.is_cut)
        self.copies = {side: Copy() for side in SIDES}
        self.engines: dict[str, Engine] = {}
        self._writes: dict[int, str] = {}
        self._number = 0

    def run(self, step: str) -> str:
        """Returns the observation after a step."""
        self._number += 1
        results = []
        for part in step.split("+"):
            try:
                self._carry_out(*part.split())
            except Refused:
                results.append("refused")
        results += self._settle()
        for copy in self.copies.values():
            copy.fault = None
        devices = {side: self.engines[side].status() if side in self.engines else None for side in SIDES}
        blocks = {side: copy.blocks[:USED_BLOCKS] for side, copy in self.copies.items()}
        observation = describe(results, devices, blocks, self._writes)
        self._writes = {value: state for value, state in self._writes.items() if state == "blocked"}
        return observation

    def _carry_out(self, verb: str, side: str = "", argument: str = "") -> None:
        if verb in ("cut", "heal"):
            self.is_cut = verb == "cut"
        elif verb == "settle":
            self._settle()
        elif verb == "attach":
            self.engines[side] = Engine(side, self.copies[side], self.environment)
        elif verb == "fail":
            self.copies[side].fault = Fault(argument)
        elif verb == "rot":
            self.copies[side].blocks[int(argument)] = ROTTEN
        elif verb in ("down", "crash", "wipe"):
            self._remove(verb, side)
        else:
            self._command(self.engines[side], verb, argument)

    def _remove(self, verb: str, side: str) -> None:
        engine = self.engines.pop(side)
        for write in (*engine.in_flight, *engine.postponed):
            del self._writes[write.value]
            write.done = lambda write, is_ok: None
        if verb == "down":
            engine.disconnect()
        engine.vanish()
        if verb == "wipe":
            self.copies[side] = Copy()

    def _command(self, engine: Engine, verb: str, argument: str) -> None:
        if verb == "write":
            self._writes[self._number] = "blocked"
            engine.write(Write(int(argument), self._number, self._write_done))
        elif verb in ("connect", "follow"):
            engine.set_options(blocks_without_peer=True)
            engine.connect(Network(engine.node, SIDES.replace(engine.node, ""), argument, verb == "follow"))
        elif verb == "on_error":
            engine.set_options(detaches_on_error=argument == "detach")
        elif verb == "promote_alone":
            engine.set_options(blocks_without_peer=False)
            engine.promote()
        else:
            getattr(engine, verb)()

    def _write_done(self, write: Write, is_ok: bool) -> None:
        self._writes[write.value] = "ok" if is_ok else "failed"

    def _settle(self) -> list[str]:
        results = []
        engines = list(self.engines.values())
        while True:
            if any(wire.notice_dead_link(each) or wire.replicate(each) for each in engines):
                continue
            if any(wire.synchronize(each) for each in engines):
                sources = [f"{each.node}-is-source" for each in engines if each.connection == SYNC_SOURCE]
                results += [source for source in sources if source not in results]
            elif len(engines) < 2 or not wire.can_meet(*engines):
                return results
            elif not wire.shake_hands(*engines):
                engines[1].disconnect()
                results.append("no-connection")


def first_difference(observed: Sequence[tuple[str, str]]) -> str:
    """Runs pairs of a step and its real observation on the model. Returns "" if it agrees with all.

    A step with an empty observation is run, but not compared.
    """
    pair = ModelPair()
    steps: list[str] = []
    for step, real in observed:
        steps.append(step)
        modeled = pair.run(step)
        if modeled != real and step.startswith("cut+write"):
            # On a busy machine, DRBD may notice the dead link before the write arrives.
            steps[-1] = step.replace("+", "+settle+")
            pair = ModelPair()
            modeled = [pair.run(each) for each in steps][-1]
        if real and modeled != real:
            return f"after {', '.join(steps)}\n  DRBD:  {real}\n  model: {modeled}"
    return ""


def random_sequence(seed: int, length: int = 40) -> list[str]:
    """Returns a sequence whose steps fit the model's state, whether or not an agent would take them."""
    rng = random.Random(seed)
    pair = ModelPair()
    steps = _START.split(", ")
    for step in steps:
        pair.run(step)
    for _ in range(length):
        choices = _choices(pair, rng)
        steps += rng.choices(list(choices), list(choices.values()))
        pair.run(steps[-1])
    return steps


def _choices(pair: ModelPair, rng: random.Random) -> dict[str, float]:
    """Returns the possible next steps with their weights."""
    choices: dict[str, float] = {"heal": 6} if pair.is_cut else {"cut": 0.5}
    for side in SIDES:
        engine = pair.engines.get(side)
        if engine is None:
            choices[f"attach {side}"] = 20
            continue
        choices |= {f"crash {side}": 0.7, f"down {side}": 0.3, f"wipe {side}": 0.1}
        if engine.disk == DISKLESS:
            choices[f"down {side}"] = 5
            continue
        if engine.connection == STAND_ALONE:
            is_peer = not engine.is_primary and any(each.is_primary for each in pair.engines.values())
            choices[f"{'follow' if is_peer else 'connect'} {side} 1"] = 5
        else:
            choices[f"disconnect {side}"] = 1
        if not engine.is_primary:
            choices[f"{'promote' if engine.is_connected else 'promote_alone'} {side}"] = 1.5
            continue
        if engine.is_suspended and not engine.is_connected:
            choices[f"resume {side}"] = 3
        if not engine.is_suspended:
            choices[f"demote {side}"] = 1
        busy = {write.block for write in (*engine.in_flight, *engine.postponed)}
        free = [block for block in range(USED_BLOCKS) if block not in busy]
        if free:
            write = f"write {side} {rng.choice(free)}"
            choices[write] = 4
            if engine.connection == CONNECTED and engine.status().is_synced:
                choices |= {f"cut+{write}": 2, f"fail {rng.choice(SIDES)} data+{write}": 1}
    return choices
