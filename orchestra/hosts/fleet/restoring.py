"""Implements `orchestra fleet up --restore`, which creates a new cluster from a backup.

The backup is copied over SSH to the host of the first master, whose data directory is restored from it. The
other hosts then join as usual, and at the end the persistent volumes are restored. `launch.py` calls these
steps.
"""

import math
from pathlib import Path
from typing import Final

from orchestra.base.addresses import PEER_PORT, host_port
from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.hosts.fleet.operation import Operation
from orchestra.hosts.fleet.remote import Remote
from orchestra.hosts.services.layout import AGENT, MASTER

# The first master's host keeps the backup in this folder until the restore has finished. So the file also
# marks a restore as unfinished.
FOLDER: Final = "/var/lib/orchestra-restore"
_FILE: Final = f"{FOLDER}/backup"
_COPY: Final = 'set -e; umask 077; mkdir -p "${1%/*}"; cat >"$1"'


@dataclass(frozen=True)
class Restore:
    """A verified backup on this computer, and the steps that restore it onto a set of hosts.

    All methods raise OrchestraError.
    """

    file: Path
    # The file with the cluster's secret keys, which is kept apart from the backup.
    keys: Path
    has_volumes: bool

    async def check(self, fleet: Operation) -> None:
        """Refuses hosts that already have a cluster, unless it comes from an interrupted restore."""
        if fleet.control.masters() and await _holder(fleet) is None:
            raise OrchestraError(
                "these hosts have a cluster: leave out --restore, or end it with `orchestra fleet reset`"
            )

    async def make_store(self, remote: Remote) -> None:
        """Copies the backup to a host, and restores the data directory of the first master from it."""
        remote.step("copying the backup")
        for source, target in ((self.file, _FILE), (self.keys, f"{_FILE}.keys")):
            await remote.shell.run(_COPY, target, stdin=source, seconds=math.inf)
        remote.step("restoring the backup")
        settings = remote.wanted(MASTER)
        peer = f"--initial-cluster={remote.name}={host_port(remote.address, PEER_PORT)}"
        words = f"--name={remote.name}", f"--data-dir={settings['data-dir']}", peer
        await remote.orchestra("snapshot", "restore", _FILE, *words, seconds=math.inf)
        await remote.shell.run('rm -f "$1"', f"{_FILE}.keys")
        # The restore writes the keys into the data directory, but the inventory may name another place.
        if key_file := settings.get("key-file"):
            await remote.shell.run('mv "$1/master.keys" "$2"', str(settings["data-dir"]), str(key_file))

    async def finish(self, fleet: Operation) -> None:
        """Removes the backup's nodes that are not among the hosts, and restores the persistent volumes."""
        control = fleet.control
        holder = await _holder(fleet)
        if holder is None or len(fleet.working) < len(fleet.remotes):
            raise OrchestraError("the restore is unfinished: fix the errors above, and run this again")
        names = {each.name for each in fleet.remotes if AGENT in each.installed.roles}
        for name in sorted(set(await control.nodes()) - names):
            if not await control.is_connected(name):
                fleet.say(f"The backup's node {name} is not among these hosts, and is removed.")
                await control.forget(name, AGENT)
                await control.ask("delete", "node", name, "--ignore-not-found")
                # Force-delete the node's pods. Otherwise their replacements would wait until the node's lease
                # is certain to have expired, although it ended with the former masters.
                pods = "pods", "-A", f"--field-selector=spec.nodeName={name}"
                await control.ask("delete", *pods, "--force", "--grace-period=0")
        if self.has_volumes:
            holder.step("restoring the volumes")
            words = "snapshot", "restore-volumes", _FILE, "--force"
            found = await holder.orchestra(*words, seconds=math.inf, check=False)
            fleet.say((found.out + found.err).strip())
            if found.code:
                raise OrchestraError("not all volumes are back: fix the errors above, and run this again")
        await holder.shell.run('rm -r "$1"', FOLDER)


async def _holder(fleet: Operation) -> Remote | None:
    """Returns the master's host that has the copy of the backup, or None if no restore is unfinished."""
    for remote in fleet.control.masters():
        if not remote.failure and not (await remote.shell.run('test -e "$1"', _FILE, check=False)).code:
            return remote
    return None
