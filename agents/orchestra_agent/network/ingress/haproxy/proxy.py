"""Brings a HAProxy and its folder to a wanted state."""

import asyncio
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from orchestra.base.log import get_logger
from orchestra_agent.network.ingress.haproxy.backends import SPARES
from orchestra_agent.network.ingress.haproxy.checks import Checker
from orchestra_agent.network.ingress.haproxy.desired import Address, Counters, ServicePort, Wanted
from orchestra_agent.network.ingress.haproxy.files import CONFIGURATION, MASTER_SOCKET, Version
from orchestra_agent.network.ingress.haproxy.folder import Folder
from orchestra_agent.network.ingress.haproxy.plan import Pem, Plan, Planner
from orchestra_agent.network.ingress.haproxy.sockets import ProxyError, Sockets
from orchestra_agent.network.ingress.haproxy.state import State, advance, fresh

__all__ = ["HAProxy", "ProxyError"]

log = get_logger("proxy")

# Beyond it they are forgotten, and those still wanted are found again.
_REJECTED_MAX: Final = 5000


class HAProxy:
    """One HAProxy, which the caller starts with `command`, and the folder that it starts from.

    Each state has a random stamp, in its files and in the running worker. If the two differ, something has
    come between, such as an agent's death in the middle of a change, and a reload mends it.
    """

    def __init__(self, folder: Path, program: Sequence[str], version: Version) -> None:
        """`program` runs HAProxy, here too for checks. HAProxy needs the folder writable, at this path."""
        self._program = program
        self._folder = Folder(folder.absolute(), version)
        self._sockets = Sockets(folder.absolute(), version)
        self._checker = Checker(folder.absolute(), program, version)
        self._planner = Planner()
        self._lock = asyncio.Lock()
        self._is_loaded = False
        # What the folder has.
        self._stamp = ""
        self._state: State | None = None
        self._pems: dict[str, Pem] = {}
        # Snippets and digests of certificates that have been checked.
        self._accepted: set[str] = set()
        self._rejected: dict[str, str] = {}
        # The port of each backend whose Service may sleep, also of those that have lost their routes.
        self._waking: dict[str, ServicePort] = {}

    def command(self) -> list[str]:
        """The command line. HAProxy stays in the foreground and logs to stdout. SIGUSR1 stops it gently."""
        return command_line(self._program, self._folder.current)

    async def apply(self, wanted: Wanted) -> dict[str, str]:
        """Writes the folder, and changes the HAProxy that runs from it, if one does.

        On return new requests follow `wanted`. Call it before the first start. Returns why each Rule.source
        or Certificate.name is refused. Raises: ProxyError, OSError.
        """
        # Threads read it, while the caller may go on changing its own tables.
        tables = dict(wanted.listeners), dict(wanted.hosts), dict(wanted.certificates), dict(wanted.endpoints)
        wanted = Wanted(*tables, wanted.sources, wanted.waking)
        async with self._lock:
            await self._load()
            if len(self._rejected) > _REJECTED_MAX:
                self._rejected.clear()
            plan = await self._checked_plan(wanted, certificates_too=False)
            if not await self._change(plan):
                plan = await self._checked_plan(wanted, certificates_too=True)
                await self._replace(plan)
            self._accepted = plan.snippets.union(pem.digest for pem in plan.pems.values())
            slots = self._state.slots if self._state else {}
            self._waking = {key: port for key, port in (self._waking | plan.waking).items() if key in slots}
            return plan.refused

    async def serves(self) -> bool:
        """Whether a HAProxy runs and agrees with the folder. Ask after each start, until it does.

        A HAProxy that has read its files just before a change is reloaded here. Raises: OSError.
        """
        async with self._lock:
            await self._load()
            try:
                return await self._catch_up()
            except ProxyError as error:
                log.warning("the proxy does not serve its configuration", why=error)
                return False

    async def is_using(self, endpoints: frozenset[Address]) -> bool:
        """Whether the newest worker has a request at one of these endpoints. Raises: ProxyError, OSError."""
        return not endpoints.isdisjoint(await self._sockets.busy_endpoints())

    async def counters(self) -> Counters | None:
        """The requests for waking Services, or None if no HAProxy runs. Raises: ProxyError, OSError."""
        if await self._sockets.stamp() is None:
            return None
        slots = self._state.slots if self._state else {}
        names = {slots[key].name: port for key, port in self._waking.items() if key in slots}
        counted = await self._sockets.requests()
        # A reload in between makes the counts wrong, but it also counts as use.
        reloads, busy = await self._sockets.old_workers()
        requests: dict[ServicePort, tuple[int, int]] = {}
        for name, port in names.items():
            before = requests.get(port, (0, 0))
            more = counted.get(name, (0, 0))
            requests[port] = before[0] + more[0], before[1] + more[1]
        return Counters(reloads, requests, frozenset(busy))

    async def _load(self) -> None:
        if not self._is_loaded:
            if found := await asyncio.to_thread(self._folder.load):
                self._stamp, self._state, self._pems = found
                self._accepted = {pem.digest for pem in self._pems.values()}
            self._is_loaded = True

    async def _checked_plan(self, wanted: Wanted, *, certificates_too: bool) -> Plan:
        """A plan without what HAProxy rejects. Leaving out one certificate can bring in another."""
        while True:
            plan = await asyncio.to_thread(self._planner.plan, wanted, self._rejected)
            snippets = plan.snippets - self._accepted - SPARES.keys()
            pems = [
                pem for pem in plan.pems.values() if certificates_too and pem.digest not in self._accepted
            ]
            rejected = await self._checker.rejected(snippets, pems)
            self._accepted |= snippets.union(pem.digest for pem in pems) - rejected.keys()
            self._rejected |= rejected
            if not rejected:
                return plan

    async def _change(self, plan: Plan) -> bool:
        """Tries to get by without a reload. The running HAProxy then checks new certificates itself."""
        running = await self._sockets.stamp()
        if self._state is None or running not in (None, self._stamp):
            return False
        if (advanced := await asyncio.to_thread(advance, self._state, plan)) is None:
            return False
        state, change = advanced
        if not change:
            return True
        if running is None:
            return False
        stamp = _new_stamp()
        try:
            await self._sockets.change(change, stamp)
        except (ProxyError, ConnectionError, FileNotFoundError) as error:
            log.info("the proxy needs a reload", why=error)
            return False
        await self._write(stamp, state, plan.pems)
        await self._catch_up()
        return True

    async def _replace(self, plan: Plan) -> None:
        """Writes a fresh state and reloads. After a failure the files are those of what still runs."""
        stamp = self._stamp
        state = self._state
        pems = self._pems
        await self._write(_new_stamp(), fresh(plan), plan.pems)
        try:
            await self._catch_up()
        except ProxyError:
            if state is not None and await self._sockets.stamp() in (stamp, "changing"):
                await self._write(stamp, state, pems)
            raise

    async def _write(self, stamp: str, state: State, pems: dict[str, Pem]) -> None:
        await asyncio.to_thread(self._folder.write, stamp, state, pems)
        self._stamp = stamp
        self._state = state
        self._pems = pems

    async def _catch_up(self) -> bool:
        """Reloads a HAProxy that differs from the folder. Returns whether one runs. Raises: ProxyError."""
        running = await self._sockets.stamp()
        if running is not None and self._state is not None and running != self._stamp:
            await self._sockets.reload()
        return running is not None


def command_line(program: Sequence[str], current: Path) -> list[str]:
    """The command line of a HAProxy whose files are in the folder `current`."""
    master = f"{MASTER_SOCKET},mode,600"
    return [*program, "-W", "-db", "-C", str(current), "-S", master, "-f", CONFIGURATION]


def _new_stamp() -> str:
    return os.urandom(8).hex()
