"""Implements `orchestra fleet up --restore`, which creates a new cluster from a backup.

The backup and its images are streamed over SSH to the host of the first master, whose data directory is
restored from them. The other hosts then join as usual, and at the end the persistent volumes are restored.
"""

import math
import re
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from orchestra.base.addresses import PEER_PORT, host_port
from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.remote import RemoteHost
from orchestra.hosts.services.layout import AGENT, MASTER, RESTORE_FOLDER

# The first master's host keeps the backup in RESTORE_FOLDER until the restore has finished. So a restore is
# unfinished as long as _BACKUP_FILE exists.
_BACKUP_FILE: Final = f"{RESTORE_FOLDER}/backup"
# A symbolic link to the master's data directory, created if that directory is empty before the restore. If a
# later run finds the link, and no master is installed, the directory holds only an interrupted restore.
_DATA_DIR_LINK: Final = f"{RESTORE_FOLDER}/data-dir"
_CLEAR_INTERRUPTED_SCRIPT: Final = """set -e; link=$1 data=$2
if [ "$(readlink "$link")" = "$data" ]; then
    [ ! -d "$data" ] || find "$data/" -xdev -mindepth 1 -delete
elif [ ! -e "$data" ] || [ -z "$(ls -A "$data/")" ]; then
    ln -sfn "$data" "$link"
fi"""
# Prints the files that `snapshot restore` has written.
_FLAGS_SCRIPT: Final = 'for file in "$1"/flags-of-*; do [ ! -e "$file" ] || tail -v -n +1 "$file"; done'
_COPY_SCRIPT: Final = 'set -e; umask 077; mkdir -p "${1%/*}"; cat >"$1"'
_APPEND_SCRIPT: Final = 'set -e; umask 077; mkdir -p "${1%/*}"; cat >>"$1"'
# Prints the size and the relative path of each file.
_SIZES_SCRIPT: Final = '[ ! -d "$1" ] || { cd "$1" && find . -type f -exec stat -c "%s %n" {} +; }'


class Upload(NamedTuple):
    """A file for the host."""

    size: int
    # Yields the content from an offset on.
    chunks: Callable[[int], AsyncGenerator[bytes, None]]


@dataclass(frozen=True)
class FleetRestore:
    """A verified backup on this computer, and the steps that restore it onto a set of hosts.

    All methods raise OrchestraError. `seconds=math.inf` runs a remote command without a time limit.
    """

    # The name of the decrypted backup among `files`.
    name: str
    # By their paths in RESTORE_FOLDER. A path always stands for the same content.
    files: Mapping[str, Upload]
    # The file with the cluster's private keys, which decrypt the backup's Secrets. It is not in the backup.
    keys: Path
    # Whether the backup includes the data of persistent volumes.
    has_volumes: bool
    # Restores the volumes from this computer, and returns the exit code and the output. It is set if their
    # data is not in the backup but in restic repositories, which only this computer can reach and open.
    restore_from_here: Callable[[FleetOperation], Awaitable[tuple[int, str]]] | None = None
    # Whether the backup has mirrored volumes, so that the hosts are checked for what those need.
    has_mirrored_volumes: bool = False
    allows_missing_images: bool = False

    @property
    def needs_restic(self) -> bool:
        """Whether the nodes need restic to get their volumes back."""
        return self.restore_from_here is not None

    async def check(self, fleet: FleetOperation) -> None:
        """Refuses hosts that already have a cluster, unless it comes from an interrupted restore."""
        if fleet.cluster.master_hosts() and await _host_with_backup(fleet) is None:
            raise OrchestraError(
                "these hosts have a cluster: leave out --restore, or end it with `orchestra fleet reset`"
            )

    async def restore_data_dir(self, remote: RemoteHost) -> None:
        """Copies the backup to a host, and restores the data directory of the first master from it."""
        await self._copy_files(remote)
        await remote.shell.run('ln -sfn "$1" "$2"', self.name, _BACKUP_FILE)
        await remote.shell.run(_COPY_SCRIPT, f"{_BACKUP_FILE}.keys", stdin=self.keys)
        remote.show_step("restoring the backup")
        settings = remote.desired_settings(MASTER)
        await remote.shell.run(_CLEAR_INTERRUPTED_SCRIPT, _DATA_DIR_LINK, str(settings["data-dir"]))
        initial_cluster = f"--initial-cluster={remote.name}={host_port(remote.address, PEER_PORT)}"
        arguments = [f"--name={remote.name}", f"--data-dir={settings['data-dir']}", initial_cluster]
        if self.allows_missing_images:
            arguments.append("--allow-missing-images")
        # By default, this command reads the keys from the backup's path plus ".keys".
        await remote.run_orchestra("snapshot", "restore", _BACKUP_FILE, *arguments, seconds=math.inf)
        await remote.shell.run('rm -f "$1"', f"{_BACKUP_FILE}.keys")
        # The restore writes the keys into the data directory, but the inventory may name another place.
        if key_file := settings.get("key-file"):
            await remote.shell.run('mv "$1/master.keys" "$2"', str(settings["data-dir"]), str(key_file))

    async def _copy_files(self, remote: RemoteHost) -> None:
        """Sends what an interrupted run has not left on the host."""
        listing = await remote.shell.run(_SIZES_SCRIPT, RESTORE_FOLDER)
        sizes = {name: int(size) for size, name in re.findall(r"(?m)^(\d+) \./(.+)$", listing.out)}
        total = sum(each.size for each in self.files.values())
        done = 0
        for name, upload in self.files.items():
            present = sizes.get(name, 0)
            done += present
            if present < upload.size:
                async with aclosing(upload.chunks(present)) as chunks:
                    async for chunk in chunks:
                        remote.show_step(f"copying the backup ({10 * done // total * 10}%)")
                        path = f"{RESTORE_FOLDER}/{name}"
                        await remote.shell.run(_APPEND_SCRIPT, path, stdin=chunk, seconds=math.inf)
                        done += len(chunk)

    async def finish(self, fleet: FleetOperation) -> None:
        """Removes the backup's nodes that are not among the hosts, and restores the persistent volumes."""
        cluster = fleet.cluster
        backup_host = await _host_with_backup(fleet)
        if backup_host is None or len(fleet.working) < len(fleet.remotes):
            raise OrchestraError("the restore is unfinished: fix the errors above, and run this again")
        names = {each.name for each in fleet.remotes if AGENT in each.installed.roles}
        for name in sorted(set(await cluster.get_nodes()) - names):
            # A node that is not among the hosts is kept if its agent has connected to the restored cluster.
            if not await cluster.is_connected(name):
                fleet.print_line(f"The backup's node {name} is not among these hosts, and is removed.")
                await cluster.remove_from_cluster(name, AGENT)
                await cluster.run("delete", "node", name, "--ignore-not-found")
                # Force-delete the node's pods, so that their replacements start at once. They ran only in the
                # former cluster, so there is no need to wait for them to stop.
                pods = "pods", "-A", f"--field-selector=spec.nodeName={name}"
                await cluster.run("delete", *pods, "--force", "--grace-period=0")
        if self.has_volumes:
            backup_host.show_step("restoring the volumes")
            if self.restore_from_here is not None:
                code, output = await self.restore_from_here(fleet)
            else:
                arguments = "snapshot", "restore-volumes", _BACKUP_FILE, "--force"
                result = await backup_host.run_orchestra(*arguments, seconds=math.inf, check=False)
                code = result.code
                output = result.out + result.err
            fleet.print_line(output.strip())
            if code:
                raise OrchestraError("not all volumes are back: fix the errors above, and run this again")
        data_dir = str(backup_host.desired_settings(MASTER)["data-dir"])
        if flags := (await backup_host.shell.run(_FLAGS_SCRIPT, data_dir)).out.strip():
            fleet.print_line(f"Put the former masters' flags under `master` in an inventory:\n{flags}")
        await backup_host.shell.run('rm -r "$1"', RESTORE_FOLDER)


async def _host_with_backup(fleet: FleetOperation) -> RemoteHost | None:
    """Returns the master's host that has the copy of the backup, or None if no restore is unfinished."""
    for remote in fleet.cluster.master_hosts():
        if not remote.failure:
            result = await remote.shell.run('test -e "$1"', _BACKUP_FILE, check=False)
            if not result.code:
                return remote
    return None
