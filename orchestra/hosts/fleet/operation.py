"""One command's work on a fleet: its hosts, and which of them have failed."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.control import Control
from orchestra.hosts.fleet.inventory.files import Host
from orchestra.hosts.fleet.plans import turn_of
from orchestra.hosts.fleet.progress import Progress
from orchestra.hosts.fleet.remote import Remote
from orchestra.hosts.fleet.ssh.shell import Ssh

_HOSTS_AT_ONCE: Final = 32


class Operation:
    """Runs one command's steps on the hosts of a fleet, and leaves out the hosts that have failed.

    `seconds` is the time limit of each step.
    """

    def __init__(self, hosts: Sequence[Host], ssh: Ssh, progress: Progress, seconds: float) -> None:
        self.remotes = [Remote(host, ssh.shell(host), progress, seconds) for host in hosts]
        self.say = progress.say
        self.control = Control(self.remotes, seconds)
        self._turns = asyncio.Semaphore(_HOSTS_AT_ONCE)
        progress.begin([each.label for each in self.remotes])

    @property
    def working(self) -> list[Remote]:
        """The hosts that have not failed."""
        return [each for each in self.remotes if not each.failure]

    def named(self, words: Sequence[str]) -> list[Remote]:
        """Returns the hosts with these names or addresses, or all if none is given.

        Raises: OrchestraError.
        """
        known = {word: each for each in self.remotes for word in (each.name, each.label)}
        wanted = [word.rpartition("@")[2] for word in words]
        if unknown := [word for word in wanted if word not in known]:
            names = ", ".join(each.name for each in self.remotes)
            raise OrchestraError(f'the fleet has no host "{unknown[0]}" (there are: {names})')
        return list(dict.fromkeys(known[word] for word in wanted)) or list(self.remotes)

    async def survey(self) -> None:
        """Connects to all hosts, and reads their facts and what is installed on them."""
        await self.each(self.remotes, Remote.survey)

    async def each(self, remotes: Iterable[Remote], work: Callable[[Remote], Awaitable[object]]) -> None:
        """Works on hosts in parallel."""
        await asyncio.gather(*(self.one(each, work) for each in remotes))

    async def one(self, remote: Remote, work: Callable[[Remote], Awaitable[object]]) -> bool:
        """Runs `work` on one host, and returns whether it succeeded.

        If it fails, the error is shown and the host takes no further part in the command.
        """
        if remote.failure:
            return False
        try:
            async with self._turns:
                await work(remote)
        except OrchestraError as error:
            remote.failure = str(error)
            remote.note(f"error: {error}")
            remote.progress.failed(remote.label)
        return not remote.failure

    async def in_turn(self, remotes: Iterable[Remote]) -> list[Remote]:
        """Returns the hosts that have not failed, in the order in which they may stop.

        Raises: OrchestraError.
        """
        working = [each for each in remotes if not each.failure]
        members = await self.control.members() if working else {}
        return sorted(working, key=lambda each: turn_of(each.name, members))
