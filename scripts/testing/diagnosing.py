"""Runs a command, and meanwhile `status` and `doctor` on every master that it starts, again and again.

So the diagnosis meets each fault that a test or a scenario injects, whichever harness it uses. `status` reads
the dashboard's overview. The exit code is 1 if the diagnosis has a defect, and otherwise that of the command.

    .venv/bin/python -P -m scripts.testing.diagnosing ./scripts/chaos
"""

import os
import re
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.hosts.local.process import descendants
from orchestra_agent.runtime.spawner.linux.syscalls import become_subreaper
from scripts.harness.diagnosis import COMMANDS, Answer

_PAUSE_SECONDS: Final = 0.5
# Each request has a much shorter deadline, so a command that takes this long hangs.
_COMMAND_SECONDS: Final = 180
_LISTEN: Final = re.compile(r"\0--listen[=\0]([^\0]*):([0-9]+)\0")


class Master(NamedTuple):
    pid: int
    server: str
    environment: dict[str, str]


def _masters() -> Iterator[Master]:
    """Yields the masters among this process's descendants, except those that choose their own port."""
    for pid in descendants(os.getpid()):
        try:
            line = Path(f"/proc/{pid}/cmdline").read_text(errors="replace")
            if "orchestra" not in line or "\0master\0-" not in line:
                continue
            variables = Path(f"/proc/{pid}/environ").read_text(errors="replace").split("\0")
        except OSError:
            # The process has ended.
            continue
        if (listen := _LISTEN.search(line)) and listen[2] != "0":
            host = "127.0.0.1" if listen[1] in ("", "0.0.0.0", "[::]") else listen[1]
            environment = {name: value for name, _, value in (it.partition("=") for it in variables) if name}
            yield Master(pid, f"{host}:{listen[2]}", environment)


def _ask(master: Master, command: str) -> Answer | None:
    """Runs a command on a master's machine. Returns None if that machine has disappeared."""
    words = ["nsenter", f"--target={master.pid}", "--net", "--pid", "--mount", sys.executable, "-P"]
    words += ["-m", "orchestra", command, f"--server={master.server}", "--output=json"]
    try:
        result = subprocess.run(
            words,
            env=master.environment,
            capture_output=True,
            text=True,
            timeout=_COMMAND_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return Answer(command, "", f"it hangs for {_COMMAND_SECONDS} s")
    # The end of a PID namespace kills the command, or keeps it from starting.
    if result.returncode < 0 or result.stderr.startswith("nsenter:"):
        return None
    return Answer(command, result.stdout, result.stderr)


def main(command: Sequence[str]) -> int:
    if not command:
        sys.exit(__doc__)
    become_subreaper()
    seen: Counter[str] = Counter()
    defects: Counter[str] = Counter()
    with subprocess.Popen(command) as process:
        while process.poll() is None:
            time.sleep(_PAUSE_SECONDS)
            answers = (_ask(master, each) for master in _masters() for each in COMMANDS)
            for answer in filter(None, answers):
                found = answer.defects()
                defects.update(found)
                if not found:
                    seen.update(f"{answer.command}: {each}" for each in answer.problems() or ["no problem"])
    for text, count in sorted(seen.items()):
        print(f"{count:4} {text}")
    for text, count in sorted(defects.items()):
        print(f"{count:4} DEFECT {text}")
    if not seen:
        print("no master was diagnosed")
    return 1 if defects or not seen else process.returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
