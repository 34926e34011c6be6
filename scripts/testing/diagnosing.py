"""Runs a command, and meanwhile `status` and `doctor` on every master that it starts, again and again.

So the diagnosis meets each fault that a test or a scenario injects, whichever harness it uses. `status` reads
the dashboard's overview. The exit code is 1 if the diagnosis has a defect, and otherwise that of the command.

    .venv/bin/python -P -m scripts.testing.diagnosing ./scripts/chaos
"""

import asyncio
import io
import itertools
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.cli.invocation import Invocation
from orchestra.cli.main import parse_command_line
from orchestra.hosts.local.process import descendants
from orchestra_agent.runtime.spawner.linux.syscalls import become_subreaper
from scripts.harness.diagnosis import COMMANDS, Answer

_PAUSE_SECONDS: Final = 1.0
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
        listen = _LISTEN.search(line)
        if listen and listen[2] != "0":
            host = "127.0.0.1" if listen[1] in ("", "0.0.0.0", "[::]") else listen[1]
            environment = {name: value for name, _, value in (it.partition("=") for it in variables) if name}
            yield Master(pid, f"{host}:{listen[2]}", environment)


def _start_asking(master: Master, answers: Path) -> subprocess.Popen[bytes]:
    """Starts `ask_repeatedly` on a master's machine."""
    words = ["nsenter", f"--target={master.pid}", "--net", "--pid", "--mount", sys.executable, "-P", "-c"]
    words += ["from scripts.testing.diagnosing import ask_repeatedly; ask_repeatedly()", master.server]
    with answers.open("ab") as output:
        return subprocess.Popen(words, env=master.environment, stdin=subprocess.PIPE, stdout=output)


def ask_repeatedly() -> None:
    """Prints each Answer of the server in argv as a line of JSON, until standard input ends.

    The commands run in this process, because starting one would take longer than many faults last.
    """

    def exit_with_input() -> None:
        sys.stdin.read()
        os._exit(0)

    threading.Thread(target=exit_with_input, daemon=True).start()
    for command in itertools.cycle(COMMANDS):
        out = io.StringIO()
        errors = io.StringIO()
        line = parse_command_line([command, f"--server={sys.argv[1]}", "--output=json"], out=out, err=errors)
        assert isinstance(line, Invocation)
        try:
            asyncio.run(asyncio.wait_for(line.run(), _COMMAND_SECONDS))
        except TimeoutError:
            errors.write(f"it hangs for {_COMMAND_SECONDS} s")
        print(json.dumps(Answer(command, out.getvalue(), errors.getvalue())), flush=True)
        time.sleep(_PAUSE_SECONDS)


def _end_input(asker: subprocess.Popen[bytes]) -> None:
    assert asker.stdin is not None
    asker.stdin.close()


def _collect_answers(process: subprocess.Popen[bytes], folder: Path) -> Iterator[Answer]:
    """Asks each master until it ends, and yields the answers when `process` has ended."""
    askers: dict[int, subprocess.Popen[bytes]] = {}
    while process.poll() is None:
        masters = {each.pid: each for each in _masters()}
        for pid in masters.keys() - askers.keys():
            askers[pid] = _start_asking(masters[pid], folder / str(pid))
        for pid in askers.keys() - masters.keys():
            _end_input(askers[pid])
        time.sleep(_PAUSE_SECONDS)
    for asker in askers.values():
        _end_input(asker)
        asker.wait()
    for path in folder.iterdir():
        # The last line is empty, or was cut off by the end of its machine.
        yield from (Answer(*json.loads(line)) for line in path.read_text().split("\n")[:-1])


def main(command: Sequence[str]) -> int:
    if not command:
        sys.exit(__doc__)
    become_subreaper()
    seen: Counter[str] = Counter()
    defects: Counter[str] = Counter()
    with tempfile.TemporaryDirectory() as folder, subprocess.Popen(command) as process:
        for answer in _collect_answers(process, Path(folder)):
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
