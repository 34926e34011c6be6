"""`./scripts/vm mirror-model`: compares the simulation's model of DRBD with the kernel's driver.

`drbd_check.py` runs the sequences of `tests/simulation/mirrors/sequences.py` in one virtual machine. Its
observations are saved in RESULT. Copy that file to tests/simulation/mirrors after a change of the sequences
or of the agent's `drbd.py`, so that `./scripts/test` holds the model to it.

`drbd_flush_check.py` then runs in the same machine.
"""

import json
import signal
import time
from contextlib import closing
from pathlib import Path

from scripts.installer.programs import ROOT
from scripts.virtual import node_image
from scripts.virtual.machine import LAN, lan
from scripts.virtual.node_machine import NodeMachine
from tests.simulation.mirrors import sequences

RESULT = ROOT / "build/observed.json"
_RANDOM_SEEDS = range(1, 5)


def compare_with_drbd(folder: Path, hold: bool) -> bool:
    """Returns whether the model agrees with the driver after each step of each sequence."""
    wanted = sequences.scripted() | {
        f"seed {seed}": sequences.random_sequence(seed) for seed in _RANDOM_SEEDS
    }
    code = node_image.make_code_disk(folder, ("scripts", "tests"))
    began = time.monotonic()
    with lan(), closing(NodeMachine(folder / "n1", f"{LAN}.11", code)) as machine:
        machine.set_up()
        print(machine.run("echo Linux $(uname -r)"), flush=True)
        output = machine.run("python3 -m scripts.virtual.drbd_check", json.dumps(wanted))
        observed: dict[str, list[tuple[str, str]]] = {name: [] for name in wanted}
        for name, step, observation in map(json.loads, output.splitlines()):
            observed[name].append((step, observation))
        RESULT.parent.mkdir(exist_ok=True)
        RESULT.write_text(_format(observed))
        differences = {name: sequences.first_difference(pairs) for name, pairs in observed.items()}
        for name, difference in differences.items():
            outcome = f"FAILED  {name}: {difference}" if difference else f"ok  {name}"
            print(f"{time.monotonic() - began:5.0f}s  {outcome}", flush=True)
        print(f"The observations of {sum(map(len, wanted.values()))} steps are in {RESULT}", flush=True)
        if hold and any(differences.values()):
            print(f"Look around with: {machine.shell_command()}", flush=True)
            signal.pause()
        machine.run("python3 -m scripts.virtual.drbd_flush_check")
        print(f"{time.monotonic() - began:5.0f}s  ok  No fsync hangs after a suspension", flush=True)
    return not any(differences.values())


def _format(observed: dict[str, list[tuple[str, str]]]) -> str:
    """Returns JSON with one step in each line."""
    entries = [
        f"{json.dumps(name)}: [\n" + ",\n".join(f"  {json.dumps(pair)}" for pair in pairs) + "\n]"
        for name, pairs in observed.items()
    ]
    return "{\n" + ",\n".join(entries) + "\n}\n"
