"""The state of one `orchestra fleet` command: its hosts, and which of them have failed.

A "fleet" is a set of hosts that Orchestra manages over SSH. Every fleet command creates a FleetOperation, and
runs its steps through it, so that one failing host does not abort the work on the others.
"""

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

    `timeout_seconds` is the time limit of each step.
    """

    def __init__(self, hosts: Sequence[Host], ssh: Ssh, progress: Progress, timeout_seconds: float) -> None:
        self.remotes = [Remote(host, ssh.shell(host), progress, timeout_seconds) for host in hosts]
        # Prints a line that concerns no single host.
        self.say = progress.say
        # The client of the cluster. It shares the list above, and so sees when a host is removed from it.
        self.control = Control(self.remotes, timeout_seconds)
        self._turns = asyncio.Semaphore(_HOSTS_AT_ONCE)
        progress.begin([each.label for each in self.remotes])

    @property
    def working(self) -> list[Remote]:
        """The hosts that have not failed."""
        return [each for each in self.remotes if not each.failure]

    def named(self, names: Sequence[str]) -> list[Remote]:
        """Returns the hosts with these node names or SSH targets, or all hosts if `names` is empty.

        A leading `user@` is ignored.

        Raises: OrchestraError for an unknown name.
        """
        known = {name: each for each in self.remotes for name in (each.name, each.label)}
        wanted = [name.rpartition("@")[2] for name in names]
        if unknown := [name for name in wanted if name not in known]:
            choices = ", ".join(each.name for each in self.remotes)
            raise OrchestraError(f'the fleet has no host "{unknown[0]}" (there are: {choices})')
        return list(dict.fromkeys(known[name] for name in wanted)) or list(self.remotes)

    async def survey(self) -> None:
        """Connects to all hosts, and reads their facts and what is installed on them."""
        await self.each(self.remotes, Remote.survey)

    async def each(self, remotes: Iterable[Remote], work: Callable[[Remote], Awaitable[object]]) -> None:
        """Runs `work` on the hosts in parallel. Errors are handled as in `run_on`."""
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
        """Returns those of the hosts that have not failed: agents first, then masters, and the leader last.

        Raises: OrchestraError.
        """
        working = [each for each in remotes if not each.failure]
        members = await self.control.members() if working else {}
        return sorted(working, key=lambda each: turn_of(each.name, members))
