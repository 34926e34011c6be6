"""Applications do not notice an agent that is killed, frozen or upgraded, with or without root."""

import json
import os
import shutil
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from scripts.chaos_scenarios.absent_agents.driver import Outcome
from scripts.chaos_scenarios.trial import Row
from tests.integration.network import as_nobody

# A run sends this many requests for each second that a fault lasts, up to the maximum.
_REQUESTS_PER_SECOND: Final = 1700
_REQUESTS_MAX: Final = 10_000


@dataclass(frozen=True, slots=True)
class AbsentAgents:
    """A scenario that needs no Trial, since its cluster has other nodes, or belongs to another user."""

    name: str
    about: str
    nodes: int
    is_root: bool
    has_pod_network: bool

    def run(self, folder: Path, seconds: float, seed: int) -> Row:
        began = time.monotonic()
        # The user may be unable to read this package.
        shutil.copytree(Path(__file__).parent, folder)
        requests = min(round(seconds * _REQUESTS_PER_SECOND), _REQUESTS_MAX)
        command = [sys.executable, "-P", "driver.py", str(folder), f"--nodes={self.nodes}", f"--seed={seed}"]
        command += [f"--seconds={seconds}", f"--requests={requests}"]
        if not self.has_pod_network:
            command.append("--host-network")
        if not self.is_root:
            folder.parent.chmod(0o711)
            os.chown(folder, as_nobody.NOBODY, as_nobody.NOBODY)
            equipment = ["--equipped"] if self.has_pod_network else []
            command = [sys.executable, as_nobody.__file__, *equipment, *command]
        done = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, check=False)
        if done.returncode:
            outcome = Outcome(violations=[f"the driver has exited with code {done.returncode}"])
        else:
            outcome = Outcome(**json.loads(done.stdout))
        return Row(
            self.name,
            seconds=time.monotonic() - began,
            faults=outcome.faults,
            ok=outcome.requests - outcome.failed,
            refused=outcome.failed,
            gap_ms=outcome.longest_ms,
            checked=[f"{outcome.requests} requests"],
            violations=outcome.violations,
            logs=str(folder) if outcome.violations else "",
        )


# By the suffix of the name: who runs the cluster, whether that is root, and whether it has a pod network.
_USERS: Final = {
    "": ("root", True, True),
    "-rootless": ("an ordinary user", False, True),
    "-host-network": ("a user without a pod network", False, False),
}
SCENARIOS = tuple(
    AbsentAgents(
        f"agents-absent-{nodes}{suffix}",
        f"no request fails while each of {nodes} agents of {user} is killed, frozen and upgraded",
        nodes,
        is_root,
        has_pod_network,
    )
    for suffix, (user, is_root, has_pod_network) in _USERS.items()
    for nodes in (1, 3)
)
