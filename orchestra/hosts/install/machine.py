"""Opens this machine as the only host of a fleet, for `orchestra install` and `orchestra uninstall`.

Its `RemoteHost` runs shell scripts in a subprocess instead of over SSH.
"""

import errno
import os
import socket
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Final

from orchestra.base.errors import OrchestraError
from orchestra.hosts.fleet import removal
from orchestra.hosts.fleet.bundles import releases
from orchestra.hosts.fleet.bundles.builder import BundleBuilder
from orchestra.hosts.fleet.inventory.hosts import InventoryHost
from orchestra.hosts.fleet.operation import FleetOperation
from orchestra.hosts.fleet.plans import is_older
from orchestra.hosts.fleet.progress import FleetProgress
from orchestra.hosts.fleet.remote import GENERATED_MARK, RemoteHost, settings_path
from orchestra.hosts.fleet.rolling_changes import copy_release
from orchestra.hosts.fleet.ssh.shell import SshPool
from orchestra.hosts.services.layout import MASTER
from orchestra.objects.names import dns_subdomain
from orchestra.store.persistence.identity import WAL
from orchestra_agent.runtime.launcher import SpawnerFiles

# The name of an abstract Unix socket that serves as a lock. Unlike a lock file, it leaves nothing behind.
_LOCK: Final = "\0orchestra-install"


@contextmanager
def _locked() -> Iterator[None]:
    with socket.socket(socket.AF_UNIX) as lock:
        try:
            lock.bind(_LOCK)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            raise OrchestraError(
                "another `orchestra install` or `uninstall` is running: wait for it"
            ) from None
        yield


@asynccontextmanager
async def open_machine(progress: FleetProgress, timeout_seconds: float) -> AsyncIterator[FleetOperation]:
    """Yields an operation whose only host is this machine, already inspected. Raises: OrchestraError."""
    hostname = os.uname().nodename.split(".")[0].lower()
    host = InventoryHost("localhost" if dns_subdomain(hostname) else hostname, is_local=True)
    with _locked():
        async with SshPool() as pool:
            fleet = FleetOperation([host], pool, progress, timeout_seconds)
            (machine,) = fleet.remotes
            await machine.inspect()
            _refuse_manual_installation(machine)
            try:
                yield fleet
            finally:
                await removal.finish(machine)


def first_line_of_settings(role: str) -> str:
    """Returns the first line of a role's configuration file, which names the command that wrote it."""
    with open(settings_path(role), encoding="utf-8", errors="replace") as file:
        return file.readline()


def _refuse_manual_installation(machine: RemoteHost) -> None:
    if machine.installed.release:
        return
    for role in machine.installed.roles:
        if not first_line_of_settings(role).startswith(GENERATED_MARK):
            raise OrchestraError(
                f"this machine's {role} was set up by hand, in {settings_path(role)}, and is left as it is: "
                "manage it with `orchestra service`"
            )


def refuse_foreign_data(role: str, data_dir: str) -> None:
    """Raises OrchestraError if a process has used the data directory of a role that is not installed.

    Such a process was started by hand, without a configuration file. It may still be running.
    """
    marker = WAL if role == MASTER else SpawnerFiles(Path(data_dir)).tag
    if not Path(data_dir, marker).exists():
        return
    advice = (
        "move that folder away" if role == MASTER else f"run `orchestra agent --reset --data-dir {data_dir}`"
    )
    raise OrchestraError(
        f"{data_dir} has the data of another {role}, probably one that was started by hand, and is left as "
        f"it is. If you do not need that {role}, stop it and {advice}"
    )


async def repair_release(bundles: BundleBuilder, machine: RemoteHost, *, may_downgrade: bool) -> bool:
    """Makes sure that an installed machine has an `orchestra` that runs. Returns whether it was replaced.

    A release stops working if its files are deleted, or if it is an old one whose Python the distribution has
    removed. The running Orchestra then takes its place, but an older one only with `may_downgrade`, since it
    may not be able to read the stored data. Raises: OrchestraError.
    """
    release = machine.installed.release
    is_broken = bool((await machine.run_orchestra("version", "--client", check=False)).code)
    if is_broken:
        if release and not may_downgrade and is_older(await bundles.release(), than=release):
            raise OrchestraError(
                f"{releases.PROGRAM} does not run: repair it with the wheel or the checkout of {release}, "
                "or of a newer version"
            )
        machine.show_note(f"{releases.PROGRAM} does not run, and is installed again")
        release = await copy_release(bundles, machine)
    # This also restores the link /usr/local/bin/orchestra.
    await releases.switch(machine.shell, release)
    machine.installed = replace(machine.installed, release=release)
    return is_broken
