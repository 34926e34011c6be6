"""A runtime with real processes, and short ways to ask it for things."""

import asyncio
import contextlib
import os
import re
from collections import Counter
from pathlib import Path
from typing import Any

from orchestra_agent.runtime.contract import ContainerSpec, Exit, RuntimeLost, SandboxSpec, VolumeMount
from orchestra_agent.runtime.local import LocalRuntime
from orchestra_agent.runtime.spawner.linux import process_tags
from tests.waiting import until, until_blocking

PATH = {"PATH": os.environ["PATH"]}
# The spawner's request for a plain sandbox.
OPEN_REQUEST = {
    "pod": "p", "hostname": "", "share_pids": False, "tmpfs": (), "limits": {}, "leased": False, "files": {},
    "host_names": False, "host_pids": False, "host_ipc": False, "sysctls": {}, "own_network": False,
    "user_ids": "", "in_host_namespace": False, "huge_pages": (), "hugetlbfs": (),
}  # fmt: skip
SLEEP = ["sleep", "1000"]


def groups_named(way: str) -> list[Path]:
    """The control groups whose path ends with this one, in every hierarchy."""
    return [Path(folder) for folder, _, _ in os.walk("/sys/fs/cgroup") if folder.endswith(f"/{way}")]


def comm(pid: int) -> str:
    """The short name of a process, "" if it has ended."""
    try:
        return Path(f"/proc/{pid}/comm").read_text().strip()
    except (FileNotFoundError, ProcessLookupError):
        return ""


def exists(pid: int) -> bool:
    """Whether a process is there, as a zombie too. Path.exists() raises for one that ends meanwhile."""
    return os.path.exists(f"/proc/{pid}")


def processes_with(word: str) -> list[int]:
    """Those with a word in their command line."""
    found = []
    for pid in filter(str.isdecimal, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            if word.encode() in Path(f"/proc/{pid}/cmdline").read_bytes():
                found.append(int(pid))
    return found


def is_second(pid: int) -> bool:
    """Whether a process has PID 2 in a PID namespace below this one."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False
    return f"NSpid:\t{pid}\t2\n" in status


def helpers(spawner: int) -> list[int]:
    """The spawner's children without the containers' programs."""
    pids = map(int, Path(f"/proc/{spawner}/task/{spawner}/children").read_text().split())
    return [pid for pid in pids if comm(pid).startswith("orchestra-")]


def open_files(pid: int | str = "self") -> Counter[str]:
    """The open files of a process, without sockets: that of the preforked process comes and goes.

    Another process is looked at while it sleeps. At work, a spawner has files open for a moment, such as its own
    namespaces while it makes those of a pod.
    """

    def look() -> list[str] | None:
        asleep, found = _sleep_of(pid), []
        for link in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                found.append(os.readlink(link))
        return found if pid == "self" or (asleep and asleep == _sleep_of(pid)) else None

    names = until_blocking(look, what=f"process {pid} to sleep")
    return Counter(name for name in names if not name.startswith(("socket:", "/proc/")))


def _sleep_of(pid: int | str) -> str:
    """What tells one sleep of a process from the next: its counts of context switches. "" if it is awake."""
    status = Path(f"/proc/{pid}/status").read_text()
    return " ".join(re.findall(r"ctxt_switches:\s*(\d+)", status)) if "State:\tS" in status else ""


class Machine:
    """A runtime, and short ways to ask it for things."""

    def __init__(self, runtime: LocalRuntime, directory: Path) -> None:
        self.runtime = runtime
        self.directory = directory
        self._exits: asyncio.Queue[Exit] = asyncio.Queue()
        self._task = asyncio.create_task(self._listen())

    async def _listen(self) -> None:
        try:
            async for found in self.runtime.exits():
                self._exits.put_nowait(found)
        except RuntimeLost:
            pass

    async def pod(self, name: str, **words: object) -> None:
        (self.directory / name / "root").mkdir(parents=True)
        await self.runtime.open_sandbox(SandboxSpec(name, f"{name}-host", **words))  # type: ignore[arg-type]

    def log(self, pod: str, container: str = "main") -> Path:
        return self.directory / pod / f"{container}.log"

    async def start(
        self,
        pod: str,
        argv: list[str],
        container: str = "main",
        mounts: tuple[VolumeMount, ...] = (),
        **words: Any,
    ) -> int:
        launch = await self.runtime.start(
            ContainerSpec(
                f"{pod}/{container}/1", pod, argv, PATH, "/", str(self.log(pod, container)), mounts,
                str(self.directory / pod / "root"), **words,
            )
        )  # fmt: skip
        return launch.pid

    def said(self, pod: str, container: str = "main") -> str:
        lines = self.log(pod, container).read_text().splitlines()
        return "\n".join(line[40:] for line in lines)

    async def until_said(self, pod: str, text: str, container: str = "main") -> str:
        return await until(lambda: self.said(pod, container), lambda said: text in said)

    def processes(self) -> list[int]:
        """The living processes of all containers."""
        return process_tags.leftovers(int((self.directory / "spawner.tag").read_text()))

    async def preforked(self) -> int:
        """Waits for the preforked process and returns its pid; 0 where there is none."""
        if self.runtime.isolation != "namespaces" or self.runtime.cgroups.version == 2:
            return 0
        spawner = self.runtime.spawner_pid
        found = await until(
            lambda: [pid for pid in helpers(spawner) if comm(pid) == "orchestra-spawn"],
            lambda pids: len(pids) == 1 and is_second(pids[0]),
        )
        # The spawner answers after it has closed what it needed for the fork.
        await self.runtime.stats()
        return found[0]

    async def exit(self) -> Exit:
        return await until(self._exits.get, what="the exit of a container")

    async def close(self) -> None:
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)
        await self.runtime.close(stop=True)
