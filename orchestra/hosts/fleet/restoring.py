"""Begins a fleet's cluster from a backup, with its images and volumes."""

import math
from pathlib import Path
from typing import Final

from orchestra.base.addresses import PEER_PORT, host_port
from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.hosts.fleet.operation import Operation
from orchestra.hosts.fleet.remote import Remote
from orchestra.hosts.services.layout import AGENT, MASTER

# The backup lies here on the first master's host for as long as the restore is unfinished.
FOLDER: Final = "/var/lib/orchestra-restore"
_FILE: Final = f"{FOLDER}/backup"
_COPY: Final = 'set -e; umask 077; mkdir -p "${1%/*}"; cat >"$1"'


@dataclass(frozen=True)
class Restore:
    """A backup on this computer that has been checked, and the steps that make a fleet of it.

    All methods raise OrchestraError.
    """

    file: Path
    keys: Path
    has_volumes: bool

    async def check(self, fleet: Operation) -> None:
        """Refuses hosts that have a cluster, unless that is from a restore which was interrupted."""
        if fleet.control.masters() and await _holder(fleet) is None:
            raise OrchestraError(
                "these hosts have a cluster: leave out --restore, or end it with `orchestra fleet reset`"
            )

    async def make_store(self, remote: Remote) -> None:
        """Copies the backup to a host, and makes the data directory of the first master from it."""
        remote.step("copying the backup")
        for source, target in ((self.file, _FILE), (self.keys, f"{_FILE}.keys")):
            await remote.shell.run(_COPY, target, stdin=source, seconds=math.inf)
        remote.step("restoring the backup")
        settings = remote.wanted(MASTER)
        peer = f"--initial-cluster={remote.name}={host_port(remote.address, PEER_PORT)}"
        words = f"--name={remote.name}", f"--data-dir={settings['data-dir']}", peer
        await remote.orchestra("snapshot", "restore", _FILE, *words, seconds=math.inf)
        await remote.shell.run('rm -f "$1"', f"{_FILE}.keys")
        if key_file := settings.get("key-file"):
            await remote.shell.run('mv "$1/master.keys" "$2"', str(settings["data-dir"]), str(key_file))

    async def finish(self, fleet: Operation) -> None:
        """Removes the backup's nodes that the fleet does not have, and brings the volumes back."""
        control = fleet.control
        holder = await _holder(fleet)
        if holder is None or len(fleet.working) < len(fleet.remotes):
            raise OrchestraError("the restore is unfinished: mend what is named above, and run this again")
        names = {each.name for each in fleet.remotes if AGENT in each.installed.roles}
        for name in sorted({node.metadata.name for node in await control.objects("nodes")} - names):
            if not await control.is_connected(name):
                fleet.say(f"The backup's node {name} is not among these hosts, and is removed.")
                await control.forget(name, AGENT)
                await control.ask("delete", "node", name, "--ignore-not-found")
                # Their replacements would wait for a lease that has ended with the former masters.
                pods = "pods", "-A", f"--field-selector=spec.nodeName={name}"
                await control.ask("delete", *pods, "--force", "--grace-period=0")
        if self.has_volumes:
            holder.step("restoring the volumes")
            words = "snapshot", "restore-volumes", _FILE, "--force"
            found = await holder.orchestra(*words, seconds=math.inf, check=False)
            fleet.say((found.out + found.err).strip())
            if found.code:
                raise OrchestraError("not all volumes are back: mend what is named above, and run this again")
        await holder.shell.run('rm -r "$1"', FOLDER)


async def _holder(fleet: Operation) -> Remote | None:
    """Returns the host with the copy of the backup."""
    for remote in fleet.control.masters():
        if not remote.failure and not (await remote.shell.run('test -e "$1"', _FILE, check=False)).code:
            return remote
    return None
