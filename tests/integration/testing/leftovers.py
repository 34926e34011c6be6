"""Finds what certain commands have left on a machine on which other clusters run too.

    with enclosure(tmp_path) as place:
        place.start("pytest", cwd=project).wait()
        assert place.settled_leftovers() == []

The commands get their own TMPDIR, and as root their own cgroups and network and mount namespaces, so whatever
appears there is theirs. A network namespace lives only while a process or a mount holds it, so it shows as one
of those. Without root there are only files, and the processes that have kept TMPDIR or work below it.
"""

import contextlib
import itertools
import os
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO, Literal, NamedTuple

from scripts.harness.own_network import may_enter_namespaces
from tests.integration.own_cgroups import joining, own_cgroups
from tests.needs import require
from tests.waiting import DEADLINE_SECONDS, until_blocking

Kind = Literal["process", "mount", "cgroup", "nftables", "device", "file"]
_POLL_SECONDS = 0.1
# Ten times the default. Outside a cgroup, each of a cluster's sessions gets the default share: see sched(7).
_CPU_WEIGHTS = {"cpu.shares": "10240", "cpu.weight": "1000"}
# It holds the namespaces until its input ends. As under systemd, mounts propagate back from further ones.
_HOLDER = "mount --make-rshared /; ip link set lo up; echo ready; read _"


class Leftover(NamedTuple):
    kind: Kind
    what: str


class Enclosure:
    """`holder` is a process in the enclosure's namespaces, or 0 if it has none."""

    def __init__(self, temporary: Path, cgroups: Sequence[Path], holder: int) -> None:
        self.temporary = temporary
        self._cgroups = cgroups
        self._holder = holder
        self._entering = ["nsenter", f"--target={holder}", "--net", "--mount"] if holder else []
        self._at_first = set(self._in_namespaces())

    def start(
        self,
        *command: str | Path,
        cwd: Path,
        environment: Mapping[str, str] = os.environ,
        output: IO[bytes] | None = None,
    ) -> subprocess.Popen[bytes]:
        """Starts a command as the leader of a new process group."""
        return subprocess.Popen(
            [*joining(self._cgroups), *self._entering, "env", f"--chdir={cwd}", *command],
            env={**environment, "TMPDIR": str(self.temporary)},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )

    def leftovers(self) -> list[Leftover]:
        """Returns all that the commands have at this moment."""
        found = [Leftover("process", f"{pid}: {words}") for pid, words in self._processes().items()]
        for top in self._cgroups:
            below = (Path(folder) for folder, _, _ in os.walk(top))
            # In v2, the commands themselves end up in the child `orchestra`, which all agents share.
            found += [Leftover("cgroup", str(each)) for each in below if each not in (top, top / "orchestra")]
        found += [each for each in self._in_namespaces() if each not in self._at_first]
        return found + [Leftover("file", str(each)) for each in self.temporary.iterdir()]

    def settled_leftovers(self, seconds: float = DEADLINE_SECONDS) -> list[Leftover]:
        """Returns the leftovers once no process is left that could remove them, or after `seconds`."""
        deadline = time.monotonic() + seconds
        while self._processes() and time.monotonic() < deadline:
            time.sleep(_POLL_SECONDS)
        return self.leftovers()

    def kill_all(self) -> None:
        def kill() -> list[int]:
            pids = list(self._processes())
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            for top in self._cgroups:
                for state in top.glob("**/freezer.state"):
                    state.write_text("THAWED")
            return pids

        until_blocking(kill, lambda pids: not pids, what="the leftovers to end", retry_on=FileNotFoundError)

    def _processes(self) -> dict[int, str]:
        """Returns the command line of each process, by its id."""
        found = {}
        for process in Path("/proc").glob("[0-9]*"):
            # It may have ended, or belong to another user.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError, PermissionError):
                if self._owns(process) and "\nState:\tZ" not in (process / "status").read_text("latin-1"):
                    words = (process / "cmdline").read_text("latin-1")
                    found[int(process.name)] = words.replace("\0", " ").strip()
        return found

    def _owns(self, process: Path) -> bool:
        if self._cgroups:
            return f"/{self._cgroups[0].name}" in (process / "cgroup").read_text()
        variables = (process / "environ").read_bytes().split(b"\0")
        has_variable = os.fsencode(f"TMPDIR={self.temporary}") in variables
        return has_variable or (process / "cwd").readlink().is_relative_to(self.temporary)

    def _in_namespaces(self) -> list[Leftover]:
        if not self._holder:
            return []
        process = Path(f"/proc/{self._holder}")
        mounts = (process / "mounts").read_text().splitlines()
        devices = (process / "net/dev").read_text().splitlines()[2:]
        tables = subprocess.check_output([*self._entering, "nft", "list", "tables"], text=True).splitlines()
        return [
            *(Leftover("mount", " ".join(line.split()[:3])) for line in mounts),
            *(Leftover("device", line.partition(":")[0].strip()) for line in devices),
            *(Leftover("nftables", line) for line in tables),
        ]


@contextlib.contextmanager
def enclosure(folder: Path) -> Iterator[Enclosure]:
    """Yields an enclosure whose TMPDIR is a new folder in `folder`. Its end kills the commands' processes."""
    temporary = folder.resolve() / "tmp"
    temporary.mkdir()
    with contextlib.ExitStack() as stack:
        if may_enter_namespaces():
            require("ip", "nft")
            cgroups = stack.enter_context(own_cgroups("enclosure"))
            for top, (setting, weight) in itertools.product(cgroups, _CPU_WEIGHTS.items()):
                if (top / setting).exists():
                    (top / setting).write_text(weight)
            command = ["unshare", "--net", "--mount", "sh", "-ec", _HOLDER]
            pipe = subprocess.PIPE
            holder = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe))
            assert holder.stdout is not None
            assert holder.stdout.readline() == b"ready\n"
            place = Enclosure(temporary, cgroups, holder.pid)
        else:
            place = Enclosure(temporary, [], 0)
        stack.callback(place.kill_all)
        yield place
