"""Runs masters with simulated agents, and keeps a filled cluster for later runs."""

import asyncio
import contextlib
import os
import re
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from orchestra.base.errors import ApiError
from orchestra.client import Client, Credentials
from orchestra.hosts.local.addresses import free_port
from orchestra.hosts.local.cluster import LocalCluster
from orchestra.security.auth.model import SUPERUSERS
from scripts.benchmarks.scale.agents import Agents, simulated_agents
from scripts.benchmarks.scale.api import Api, connect
from scripts.benchmarks.scale.filling import nodes_take_pods
from scripts.benchmarks.scale.progress import START_SECONDS, count_up, say
from scripts.benchmarks.scale.usage import NODES, Meter

_REST_SECONDS = 0.5
_LOGS = r"(m\d+|agents-\d+|audit)\.log.*"
_LONG_TURNS_SHOWN = 5


@dataclass(frozen=True, slots=True)
class Cluster:
    """A control plane, ours or Kubernetes', whose simulated nodes have just been started."""

    api: Api
    meter: Meter
    # Returns when all nodes take pods.
    joined: Callable[[], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class OwnCluster(Cluster):
    """A cluster of Orchestra."""

    masters: LocalCluster
    agents: Agents
    credentials: Credentials

    async def keep(self, target: Path) -> None:
        """Copies the cluster's folder once its files rest, while it runs. Raises: Stalled."""
        await self.agents.save()
        source = self.masters.data_dir
        partial = target.with_suffix(".partial")

        async def copied() -> int:
            before = _versions(source)
            await asyncio.sleep(_REST_SECONDS)
            return await asyncio.to_thread(_copy_unchanged, source, partial, before)

        await count_up("copies have been made of files at rest", copied, 1)
        partial.rename(target)


def _versions(folder: Path) -> dict[Path, int]:
    """When each file that is to be kept was last changed."""
    found = {}
    for path in folder.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            if path.is_file() and not re.fullmatch(_LOGS, path.name):
                found[path] = path.stat().st_mtime_ns
    return found


def _copy_unchanged(source: Path, target: Path, versions: dict[Path, int]) -> bool:
    """Copies the files in `versions`. Returns whether they stayed unchanged during the copy."""

    def files_to_skip(folder: str, names: list[str]) -> list[str]:
        paths = [Path(folder, name) for name in names]
        return [path.name for path in paths if not path.is_dir() and path not in versions]

    if _versions(source) != versions:
        return False
    shutil.rmtree(target, ignore_errors=True)
    try:
        shutil.copytree(source, target, ignore=files_to_skip)
    except shutil.Error as error:
        say(f"copying again: {error}")
        return False
    return _versions(source) == versions


async def _user(masters: LocalCluster, insecure: bool) -> Credentials:
    """Waits until the masters serve, and makes a user."""
    credentials = Credentials()
    async with Client(masters.server, credentials=credentials) as owner:

        async def made() -> int:
            nonlocal credentials
            if ended := [each for each in masters.masters.values() if not each.pid]:
                raise RuntimeError(f"{ended[0].name} has ended:\n{ended[0].log_tail()}")
            with contextlib.suppress(ApiError):
                await owner.status()
                if not insecure:
                    user = await owner.create_user(f"bench-{os.urandom(4).hex()}", [SUPERUSERS])
                    credentials = Credentials(user.certificate.authorities, token=user.token)
                return 1
            return 0

        await count_up("clusters serve", made, 1, stall_s=START_SECONDS)
    return credentials


@contextlib.asynccontextmanager
async def orchestra(
    nodes: int, masters: int, folder: Path, flags: Sequence[str], *, insecure: bool = False
) -> AsyncIterator[OwnCluster]:
    """Runs masters with these flags, and agents. Both go on from what `folder` has."""
    is_new = not any(folder.glob("*.saved"))
    flags = [*flags, "--insecure", "--trust-local=false", "--audit-level=none"] if insecure else flags
    local = LocalCluster(
        0, masters=masters, data_dir=folder, port=free_port(), master_flags=flags, keep=False, report=say
    )
    async with contextlib.AsyncExitStack() as stack:
        stack.callback(_show_long_turns, folder)
        await stack.enter_async_context(local)
        # New agents need a master to join at. The others already dial when the masters come back.
        credentials = await _user(local, insecure) if is_new else None
        agents = await stack.enter_async_context(simulated_agents(local.server, nodes, folder))
        # The masters end first, or they would deal with the loss of all nodes.
        stack.callback(_kill, local)
        credentials = credentials or await _user(local, insecure)
        api = await stack.enter_async_context(connect(list(local.servers.values()), credentials.token))

        def groups() -> dict[str, list[int]]:
            return {name: [each.pid] for name, each in local.masters.items() if each.pid} | {
                NODES: agents.pids
            }

        async def in_session() -> int:
            counts = await agents.counts()
            return min(counts.in_session, counts.with_range)

        async def joined() -> None:
            await count_up("agents are in session and have their range", in_session, nodes)
            await nodes_take_pods(api, nodes)

        yield OwnCluster(api, Meter(api, groups, local.servers), joined, local, agents, credentials)


def _kill(local: LocalCluster) -> None:
    for master in local.masters.values():
        master.stopping = True
        local.kill_machine(master)


def _show_long_turns(folder: Path) -> None:
    """Prints the longest turns that the masters have logged, with their stacks."""
    found = [
        (int(turn[1]), log.stem, line)
        for log in folder.glob("m*.log")
        for line in log.read_text(errors="replace").splitlines()
        if (turn := re.search(r"loop took long.*cpu_ms=(\d+)", line))
    ]
    for _, master, line in sorted(found, reverse=True)[:_LONG_TURNS_SHOWN]:
        say(f"from the log of {master}: {line}")
